"""The context of one IAM request, and helpers that build the elements of its response."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple, TypeAlias
from urllib.parse import quote

from msgspec import Struct, field

from objstore.iam.errors import NoSuchEntity
from objstore.iam.parameters import Parameters
from objstore.iam.state.builtin_policies import READY_MADE
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Entity, Kind
from objstore.model.instant import Instant
from objstore.model.names import AccountId, CanonicalId
from objstore.model.objects import Tags
from objstore.policy.caller import Caller
from objstore.policy.source_ip import peer_of
from objstore.s3.syntax.dates import iso_date

__all__ = [
    "Answer",
    "Handler",
    "IamCall",
    "Origin",
    "attachable",
    "encoded",
    "entities_of",
    "entity_element",
    "page_of",
    "tag_elements",
]

Answer: TypeAlias = Mapping[str, Any]
"""The elements of a response by name: strings, numbers, booleans, `Instant`s, lists and nested elements."""


class Origin(NamedTuple):
    """Where a request came from."""

    peer: str = ""
    """The client's IP address, as `peer_of` returns it."""
    is_encrypted: bool = False
    user_agent: str = ""
    region: str = ""
    """The server's region, because IAM has none."""
    referer: str = ""

    @classmethod
    def of(cls, scope: Mapping[str, Any], region: str) -> Origin:
        headers = dict(scope["headers"])
        return cls(
            peer=peer_of(scope),
            is_encrypted=scope["scheme"] == "https",
            user_agent=headers.get(b"user-agent", b"").decode("latin-1"),
            region=region,
            referer=headers.get(b"referer", b"").decode("latin-1"),
        )


_NOWHERE: Final = Origin()


class IamCall(Struct, frozen=True):
    """One IAM or STS request."""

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
        """The caller's account, whose records the request acts on."""
        return self.caller.identity.canonical_id

    @property
    def account_id(self) -> AccountId:
        return self.caller.identity.account_id

    def arn(self, kind: Kind, path: str, name: str) -> str:
        """Return the ARN of a record in the caller's account."""
        return f"arn:aws:iam::{self.account_id}:{kind.value}{path}{name}"


def attachable(call: IamCall, directory: Directory, arn: str) -> str:
    """Return the text of a built-in policy or one of the caller's account. Raises `NoSuchEntity` for any other."""
    is_own = arn in READY_MADE or arn.startswith(f"arn:aws:iam::{call.account_id}:policy/")
    text = directory.policy_text(arn) if is_own else None
    if text is None:
        raise NoSuchEntity(f"Policy {arn} does not exist or is not attachable.")
    return text


Handler: TypeAlias = Callable[[IamCall], Awaitable[Answer]]


def encoded(document: str) -> str:
    """URL-encode a policy document for a response."""
    return quote(document, safe="")


def tag_elements(tags: Tags) -> list[Answer]:
    return [{"Key": key, "Value": value} for key, value in tags]


def entity_element(call: IamCall, kind: Kind, entity: Entity) -> Answer:
    word = kind.value.capitalize()
    element: dict[str, Any] = {
        "Path": entity.path,
        f"{word}Name": entity.name,
        f"{word}Id": entity.entity_id,
        "Arn": call.arn(kind, entity.path, entity.name),
        "CreateDate": iso_date(entity.created),
    }
    if kind is Kind.GROUP:  # AWS lacks `Disabled`, which `mc admin group disable` sets.
        return element | ({"Disabled": True} if entity.is_disabled else {})
    if kind is Kind.ROLE:
        element["AssumeRolePolicyDocument"] = encoded(entity.trust)
        element["Description"] = entity.description
        element["MaxSessionDuration"] = entity.session_s_max
    if entity.boundary:
        element["PermissionsBoundary"] = {
            "PermissionsBoundaryType": "Policy",
            "PermissionsBoundaryArn": entity.boundary,
        }
    if entity.tags:
        element["Tags"] = tag_elements(entity.tags)
    return element


def page_of(call: IamCall, element: str, items: Iterable[tuple[str, Any]], **more: Any) -> Answer:
    """Return one page of a listing. Each item comes with a unique key, which orders it and serves as the marker."""
    after, limit = call.parameters.page()
    start = _position(after)
    left = sorted(
        (item for item in items if _position(item[0]) > start), key=lambda item: _position(item[0])
    )
    answer = {
        **more,
        element: [shown for _, shown in left[:limit]],
        "IsTruncated": len(left) > limit,
    }
    if len(left) > limit:
        answer["Marker"] = left[limit - 1][0]
    return answer


def _position(key: str) -> tuple[str, str]:
    """Sort without regard to case, but keep keys that differ only in case distinct."""
    return key.lower(), key


def entities_of(call: IamCall, kind: Kind, entities: Iterable[Entity]) -> Answer:
    """Return one page of the users, groups or roles that match the request's `PathPrefix`."""
    prefix = call.parameters.path_prefix()
    found = [one for one in entities if one.path.startswith(prefix)]
    elements = [(one.name, entity_element(call, kind, one)) for one in found]
    return page_of(call, f"{kind.value.capitalize()}s", elements)
