"""An OTLP/HTTP trace receiver on loopback."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread
from typing import Any, NamedTuple

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

__all__ = ["ReceivedSpan", "otlp_environment", "otlp_receiver"]


class ReceivedSpan(NamedTuple):
    """IDs are in hex."""

    name: str
    trace_id: str
    span_id: str
    parent_id: str
    is_error: bool
    attributes: dict[str, Any]
    """Of the span and of its resource."""


def otlp_environment(port: int) -> dict[str, str]:
    """Return the variables that send spans to a loopback port without delay."""
    return {
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": f"http://127.0.0.1:{port}/v1/traces",
        "OTEL_BSP_SCHEDULE_DELAY": "100",
        "no_proxy": "127.0.0.1",
    }


@contextmanager
def otlp_receiver(responding: Event | None = None) -> Iterator[tuple[int, list[ReceivedSpan]]]:
    """Yield the port, and the list to which spans are appended. Responses wait for `responding`."""
    spans: list[ReceivedSpan] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            spans.extend(_decode(self.rfile.read(int(self.headers["Content-Length"]))))
            if responding is not None:
                responding.wait()
            self.send_response_only(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield server.server_port, spans
        finally:
            server.shutdown()
            thread.join()


def _decode(body: bytes) -> list[ReceivedSpan]:
    return [
        ReceivedSpan(
            span.name,
            span.trace_id.hex(),
            span.span_id.hex(),
            span.parent_span_id.hex(),
            span.status.code == span.status.STATUS_CODE_ERROR,
            {
                pair.key: pair.value.string_value or pair.value.int_value
                for pair in (*resource.resource.attributes, *span.attributes)
            },
        )
        for resource in ExportTraceServiceRequest.FromString(body).resource_spans
        for scope in resource.scope_spans
        for span in scope.spans
    ]
