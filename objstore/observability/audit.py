"""The record of one HTTP request, from which its audit line, its live trace entry and its span attributes are made.

`objstore.server.gateway.instruments` opens a record for each request if the audit log or traces are enabled, or while
`mc admin trace` runs. Code that authenticates or authorizes adds what it knows through the `note_*` functions, which do nothing
without a record.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import unquote

from objstore.model.objects import BucketRecord
from objstore.policy.caller import Caller
from objstore.policy.decision import Decision

__all__ = [
    "CURRENT",
    "Access",
    "RequestRecord",
    "claimed_key",
    "note_access",
    "note_access_key",
    "note_caller",
    "note_error",
    "note_operation",
    "note_parameters",
    "note_signed_in",
]

_CREDENTIAL: Final = re.compile(r"(?:Credential=|^AWS |AWSAccessKeyId=)([^/:&,\s]{1,256})")
_PARAMETERS: Final = (
    *("AccessKeyId", "AccountName", "GroupName", "PermissionsBoundary", "PolicyArn", "PolicyName"),
    *("RoleArn", "RoleName", "RoleSessionName", "Status", "UserName"),
)
"""The IAM and STS parameters that are logged. Others can hold secrets."""


class Access(NamedTuple):
    """An action on a resource, and what authorization decided."""

    action: str
    resource: str
    is_allowed: bool | None = None
    """None if the request failed before authorization, or if only its status tells."""
    decision: Decision | None = None
    """The policy evaluation, if it decided."""
    bucket: BucketRecord | None = None
    version_id: str | None = None


@dataclass(slots=True)
class RequestRecord:
    """Filled in while the request is served."""

    api: str
    request_id: str
    method: str
    path: str
    source: str
    log_resource: Callable[[RequestRecord, Access], None]
    """Logs a further resource of the request at once, so that a request with many needs no memory for them."""
    operation: str = ""
    bucket: str = ""
    caller: Caller | None = None
    claimed_key: str = ""
    """The access key of a request that may not have proved it."""
    access: Access | None = None
    parameters: dict[str, str] | None = None
    status: int = 0
    """0 until a response starts."""
    error: str = ""
    trace_id: str = ""
    response_headers: Sequence[tuple[bytes, bytes]] = ()
    first_byte_s: float = 0.0
    bytes_in: int = 0
    bytes_out: int = 0
    """The sizes of the bodies. Only a watched request counts the one that it receives."""

    def add(self, access: Access) -> None:
        """The first access describes the request. Later ones get their own lines."""
        if self.access is None:
            self.access = access
        else:
            self.log_resource(self, access)


CURRENT: Final[ContextVar[RequestRecord | None]] = ContextVar("request_record", default=None)


def claimed_key(headers: Mapping[bytes, bytes], query: bytes) -> str:
    """Return the unverified access key of a request, or an empty string. Never log one that does not exist."""
    text = headers.get(b"authorization", b"").decode("latin-1") or unquote(query)
    return found[1] if (found := _CREDENTIAL.search(text)) else ""


def note_caller(caller: Caller) -> None:
    """Record the authenticated caller. Later calls, such as those of a policy simulation, change nothing."""
    record = CURRENT.get()
    if record is not None and record.caller is None:
        record.caller = caller


def note_signed_in(caller: Caller) -> None:
    """Record the user whom an unsigned request has authenticated with a password."""
    if (record := CURRENT.get()) is not None:
        record.caller = caller


def note_access_key(access_key: str) -> None:
    """Record the key of a failed login. It is logged only if it exists, because it may be a mistyped secret."""
    if (record := CURRENT.get()) is not None:
        record.claimed_key = access_key


def note_access(
    action: str, resource: str, *, is_allowed: bool | None = None, decision: Decision | None = None
) -> None:
    """Record an action. Without `is_allowed`, the decision follows from the response status."""
    if (record := CURRENT.get()) is not None:
        record.add(Access(action, resource, is_allowed, decision))


def note_error(code: str) -> None:
    """Record the error of a response whose status does not show it."""
    if (record := CURRENT.get()) is not None:
        record.error = code


def note_operation(service: str, name: str) -> None:
    """Record which IAM or STS action was requested, also if its authentication fails."""
    if (record := CURRENT.get()) is not None:
        record.api, record.operation = service, name


def note_parameters(get: Callable[[str], str | None]) -> None:
    """Record the names that an IAM or STS request refers to."""
    if (record := CURRENT.get()) is not None:
        named = {name: value[:2048] for name in _PARAMETERS if (value := get(name))}
        record.parameters = named | (record.parameters or {})
