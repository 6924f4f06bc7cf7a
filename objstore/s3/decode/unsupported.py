"""Rejection of request headers for features that this store does not implement.

Ignoring such a header would store an object unlocked or with other access than the client requested. Each is
therefore rejected, with S3's own error where one exists. A value that requests the default behavior (`x-amz-acl: private`) is
accepted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeAlias

from objstore.model.errors import (
    AccessControlListNotSupported,
    BadRequestError,
    NotImplementedByStore,
)
from objstore.s3.authorization.acl import CANNED
from objstore.s3.request import Headers
from objstore.s3.syntax.arguments import invalid_argument

__all__ = [
    "ACCESS_HEADERS",
    "READ_HEADERS",
    "WRITE_HEADERS",
    "not_implemented",
    "refuse",
]

Rule: TypeAlias = Callable[[str, Headers], None]
"""Checks the named header, and raises to reject the request."""

NOT_IMPLEMENTED_TEXT: Final = "A header you provided implies functionality that is not implemented"

_SSE: Final = "x-amz-server-side-encryption"
_LOCK: Final = "x-amz-object-lock"
_GRANT: Final = "x-amz-grant-"


def refuse(headers: Headers, rules: Mapping[str, Rule]) -> None:
    """Apply the rule of each header that is present, in table order."""
    if rules.keys().isdisjoint(headers):
        return
    for name, rule in rules.items():
        if name in headers:
            rule(name, headers)


def not_implemented(header: str, *, reason: str = "") -> NotImplementedByStore:
    """Return the 501 error for a header (s3 rule 4.5.2)."""
    if not reason:
        return NotImplementedByStore(NOT_IMPLEMENTED_TEXT, header=header)
    return NotImplementedByStore(NOT_IMPLEMENTED_TEXT, header=header, additional_message=reason)


def _never(name: str, _headers: Headers) -> None:
    raise not_implemented(name)


# --- encryption (s3 rule 4.17.6)


def _fixed_elsewhere(name: str, _headers: Headers) -> None:
    raise BadRequestError(f"{name} header is not supported for this operation.")


# --- access control lists (s3 rules 4.18.1 to 4.18.3)

_NOT_KEPT: Final = "log-delivery-write"


def _canned(name: str, headers: Headers) -> None:
    value = headers[name]
    if value not in CANNED and value != _NOT_KEPT:
        raise invalid_argument("", name=name, value=value)
    if any(header.startswith(_GRANT) for header in headers):
        raise BadRequestError("Specifying both Canned ACLs and Header Grants is not allowed")
    if value not in CANNED:
        raise AccessControlListNotSupported("The bucket does not allow ACLs")


ACCESS_HEADERS: Final[Mapping[str, Rule]] = {
    "x-amz-acl": _canned,
}
"""The rules for requests that may carry an ACL."""

WRITE_HEADERS: Final[Mapping[str, Rule]] = {
    f"{_LOCK}-event-hold": _never,
    f"{_LOCK}-event-hold-duration-days": _never,
    f"{_LOCK}-event-hold-duration-years": _never,
    # Without append, ignoring it would overwrite the object with its own tail (s3 rule 8.3.1).
    "x-amz-write-offset-bytes": _never,
    **ACCESS_HEADERS,
}
"""The rules for requests that create an object."""

READ_HEADERS: Final[Mapping[str, Rule]] = {_SSE: _fixed_elsewhere}
"""For reads of objects and their attributes."""
