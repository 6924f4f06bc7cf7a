"""The row type of the S3 operations table.

The rows are in `operations_bucket`, `operations_object` and `operations`; `resolve` selects the row for a request. A row holds
everything that is decided before a handler runs: how the request is matched, which permission it needs, how its body is read and
how its response starts.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Any, Final, NamedTuple, TypeAlias

from msgspec import Struct

from objstore.model.errors import check
from objstore.model.limits import BODY_XML_BYTES_MAX
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request

__all__ = ["Access", "BodyKind", "Decoder", "Encoder", "Further", "Operation", "Scope", "row"]

Decoder: TypeAlias = Callable[[S3Request, Any], Any]
"""Converts a request and its body to the typed input. The body is an `Element`, bytes for TEXT, or None."""
Encoder: TypeAlias = Callable[[Any, S3Request], Reply]
"""Converts the typed output to the response."""


class Scope(Enum):
    """What a request addresses."""

    SERVICE = "SERVICE"
    BUCKET = "BUCKET"
    OBJECT = "OBJECT"


class Access(Enum):
    """The class of access that an operation needs, which `access.authorise` evaluates."""

    PUBLIC = "public"
    """No signature is needed: CORS preflight."""
    ACCOUNT = "account"
    """Any signed request: the operation concerns the caller's own account."""
    LIST = "list"
    """Listing the contents of a bucket."""
    READ = "read"
    WRITE = "write"
    OWNER = "owner"
    """Configuration of a bucket, and ACLs."""


class BodyKind(Enum):
    """How the body of a request is read."""

    NONE = "none"
    XML = "xml"
    """Read whole, up to `Operation.body_bytes_max`, and decoded."""
    TEXT = "text"
    """Read whole like XML, but it is JSON or plain text."""
    STREAM = "stream"
    """Streamed to the handler."""


class Further(NamedTuple):
    """An additional permission that an operation needs."""

    action: str
    headers: tuple[str, ...] = ()
    """It is needed only if the request has one of these headers. If empty, it is always needed."""
    version_action: str = ""
    """Replaces `action` if the request has a version ID."""
    is_in_document: bool = False
    """It is needed only if the request's document has tags."""


class Operation(Struct, frozen=True, kw_only=True):
    """One operation. Equality of rows is identity: there is one row for each name."""

    name: str
    method: str
    scope: Scope
    action: str
    """The required policy action."""
    access: Access
    version_action: str = ""
    """Replaces `action` if the request has a version ID (s3 rule 6.3.10)."""
    further: tuple[Further, ...] = ()
    of_source: Further | None = None
    """The permission on the source of a copy."""
    flags: tuple[str, ...] = ()
    """Subresources that must be in the query, with any value."""
    values: tuple[tuple[str, str], ...] = ()
    """Query parameters that must be there with exactly this value."""
    query: tuple[str, ...] = ()
    """Query parameters that must be there."""
    headers: tuple[str, ...] = ()
    """Required headers, in lower case, that distinguish this operation from similar ones."""
    content_type: str = ""
    """The required prefix of the Content-Type; empty for any."""
    parameters: tuple[str, ...] = ()
    """The optional query parameters."""
    body: BodyKind = BodyKind.NONE
    body_bytes_max: int = 0
    """Limit of a body that is read whole."""
    needs_checksum: bool = False
    """The body must come with Content-MD5 or a checksum (s3 rule 3.1.2)."""
    success_status: int = 200
    is_signed_in_form: bool = False
    """The signature is in the body, so the request's headers alone are anonymous (s3 rule 2.6.3)."""
    names_region: bool = False
    """Every response except a 404 reports the bucket's region, even an error (s3 rule 1.3.10)."""
    allows_anonymous_initiator: bool = False
    accepts_minio_permission: bool = False
    """A request that no policy allows or denies is authorized again, as MinIO would (`Permits.to_begin`)."""
    reveals_missing_keys: bool = False
    """A caller who may read a key learns that it is missing, even without the permission to list (s3 rule 6.3.11)."""
    superseded_by: str | None = None
    """For a deprecated operation, the operation with the same request form that serves it."""
    handler: str | None = None
    """The name of the service method. None responds with NotImplemented."""
    decode: Decoder | None = None
    encode: Encoder | None = None

    def __post_init__(self) -> None:
        check(all(":" in action for action in self.actions), f"{self.name}: no action")

    @property
    def actions(self) -> tuple[str, ...]:
        """Every permission that some request for this operation needs."""
        named = [Further(self.action, (), self.version_action), *self.further]
        if self.of_source is not None:
            named.append(self.of_source)
        versions = tuple(one.version_action for one in named if one.version_action)
        return tuple(one.action for one in named) + versions

    @property
    def parameter_names(self) -> frozenset[str]:
        """The required and optional query parameters, without subresources."""
        return frozenset((*self.query, *self.parameters, *dict(self.values)))

    @property
    def discriminators_count(self) -> int:
        """The number of query parameters and headers that a request must match."""
        named = len(self.flags) + len(self.values) + len(self.query) + len(self.headers)
        return named + bool(self.content_type)

    @property
    def key(self) -> tuple[object, ...]:
        """The routing key. It is unique among the rows that are not superseded."""
        return (
            self.method,
            self.scope,
            frozenset(self.flags),
            frozenset(self.values),
            frozenset(self.query),
            frozenset(self.headers),
            self.content_type,
        )


_SCOPES: Final = {"/": Scope.SERVICE, "/B": Scope.BUCKET, "/B/K": Scope.OBJECT}
_BODIES_READ_WHOLE: Final = (BodyKind.XML, BodyKind.TEXT)


def row(  # noqa: PLR0913 - the columns of a table
    name: str,
    line: str,
    action: str,
    access: Access,
    *,
    version_action: str = "",
    further: tuple[Further, ...] = (),
    of_source: Further | None = None,
    parameters: str = "",
    headers: tuple[str, ...] = (),
    content_type: str = "",
    body: BodyKind = BodyKind.NONE,
    body_bytes_max: int = BODY_XML_BYTES_MAX,
    needs_checksum: bool = False,
    success_status: int | None = None,
    is_signed_in_form: bool = False,
    names_region: bool = False,
    superseded_by: str | None = None,
    handler: str | None = None,
    decode: Decoder | None = None,
    encode: Encoder | None = None,
) -> Operation:
    """Build a row from a request line in S3's own notation.

    `GET /B?analytics&{id}`: level (`/`, `/B` or `/B/K`), then sub-resources; `{name}` is a required
    parameter and `name=value` a required value. By default, a DELETE succeeds with 204 and any other method with 200.
    """
    method, _, target = line.partition(" ")
    path, _, query = target.partition("?")
    check(path in _SCOPES, f"{name}: {path} is no level")
    terms = query.split("&") if query else []
    return Operation(
        name=name,
        method=method,
        scope=_SCOPES[path],
        action=action,
        access=access,
        version_action=version_action,
        further=further,
        of_source=of_source,
        flags=tuple(term for term in terms if "=" not in term and term[0] != "{"),
        values=tuple((term.split("=")[0], term.split("=")[1]) for term in terms if "=" in term),
        query=tuple(term[1:-1] for term in terms if term[0] == "{"),
        headers=headers,
        content_type=content_type,
        parameters=tuple(parameters.split()),
        body=body,
        body_bytes_max=body_bytes_max if body in _BODIES_READ_WHOLE else 0,
        needs_checksum=needs_checksum,
        success_status=success_status or (204 if method == "DELETE" else 200),
        is_signed_in_form=is_signed_in_form,
        names_region=names_region,
        superseded_by=superseded_by,
        handler=handler,
        decode=decode,
        encode=encode,
    )
