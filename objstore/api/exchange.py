"""The state of one request in the S3 pipeline. The steps fill it in, and the metrics and logs read it at the end."""

from __future__ import annotations

from collections.abc import MutableMapping
from contextvars import Token
from typing import Any, Final

from objstore.api.audited_permits import AuditedPermits, unauthorized_access
from objstore.api.body import Receive, RequestBody
from objstore.api.respond import Send
from objstore.model.errors import (
    ObjstoreError,
)
from objstore.observability import audit
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.operation import Operation
from objstore.s3.reply import HeaderPairs
from objstore.s3.request import S3Request
from objstore.scheduling.ticket import Ticket

__all__ = ["RECORD", "Exchange"]

RECORD: Final = "objstore.record"
"""Scope key of the `RequestRecord`, present if the request is recorded."""


class Exchange:
    """One request and its response. An attribute is None until the step that sets it has run."""

    __slots__ = (
        "audited", "body", "bytes_out", "context", "cors_headers", "error", "error_code", "may_be_logged", "names_snapshot",
        "operation", "operation_name", "output", "receive", "record", "region", "request", "request_id", "scope", "send",
        "status", "ticket", "ticket_token",
    )  # fmt: skip
    ticket_token: Token[Ticket]

    def __init__(
        self, scope: MutableMapping[str, Any], receive: Receive, send: Send, request_id: str
    ) -> None:
        self.scope = scope
        self.receive = receive
        self.send = send
        self.request_id = request_id
        self.record: audit.RequestRecord | None = scope.get(RECORD)
        self.request: S3Request | None = None
        self.operation: Operation | None = None
        self.operation_name = "Unknown"
        self.context: AuthorizationContext | None = None
        self.audited: AuditedPermits | None = None
        self.may_be_logged = True
        """False once it is known that no bucket with an access log is involved."""
        self.names_snapshot = False
        self.ticket: Ticket | None = None
        self.body: RequestBody | None = None
        self.output: Any = None
        self.error: ObjstoreError | None = None
        """Kept only for the record: its traceback refers to this object, and only the garbage collector frees such a cycle."""
        self.error_code = ""
        self.region: str | None = None
        """The region that the response names."""
        self.cors_headers: HeaderPairs | None = None
        self.status = 500
        self.bytes_out = 0

    def describe(self, record: audit.RequestRecord) -> None:
        """Add the target and the decision to the record of the finished request."""
        if record.access is None:
            record.operation = self.operation_name
            record.bucket = (self.request and self.request.bucket) or ""
            record.error = self.error_code
        if self.audited is None:
            record.add(unauthorized_access(self.request, self.operation))
        else:
            record.add(self.audited.access(self.error))
