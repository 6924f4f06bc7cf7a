"""The context of one IAM request, and helpers that build the elements of its response."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NamedTuple, TypeAlias
from urllib.parse import quote

from msgspec import Struct, field

from objstore.iam.builtin_policies import READY_MADE
from objstore.iam.directory import Directory, LoadedEntity
from objstore.iam.errors import NoSuchEntity
from objstore.iam.parameters import Parameters
from objstore.iam.records import Entity, Kind
from objstore.model.instant import Instant
from objstore.model.names import AccountId, CanonicalId
from objstore.model.objects import Tags
from objstore.policy.caller import Caller
from objstore.s3.dates import iso_date

__all__ = [
    "Answer",
    "Handler",
    "IamCall",
    "Origin",
    "attachable",
    "boundary_element",
    "encoded",
    "group_element",
    "tag_elements",
    "user_element",
]

Answer: TypeAlias = Mapping[str, Any]
"""Elements by name: texts, numbers, booleans, `Instant`s, lists, and elements in them."""


class Origin(NamedTuple):
    """Where a request came from."""

    peer: str = ""
    """Address of the client."""
    is_encrypted: bool = False
    user_agent: str = ""
    region: str = ""
    """Of the server: IAM has none of its own."""
    referer: str = ""

    @classmethod
    def of(cls, scope: Mapping[str, Any], region: str) -> Origin:
        """Read it from an ASGI scope."""
        client, headers = scope.get("client"), dict(scope["headers"])
        return cls(
            peer=client[0] if client else "",
            is_encrypted=scope["scheme"] == "https",
            user_agent=headers.get(b"user-agent", b"").decode("latin-1"),
            region=region,
            referer=headers.get(b"referer", b"").decode("latin-1"),
        )


_NOWHERE: Final = Origin()


class IamCall(Struct, frozen=True):
    """Who asks for what, and when."""

    caller: Caller
    parameters: Parameters
    now: Instant
    origin: Origin = _NOWHERE
    resolved: dict[tuple[Kind, str], LoadedEntity[Any] | None] = field(default_factory=dict)
    """Records that this request has looked up. Authorization and the action use the same ones (`lookup.py`)."""
    alias: str = ""
    """The lower-case `admin:` action of a request to the MinIO admin API (`Question.alias`)."""
    is_self_service: bool = False
    """The request needs no Allow. An explicit Deny still applies."""

    @property
    def account(self) -> CanonicalId:
        """Whose users and policies are meant: those of the caller's account."""
        return self.caller.identity.canonical_id

    @property
    def account_id(self) -> AccountId:
        """The number of that account."""
        return self.caller.identity.account_id

    def arn(self, kind: Kind, path: str, name: str) -> str:
        """Return the ARN of something of the account."""
        return f"arn:aws:iam::{self.account_id}:{kind.value}{path}{name}"


def attachable(call: IamCall, directory: Directory, arn: str) -> str:
    """Return the text of a policy that the caller's account has. Raises `NoSuchEntity` for any other."""
    is_own = arn in READY_MADE or arn.startswith(f"arn:aws:iam::{call.account_id}:policy/")
    text = directory.policy_text(arn) if is_own else None
    if text is None:
        raise NoSuchEntity(f"Policy {arn} does not exist or is not attachable.")
    return text


Handler: TypeAlias = Callable[[IamCall], Awaitable[Answer]]


def encoded(document: str) -> str:
    """Return a policy as answers carry it."""
    return quote(document, safe="")


def tag_elements(tags: Tags) -> list[Answer]:
    """Return tags as elements."""
    return [{"Key": key, "Value": value} for key, value in tags]


def boundary_element(arn: str) -> Answer:
    """Return the limit of a user or a role."""
    return {"PermissionsBoundaryType": "Policy", "PermissionsBoundaryArn": arn}


def user_element(call: IamCall, user: Entity) -> Answer:
    """Describe a user."""
    element: dict[str, Any] = {
        "Path": user.path,
        "UserName": user.name,
        "UserId": user.entity_id,
        "Arn": call.arn(Kind.USER, user.path, user.name),
        "CreateDate": iso_date(user.created),
    }
    if user.boundary:
        element["PermissionsBoundary"] = boundary_element(user.boundary)
    if user.tags:
        element["Tags"] = tag_elements(user.tags)
    return element


def group_element(call: IamCall, group: Entity) -> Answer:
    """Describe a group."""
    return {
        "Path": group.path,
        "GroupName": group.name,
        "GroupId": group.entity_id,
        "Arn": call.arn(Kind.GROUP, group.path, group.name),
        "CreateDate": iso_date(group.created),
    }
