"""Trace export with the OpenTelemetry SDK. This module needs the extra `objstore[otel]`, and loads only if traces are enabled.

Only HTTP requests start traces, so heartbeats and background jobs produce no spans. The SDK exports from its own thread and
drops spans when its queue is full. Spans carry no object keys, query strings or error messages.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from threading import Thread
from typing import Any, Final

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import Span, SpanKind, StatusCode
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from objstore import __version__
from objstore.model.startup import StartupError
from objstore.observability.audit import RequestRecord
from objstore.runtime.tracing import Kind

__all__ = ["OtelTracer", "check_environment"]

FLUSH_S: Final = 2.0
"""The longest that a shutdown waits for the collector."""
_KINDS: Final = {"internal": SpanKind.INTERNAL, "client": SpanKind.CLIENT}
_NO_SPAN: Final = nullcontext()
_W3C: Final = TraceContextTextMapPropagator()
_METHODS: Final = frozenset({"DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"})


def check_environment(environment: Mapping[str, str]) -> None:
    """Raise `StartupError` for `OTEL_*` variables that would otherwise lose all spans without a message."""
    protocol = "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"
    if not environment.get(protocol):
        protocol = "OTEL_EXPORTER_OTLP_PROTOCOL"
    for name, supported in ((protocol, "http/protobuf"), ("OTEL_TRACES_EXPORTER", "otlp")):
        if (value := environment.get(name, "").strip()) not in {"", supported}:
            raise StartupError(
                f"{name}={value} is not supported",
                next_step=f"Set it to {supported} and use the collector's OTLP/HTTP port (usually 4318), or turn traces off.",
            )
    for name in ("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"):
        if (url := environment.get(name)) and not url.lower().startswith(("http://", "https://")):
            raise StartupError(
                f"{name} is not an HTTP URL",
                next_step="Set it to the collector's OTLP/HTTP URL, such as http://collector:4318.",
            )


class OtelTracer:
    """Implements `objstore.runtime.tracing.Tracer`, and starts the spans of HTTP requests."""

    def __init__(self, instance: str) -> None:
        """Raises `StartupError` if the SDK rejects an `OTEL_*` variable."""
        defaults = {
            "service.name": "objstore",
            "service.version": __version__,
            "service.instance.id": instance,
            "process.pid": os.getpid(),
        }
        try:
            resource = Resource.create(defaults).merge(OTELResourceDetector().detect())  # type: ignore[arg-type]  # a mixed dict
            self._provider = TracerProvider(resource=resource, shutdown_on_exit=False)
            self._provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
        except ValueError as error:
            raise StartupError(
                f"cannot configure traces: {error}", next_step="Check the OTEL_* variables."
            ) from error
        self._tracer = self._provider.get_tracer("objstore", __version__)

    def close(self) -> None:
        """Export the remaining spans. The SDK would retry an unreachable collector for much longer than `FLUSH_S`."""
        flushing = Thread(target=self._provider.shutdown, name="trace-flush", daemon=True)
        flushing.start()
        flushing.join(FLUSH_S)

    @contextmanager
    def request(self, record: RequestRecord, scope: Mapping[str, Any]) -> Iterator[None]:
        """Record an HTTP request. Its attributes are read from `record` when the block ends."""
        carrier = {
            name.decode(): value.decode("latin-1")
            for name, value in scope["headers"]
            if name in {b"traceparent", b"tracestate"}
        }
        method = record.method if record.method in _METHODS else "_OTHER"
        with self._start(method, SpanKind.SERVER, _W3C.extract(carrier, Context())) as span:
            if span.is_recording():
                record.trace_id = trace.format_trace_id(span.get_span_context().trace_id)
            try:
                yield
            finally:
                span.update_name(record.operation or f"{method} {record.api}")
                span.set_attributes(
                    {
                        "http.request.method": method,
                        "http.response.status_code": record.status,
                        "url.scheme": scope["scheme"],
                        "client.address": record.source,
                        "aws.request_id": record.request_id,
                        "objstore.api": record.api,
                    }
                    | ({"aws.s3.bucket": record.bucket} if record.bucket else {})
                    | ({"objstore.error_code": record.error} if record.error else {})
                )
                if record.status >= 500:
                    span.set_status(StatusCode.ERROR)

    def span(self, name: str, kind: Kind, drive: str) -> AbstractContextManager[object]:
        # A task that outlives the request which started it inherits a span that has ended, and so records nothing.
        if not trace.get_current_span().is_recording():
            return _NO_SPAN
        return self._start(name, _KINDS[kind], None, {"objstore.drive": drive} if drive else None)

    def remote_span(self, name: str, parent: str) -> AbstractContextManager[object]:
        return self._start(name, SpanKind.SERVER, _W3C.extract({"traceparent": parent}, Context()))

    def traceparent(self) -> str:
        carrier: dict[str, str] = {}
        if trace.get_current_span().is_recording():
            _W3C.inject(carrier)
        return carrier.get("traceparent", "")

    @contextmanager
    def _start(
        self,
        name: str,
        kind: SpanKind,
        parent: Context | None,
        attributes: Mapping[str, str] | None = None,
    ) -> Iterator[Span]:
        with self._tracer.start_as_current_span(
            name, parent, kind, attributes, record_exception=False, set_status_on_exception=False
        ) as span:
            try:
                yield span
            except Exception as error:
                span.set_attribute("error.type", type(error).__name__)
                span.set_status(StatusCode.ERROR)
                raise
