"""Traces of a node, exported by the real SDK to a receiver on loopback."""

from __future__ import annotations

import json
import sys
import threading

import anyio
import pytest

from objstore.config.settings import LogSettings
from objstore.model.errors import Unavailable
from objstore.model.startup import StartupError
from objstore.observability import otel
from objstore.runtime import tracing
from objstore.server.gateway.instruments import check_instruments
from tests.kit.fakes.otlp_receiver import otlp_environment, otlp_receiver
from tests.kit.waiting import wait_until

TRACES = LogSettings(traces=True)
TRACE, PARENT = "ab" * 16, "cd" * 8


def export_to(monkeypatch, port):
    for name, value in otlp_environment(port).items():
        monkeypatch.setenv(name, value)


@pytest.fixture
def spans(monkeypatch):
    monkeypatch.setattr(otel, "FLUSH_S", 120.0)
    with otlp_receiver() as (port, received):
        export_to(monkeypatch, port)
        yield received


def test_a_request_joins_the_trace_of_its_caller(run, spans, tmp_path, monkeypatch):
    monkeypatch.setenv("OTEL_SERVICE_NAME", "photos")

    async def story(web):
        for header in (f"00-{TRACE}-{PARENT}-01", f"00-{'ef' * 16}-{PARENT}-00"):
            headers = [("traceparent", header)]
            await web.ask("PUT", "/box/private-name", headers=headers, body=bytes(2**20))
        await web.ask("GET", "/box/private-missing", headers=[("traceparent", "nonsense")])

    run(story, log=LogSettings(traces=True, audit_log=str(tmp_path / "audit.log")))
    by_name = {span.name: span for span in spans}
    assert sorted(span.name for span in spans) == ["GetObject", "PutObject", "commit", "disk write"]
    put, get = by_name["PutObject"], by_name["GetObject"]
    assert (put.trace_id, put.parent_id, get.parent_id) == (TRACE, PARENT, "")
    assert by_name["commit"].parent_id == by_name["disk write"].parent_id == put.span_id
    assert (put.attributes["service.name"], put.attributes["aws.s3.bucket"]) == ("photos", "box")
    assert (get.attributes["http.response.status_code"], get.is_error) == (404, False)
    assert "private" not in repr(spans)
    lines = map(json.loads, (tmp_path / "audit.log").read_text().splitlines())
    assert [line.get("trace_id") for line in lines] == [TRACE, None, get.trace_id]


def test_an_rpc_handler_continues_the_trace_and_records_its_error(run, spans):
    sent = []

    async def story(_web):
        sent.append(tracing.traceparent())
        with pytest.raises(Unavailable), tracing.remote_span("rpc", f"00-{TRACE}-{PARENT}-01"):  # noqa: PT012 - within the span
            sent.append(tracing.traceparent())
            raise Unavailable("private")

    run(story, log=TRACES)
    (span,) = spans
    assert sent == ["", f"00-{TRACE}-{span.span_id}-01"]
    assert (span.parent_id, span.is_error) == (PARENT, True)
    assert "private" not in repr(span)


def test_a_hanging_collector_blocks_neither_requests_nor_the_shutdown(run, monkeypatch):
    monkeypatch.setattr(otel, "FLUSH_S", 0.05)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "3600")
    responding = threading.Event()
    with otlp_receiver(responding) as (port, spans):
        export_to(monkeypatch, port)

        async def story(web):
            assert (await web.ask("GET", "/box")).status == 200
            await anyio.to_thread.run_sync(wait_until, lambda: spans, "the first export")
            assert (await web.ask("PUT", "/box/a", body=b"x")).status == 200

        run(story, log=TRACES)
        flushing = [one for one in threading.enumerate() if one.name == "trace-flush"]
        assert len(spans) == 1
        responding.set()
        for thread in flushing:
            thread.join()


def test_a_missing_extra_is_named(monkeypatch):
    monkeypatch.delitem(sys.modules, "objstore.observability.otel")
    monkeypatch.setitem(sys.modules, "opentelemetry", None)
    check_instruments(LogSettings())
    with pytest.raises(StartupError, match="OpenTelemetry is not installed") as raised:
        check_instruments(TRACES)
    assert "[otel]" in raised.value.next_step


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ("OTEL_TRACES_EXPORTER", "zipkin"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "127.0.0.1:4318"),
    ],
)
def test_unsupported_variables_are_rejected(name, value):
    with pytest.raises(StartupError, match=name):
        otel.check_environment({name: value})
