"""The audit log's format: one JSON line for each request, and one for each further resource of a request.

Only the fields below are logged. Query strings, bodies and credential headers never are. docs/monitoring.md lists the fields.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any, Final

from objstore.api.edge import Edge
from objstore.iam.authorization.denials import statement_name
from objstore.iam.state.directory import Directory
from objstore.model.instant import MS_PER_SECOND
from objstore.observability.audit import Access, RequestRecord, claimed_key
from objstore.policy.decision import Source
from objstore.s3.syntax.dates import iso_date

__all__ = ["AuditFormat", "AuditLog"]

_AUTHENTICATION_ERRORS: Final = frozenset(
    {
        *("AuthorizationHeaderMalformed", "AuthorizationQueryParametersError", "ExpiredToken"),
        *("ExpiredTokenException", "IncompleteSignature", "InvalidIdentityToken", "InvalidToken"),
        "SignatureDoesNotMatch",
    }
)
"""These have status 400, or can follow authorization, as the signature of a body chunk does."""
_NOT_DENIALS: Final = frozenset({"InvalidObjectState", "QuotaExceeded"})
"""Errors with status 403 that are not about permissions."""
_SOURCES: Final = {
    Source.OWNER: "resource owner",
    Source.ADMINISTRATOR: "root",
    Source.IDENTITY: "identity policy",
    Source.RESOURCE: "bucket policy or ACL",
    Source.BOUNDARY: "permissions boundary",
    Source.SESSION: "session policy",
}
_ENCODE: Final = json.JSONEncoder(separators=(",", ":")).encode
"""Writes ASCII only, so no key can put a line separator or a terminal control sequence into the log."""
_USER_AGENT_CHARS: Final = 256


class AuditLog:
    """Writes request records as lines."""

    def __init__(self, append: Callable[[bytes], None], audit: AuditFormat) -> None:
        self._append = append
        self._audit = audit

    def log_request(self, record: RequestRecord, scope: Mapping[str, Any], seconds: float) -> None:
        self._write(self._audit.request(record, scope, seconds))

    def log_resource(self, record: RequestRecord, access: Access) -> None:
        self._write(self._audit.resource(record, access))

    def _write(self, line: Mapping[str, object]) -> None:
        self._append(_ENCODE(line).encode("ascii") + b"\n")


class AuditFormat:
    """Turns request records into the fields of their lines."""

    def __init__(self, edge: Edge, directory: Directory, node: str) -> None:
        self._identities = edge.identities
        self._clock = edge.clock
        self._directory = directory
        self._node = node

    def request(
        self, record: RequestRecord, scope: Mapping[str, Any], seconds: float
    ) -> dict[str, object]:
        headers = dict(scope["headers"])
        access = record.access or Access(
            f"{record.api}:{record.operation or record.method}", record.path
        )
        decision, reason = self._decision(record, access, record.status)
        line = self._line("request", record, access, decision, reason) | {
            "status": record.status,
            "method": record.method,
            "path": record.path,
            "duration_ms": round(seconds * 1000, 3),
            "user_agent": headers.get(b"user-agent", b"")[:_USER_AGENT_CHARS].decode("latin-1"),
        }
        if record.caller is None:
            line["access_key"] = self._claimed_key(record, headers, scope["query_string"])
        optional = {
            "operation": record.operation,
            "error": record.error,
            "parameters": record.parameters,
            "trace_id": record.trace_id,
        }
        return line | {name: value for name, value in optional.items() if value}

    def resource(self, record: RequestRecord, access: Access) -> dict[str, object]:
        return self._line("resource", record, access, *self._decision(record, access, 0))

    def _line(
        self, kind: str, record: RequestRecord, access: Access, decision: str, reason: str
    ) -> dict[str, object]:
        caller, now = record.caller, self._clock.now()
        line: dict[str, object] = {
            "time": f"{iso_date(now).removesuffix('000Z')}{now % MS_PER_SECOND:03}Z",
            "audit": kind,
            "request_id": record.request_id,
            "node": self._node,
            "api": record.api,
            "principal": None if caller is None else caller.arn,
            "access_key": None if caller is None else caller.identity.access_key or None,
            "source_ip": record.source,
            "action": access.action,
            "resource": access.resource,
            "decision": decision,
            "reason": reason,
        }
        if access.version_id is not None:
            line["version_id"] = access.version_id
        if access.bucket is not None and access.bucket.snapshot:
            line["snapshot"] = str(access.bucket.snapshot)
        return line

    def _decision(self, record: RequestRecord, access: Access, status: int) -> tuple[str, str]:
        """Return the decision and its reason. `status` is 0 if there is no response."""
        if status and record.error in _AUTHENTICATION_ERRORS:
            return "deny", "authentication failed"
        if access.is_allowed is False:
            return "deny", self._policy_reason(record, access) or "not authorized"
        # A handler can deny what the policies allow.
        if status in {401, 403} and record.error not in _NOT_DENIALS:
            return "deny", "authentication failed" if record.caller is None else "not authorized"
        if access.is_allowed:
            return "allow", self._policy_reason(record, access) or "authorized"
        if 0 < status < 400:
            return "allow", "no authentication required" if record.caller is None else "authorized"
        return "none", "failed without an authorization decision"

    def _policy_reason(self, record: RequestRecord, access: Access) -> str:
        decision = access.decision
        if decision is None or record.caller is None:
            return ""
        source = _SOURCES[decision.source]
        if decision.statement is None:
            return source if decision.is_allowed else f"no Allow in {source}"
        name = statement_name(self._directory, record.caller, access.bucket, decision)
        effect = "Allow" if decision.is_allowed else "explicit Deny"
        return f"{effect} in {source} ({name.removeprefix(': ')})"

    def _claimed_key(
        self, record: RequestRecord, headers: Mapping[bytes, bytes], query: bytes
    ) -> str | None:
        """Return the access key of an unauthenticated request if it exists. An unknown one may be a misplaced secret."""
        key = record.claimed_key or claimed_key(headers, query)
        return key if key and self._identities.secret_of(key) is not None else None
