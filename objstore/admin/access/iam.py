"""Admin API operations for all IAM and STS actions: JSON wrappers around the query API's handlers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Annotated, Any, Final, cast
from urllib.parse import unquote

import msgspec

from objstore.admin.operation import Operation
from objstore.admin.permissions import passes
from objstore.admin.principal import AdminPrincipal
from objstore.iam.actions import UNSIGNED
from objstore.iam.authorization.permission import require
from objstore.iam.authorization.resources import RESOLVERS
from objstore.iam.call import Handler
from objstore.iam.parameters import Parameters
from objstore.iam.state.directory import Directory

__all__ = ["flattened", "iam_operations"]

_DOCUMENTS: Final = frozenset({"AssumeRolePolicyDocument", "Document", "PolicyDocument"})
"""Members that AWS percent-encodes in its responses."""


class IamQuestion(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An IAM action such as `DeleteUser`, with the parameters that name its resource."""

    action: str
    parameters: dict[str, str] = {}


class IamQuestions(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """IAM requests to check for the caller."""

    questions: Annotated[list[IamQuestion], msgspec.Meta(max_length=100)]


class IamAnswers(msgspec.Struct, frozen=True):
    """Whether each request would be authorized."""

    answers: list[bool]


def iam_operations(
    actions: Mapping[str, Mapping[str, Handler]], directory: Directory
) -> Iterator[Operation]:
    """Yield an operation for each action that requires an authenticated caller, and one that only authorizes them."""

    async def may(principal: AdminPrincipal, asked: IamQuestions) -> IamAnswers:
        call, answers = principal.to_iam(), []
        for one in asked.questions:
            named = msgspec.structs.replace(call, parameters=Parameters(one.parameters))
            answers.append(
                one.action in RESOLVERS
                and await passes(require(named, directory, f"iam:{one.action}"))
            )
        return IamAnswers(answers)

    summary = "Check the caller's permissions for IAM requests."
    yield Operation(method="POST", path="may-iam", summary=summary, serve=may)
    for service, handlers in actions.items():
        for name in sorted(handlers.keys() - UNSIGNED):
            handler = handlers[name]
            summary = (handler.__doc__ or f"The AWS action {name}.").partition("\n")[0]
            yield Operation(
                method="POST",
                path=f"{service}/{name}",
                summary=summary,
                serve=_server(f"{service}:{name}", handler, directory),
            )


def _server(
    action: str, handler: Handler, directory: Directory
) -> Callable[[AdminPrincipal, Any], Awaitable[Any]]:
    async def serve(principal: AdminPrincipal, document: dict[str, Any]) -> dict[str, Any]:
        call = principal.to_iam(dict(flattened(document)))
        await require(call, directory, action)
        return cast("dict[str, Any]", _readable(await handler(call)))

    return serve


def flattened(value: Any, name: str = "") -> Iterator[tuple[str, str]]:
    """Yield a document as the parameters of a form: lists as `Name.member.1`, members of members as `Name.Member`."""
    if isinstance(value, Mapping):
        for key, member in value.items():
            yield from flattened(member, f"{name}.{key}" if name else key)
    elif isinstance(value, list):
        for number, member in enumerate(value, 1):
            yield from flattened(member, f"{name}.member.{number}")
    elif isinstance(value, bool):
        yield name, "true" if value else "false"
    elif value is not None:
        yield name, str(value)


def _readable(answer: Any) -> Any:
    if isinstance(answer, Mapping):
        return {
            name: unquote(value) if name in _DOCUMENTS else _readable(value)
            for name, value in answer.items()
        }
    return [_readable(one) for one in answer] if isinstance(answer, list) else answer
