"""The audit log, traces and the live trace of a process, as ASGI middleware around each API.

While all are off, S3 requests do not pass through this module, and those of other APIs only test a flag.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Awaitable, Callable, Iterator, MutableMapping
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from objstore.api.app import Asgi
from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.exchange import RECORD
from objstore.api.respond import Send
from objstore.config.addresses import ANY_HOST
from objstore.config.settings import LogSettings, Settings
from objstore.iam.state.directory import Directory
from objstore.model.instant import Clock
from objstore.model.startup import StartupError
from objstore.observability.audit import CURRENT, Access, RequestRecord
from objstore.observability.live_trace import LiveTrace
from objstore.observability.metrics import Metrics
from objstore.runtime import tracing
from objstore.server.gateway.audit_log import AuditFormat, AuditLog
from objstore.server.gateway.live_trace_entries import TraceEntries

if TYPE_CHECKING:
    from objstore.observability.otel import OtelTracer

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
    host, _, port = settings.listen.address.rpartition(":")
    node = f"{socket.gethostname()}:{port}"
    audit = AuditFormat(edge, directory, node)
    live = LiveTrace(node if not host or host.strip("[]") in ANY_HOST else settings.listen.address)
    audit_log = tracer = None
    with ExitStack() as stack:
        if settings.log.audit_log:
            from objstore.observability.audit_writer import AuditWriter

            writer = AuditWriter(settings.log.audit_log, metrics.audit)
            stack.callback(writer.close)
            audit_log = AuditLog(writer.append, audit)
        if settings.log.traces:
            from objstore.observability.otel import OtelTracer

            tracer = OtelTracer(node)
            stack.callback(tracer.close)
            tracing.install(tracer)
            stack.callback(tracing.install, None)
        yield Instruments(
            audit_log, tracer, live, TraceEntries(live, audit, edge), edge.clock, new_request_id
        )


class Instruments:
    """Opens a `RequestRecord` for each request, and hands it to the audit log, the tracer and the live trace."""

    def __init__(
        self,
        audit_log: AuditLog | None,
        tracer: OtelTracer | None,
        live: LiveTrace,
        entries: TraceEntries,
        clock: Clock,
        new_request_id: Callable[[], str],
    ) -> None:
        self._audit_log = audit_log
        self._tracer = tracer
        self._is_always_on = audit_log is not None or tracer is not None
        self.live = live
        self._entries = entries
        self._clock = clock
        self._new_request_id = new_request_id

    def wrap(self, app: Asgi, api: str) -> Asgi:
        """Record the requests of an application under an API name. Wrap it in the process that executes them."""
        return partial(self._serve if self._is_always_on else self._serve_if_watched, app, api)

    def switch(self, app: Asgi, api: str, install: Callable[[Asgi], None]) -> None:
        """Like `wrap`, for the hot path: install the application itself whenever nothing records its requests."""

        def update() -> None:
            install(self.wrap(app, api) if self._is_always_on or self.live.is_watched else app)

        update()
        self.live.on_change(update)

    def _serve_if_watched(
        self, app: Asgi, api: str, scope: MutableMapping[str, Any], receive: Receive, send: Send
    ) -> Awaitable[None]:
        if self.live.is_watched:
            return self._serve(app, api, scope, receive, send)
        return app(scope, receive, send)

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
        if is_watched := self.live.is_watched:
            receive = partial(_receive, record, receive)
        started_s, token = self._clock.monotonic_s(), CURRENT.set(record)
        try:
            with nullcontext() if self._tracer is None else self._tracer.request(record, scope):
                await app(
                    {**scope, RECORD: record}, receive, partial(self._send, record, started_s, send)
                )
        finally:
            CURRENT.reset(token)
            seconds = self._clock.monotonic_s() - started_s
            if self._audit_log is not None:
                self._audit_log.log_request(record, scope, seconds)
            if is_watched:
                self._entries.publish(record, scope, seconds)

    def _log_resource(self, record: RequestRecord, access: Access) -> None:
        if self._audit_log is not None:
            self._audit_log.log_resource(record, access)

    async def _send(
        self, record: RequestRecord, started_s: float, send: Send, message: MutableMapping[str, Any]
    ) -> None:
        """Record the response without its body, and make sure that the client learns the request ID."""
        if message["type"] == "http.response.start":
            record.status = message["status"]
            record.first_byte_s = self._clock.monotonic_s() - started_s
            headers = message["headers"]
            if all(name.lower() not in _REQUEST_ID_HEADERS for name, _ in headers):
                added = (b"x-amz-request-id", record.request_id.encode())
                message = {**message, "headers": [*headers, added]}
            record.response_headers = message["headers"]
        else:
            record.bytes_out += len(message.get("body", b""))
            if record.status >= 400 and not record.error:
                found = _ERROR_CODE.search(message.get("body", b""))
                record.error = "" if found is None else found[1].decode()
        await send(message)


async def _receive(record: RequestRecord, receive: Receive) -> MutableMapping[str, Any]:
    message = await receive()
    record.bytes_in += len(message.get("body", b""))
    return message
