"""Request metrics and request logging."""

from __future__ import annotations

import structlog

from objstore.model.errors import AccessDenied, ClientDisconnected, InvariantError, StorageFull
from objstore.observability.metrics import Metrics
from objstore.server.gateway.request_log import RequestLog


def told(status: int, *, is_verbose: bool) -> tuple[list[dict], Metrics]:
    """Report one request; return what was logged, and the metrics."""
    metrics = Metrics()
    with structlog.testing.capture_logs() as events:
        RequestLog(metrics, is_verbose=is_verbose).request_done(
            "GetObject", status, seconds=0.01, bytes_in=0, bytes_out=5, request_id="R1"
        )
    return list(events), metrics


def test_successful_request_is_counted_and_not_logged() -> None:
    """A log line would cost more than the request."""
    events, metrics = told(404, is_verbose=False)
    assert events == []
    assert b'status="404"' in metrics.exposition()[0]


def test_server_error_is_logged_with_its_cause() -> None:
    """The client gets only the error and a request ID. The operator needs the drive and the cause."""
    full = StorageFull("drive has reached its reserve", drive="d1", free_bytes=7)
    with structlog.testing.capture_logs() as events:
        RequestLog(Metrics(), is_verbose=False).request_refused("PutObject", "R1", 507, full)
    assert [(event["request_id"], event["status"], event["reason"]) for event in events] == [
        ("R1", 507, "drive has reached its reserve (drive=d1, free_bytes=7)")
    ]


def test_rejection_at_debug_level_is_logged_without_user_data() -> None:
    """The details of a rejected request can contain session tokens and stored data."""
    denied = AccessDenied(string_to_sign="private")
    with structlog.testing.capture_logs() as events:
        RequestLog(Metrics(), is_verbose=False).request_refused("GetObject", "R1", 403, denied)
        RequestLog(Metrics(), is_verbose=True).request_refused("GetObject", "R2", 403, denied)
    assert [(event["request_id"], event["reason"]) for event in events] == [("R2", "AccessDenied")]


def test_every_request_at_debug_level_is_logged_with_its_cost() -> None:
    events, _ = told(200, is_verbose=True)
    assert (events[0]["operation"], events[0]["ms"], events[0]["bytes_out"]) == (
        "GetObject",
        10.0,
        5,
    )


def test_exception_is_logged_with_traceback_but_disconnect_is_not() -> None:
    """Clients disconnect all the time, and an error for each would hide the real ones."""
    log = RequestLog(Metrics(), is_verbose=False)
    with structlog.testing.capture_logs() as events:
        log.request_failed("PutObject", "R2", InvariantError("broken"))
        log.request_failed("PutObject", "R3", ClientDisconnected())
    assert [event["request_id"] for event in events] == ["R2"]
    assert isinstance(events[0]["exc_info"], InvariantError)
