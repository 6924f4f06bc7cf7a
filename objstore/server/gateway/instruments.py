"""The audit log and traces of a process, as ASGI middleware around each API. If both are off, nothing is wrapped or imported."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Callable, Iterator, MutableMapping
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from objstore import tracing
from objstore.api.app import Asgi
from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.exchange import RECORD
from objstore.api.respond import Send
from objstore.config.settings import LogSettings, Settings
from objstore.iam.directory import Directory
from objstore.model.instant import Clock
from objstore.model.startup import StartupError
from objstore.observability.audit import CURRENT, Access, RequestRecord
from objstore.observability.metrics import Metrics

if TYPE_CHECKING:
    from objstore.observability.otel import OtelTracer
    from objstore.server.gateway.audit_log import AuditLog

__all__ = ["Instruments", "check_instruments", "open_instruments"]

_ERROR_CODE: Final = re.compile(rb'(?:<Code>|"[Cc]ode": ?")([\w.]{1,80})')
"""Matches the error code in the XML or JSON error document of any API."""
_REQUEST_ID_HEADERS: Final = frozenset({b"x-amz-request-id", b"x-amzn-requestid"})


def check_instruments(settings: LogSettings) -> None:
    """Raise `StartupError` for an unusable audit log or trace configuration, before any directory is formatted."""
    if settings.audit_log:
        from objstore.observability.audit_writer import check_destination

        check_destination(settings.audit_log)
    if settings.traces:
        try:
            from objstore.observability.otel import check_environment
        except ImportError as error:
            raise StartupError(
                f"traces are enabled, but OpenTelemetry is not installed ({error})",
                next_step="Install objstore with the extra otel, as in pip install '.[otel]', or turn traces off.",
            ) from error
        check_environment(os.environ)


@contextmanager
def open_instruments(
    settings: Settings,
    metrics: Metrics,
    edge: Edge,
    directory: Directory,
    new_request_id: Callable[[], str],
) -> Iterator[Instruments]:
    """Buffered records and spans are flushed when the block ends."""
    port = settings.listen.address.rpartition(":")[2]
    node = f"{socket.gethostname()}:{port}"
    audit_log = tracer = None
    with ExitStack() as stack:
        if settings.log.audit_log:
            from objstore.observability.audit_writer import AuditWriter
            from objstore.server.gateway.audit_log import AuditLog

            writer = AuditWriter(settings.log.audit_log, metrics.audit)
            stack.callback(writer.close)
            audit_log = AuditLog(writer, edge, directory, node)
        if settings.log.traces:
            from objstore.observability.otel import OtelTracer

            tracer = OtelTracer(node)
            stack.callback(tracer.close)
            tracing.install(tracer)
            stack.callback(tracing.install, None)
        yield Instruments(audit_log, tracer, edge.clock, new_request_id)


class Instruments:
    """Opens a `RequestRecord` for each request, and hands it to the audit log and the tracer."""

    def __init__(
        self,
        audit_log: AuditLog | None,
        tracer: OtelTracer | None,
        clock: Clock,
        new_request_id: Callable[[], str],
    ) -> None:
        self._audit_log = audit_log
        self._tracer = tracer
        self._clock = clock
        self._new_request_id = new_request_id

    def wrap(self, app: Asgi, api: str) -> Asgi:
        """Record the requests of an application under an API name. Wrap it in the process that executes them."""
        if self._audit_log is None and self._tracer is None:
            return app
        return partial(self._serve, app, api)

    async def _serve(
        self, app: Asgi, api: str, scope: MutableMapping[str, Any], receive: Receive, send: Send
    ) -> None:
        if RECORD in scope:  # The console calls the S3 pipeline within its own request.
            await app(scope, receive, send)
            return
        client = scope.get("client")
        record = RequestRecord(
            api,
            self._new_request_id(),
            scope["method"],
            scope["raw_path"].decode("latin-1"),
            client[0] if client else "",
            self._log_resource,
        )
        started_s, token = self._clock.monotonic_s(), CURRENT.set(record)
        try:
            with nullcontext() if self._tracer is None else self._tracer.request(record, scope):
                await app({**scope, RECORD: record}, receive, partial(_send, record, send))
        finally:
            CURRENT.reset(token)
            if self._audit_log is not None:
                self._audit_log.log_request(record, scope, self._clock.monotonic_s() - started_s)

    def _log_resource(self, record: RequestRecord, access: Access) -> None:
        if self._audit_log is not None:
            self._audit_log.log_resource(record, access)


async def _send(record: RequestRecord, send: Send, message: MutableMapping[str, Any]) -> None:
    """Record the status and the error code, and make sure that the client learns the request ID."""
    if message["type"] == "http.response.start":
        record.status = message["status"]
        headers = message["headers"]
        if all(name.lower() not in _REQUEST_ID_HEADERS for name, _ in headers):
            added = (b"x-amz-request-id", record.request_id.encode())
            message = {**message, "headers": [*headers, added]}
    elif record.status >= 400 and not record.error:
        found = _ERROR_CODE.search(message.get("body", b""))
        record.error = "" if found is None else found[1].decode()
    await send(message)
