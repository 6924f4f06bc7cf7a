"""Bucket notifications for tests: a webhook receiver in the test's process, registered as a target of the server."""

from __future__ import annotations

import json
import threading
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final, Self
from xml.sax.saxutils import escape

from objstore.testing.endpoint import Endpoint
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall

__all__ = ["DEFAULT_EVENTS", "EventReceiver", "receiving_events"]

DEFAULT_EVENTS: Final = ("s3:ObjectCreated:*", "s3:ObjectRemoved:*")
_TARGETS_PATH: Final = "/_/api/v1/targets"
_NOTIFICATION_QUERY: Final = (("notification", ""),)
_SHUTDOWN_POLL_S: Final = 0.02
"""How often the receiver's thread checks for a shutdown. The end of a `with` block waits for up to this long."""


class _WebhookServer(ThreadingHTTPServer):
    """The HTTP server of an `EventReceiver`."""

    request_queue_size = 128
    """The listen backlog. The default of 5 leaves little room for concurrent deliveries."""

    def handle_error(self, *_: object) -> None:
        """Print no traceback for a failed request, because an S3 server that the test kills resets its connections."""


class EventReceiver:
    """A webhook on a free loopback port that collects event records. Use it as a context manager."""

    def __init__(self) -> None:
        self.arn = ""
        """The ARN for notification rules, once the receiver is registered."""
        self.status = 200
        """The HTTP status of responses. Any other than 2xx simulates an outage, and the server retries."""
        self.messages: list[dict[str, Any]] = []
        """Every accepted request body, including duplicates and S3's test event."""
        self._records: dict[tuple[str, ...], dict[str, Any]] = {}
        """The event records by their `_event_identity`."""
        self._changed = threading.Condition()
        self._server = _WebhookServer(("127.0.0.1", 0), _handler_class(self._accept))
        self.url = f"http://127.0.0.1:{self._server.server_port}/"

    @property
    def records(self) -> list[dict[str, Any]]:
        """The event records so far, in order of arrival and without duplicates."""
        with self._changed:
            return list(self._records.values())

    def wait(self, count: int = 1, *, timeout_s: float = 60.0) -> list[dict[str, Any]]:
        """Return `records` once there are at least `count`. Raises `TimeoutError`."""
        with self._changed:
            has_enough = self._changed.wait_for(lambda: len(self._records) >= count, timeout_s)
            if not has_enough:
                raise TimeoutError(f"{len(self._records)} of {count} events arrived")
            return self.records

    def __enter__(self) -> Self:
        thread = threading.Thread(
            target=self._server.serve_forever, args=(_SHUTDOWN_POLL_S,), daemon=True
        )
        thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def _accept(self, body: bytes) -> int:
        """Store the events of a webhook request, unless `status` simulates an outage. Return the status of the response."""
        status = self.status
        if 200 <= status < 300:
            with self._changed:
                message = json.loads(body)
                self.messages.append(message)
                for record in message.get("Records", ()):
                    self._records.setdefault(_event_identity(record), record)
                self._changed.notify_all()
        return status


def _event_identity(record: dict[str, Any]) -> tuple[str, ...]:
    """Return the fields that are equal in two deliveries of the same event."""
    bucket = record["s3"]["bucket"]
    s3_object = record["s3"]["object"]
    return bucket["name"], s3_object["key"], s3_object["sequencer"], record["eventTime"]


def _handler_class(accept: Callable[[bytes], int]) -> type[BaseHTTPRequestHandler]:
    """Return a request handler that passes the body of each POST to `accept`, and responds with the status that it returns."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            status = accept(body)
            self.send_response_only(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

    return Handler


@contextmanager
def receiving_events(
    server: Endpoint, bucket: str, events: Sequence[str], name: str
) -> Iterator[EventReceiver]:
    """Run an event receiver during the block, and register it with the server as the webhook target `name`.

    An empty name is replaced by a unique one. Unless `bucket` is empty, its notification rules are replaced during the block by
    one that sends the event types in `events` to the receiver.
    """
    name = name or f"test-{uuid.uuid4().hex[:12]}"
    with ExitStack() as stack:
        receiver = stack.enter_context(EventReceiver())
        receiver.arn = _add_webhook_target(server, name, receiver.url)
        stack.callback(_send_cleanup, server, RawCall("DELETE", f"{_TARGETS_PATH}/{name}"))
        if bucket:
            previous_rules = _send(server, RawCall("GET", f"/{bucket}", _NOTIFICATION_QUERY))
            rules = _notification_document(receiver.arn, events)
            _send(server, _put_notification_call(bucket, rules))
            stack.callback(_send_cleanup, server, _put_notification_call(bucket, previous_rules))
        yield receiver


def _add_webhook_target(server: Endpoint, name: str, url: str) -> str:
    """Add or replace a webhook target that the buckets of all accounts may use, and return its ARN."""
    target = {
        "name": name,
        "kind": "webhook",
        "url": url,
        "replace": True,
        "options": {"accounts": "*"},
    }
    response = _send(server, RawCall("POST", _TARGETS_PATH, body=json.dumps(target).encode()))
    arn: str = json.loads(response)["arn"]
    return arn


def _notification_document(arn: str, events: Sequence[str]) -> bytes:
    """Return the XML of a notification configuration with one rule, which sends these event types to a target."""
    events_xml = "".join(f"<Event>{escape(event)}</Event>" for event in events)
    rule = f"<QueueConfiguration><Queue>{arn}</Queue>{events_xml}</QueueConfiguration>"
    return f"<NotificationConfiguration>{rule}</NotificationConfiguration>".encode()


def _put_notification_call(bucket: str, document: bytes) -> RawCall:
    """Return the request that replaces a bucket's notification rules without sending a test event to their targets."""
    headers = (("x-amz-skip-destination-validation", "true"),)
    return RawCall("PUT", f"/{bucket}", query=_NOTIFICATION_QUERY, headers=headers, body=document)


def _send(server: Endpoint, call: RawCall) -> bytes:
    """Send a request on a new connection, and return the body of the response. Raises `ValueError` for an error response."""
    with OwnClient(server) as client:
        return client.ask(call).body


def _send_cleanup(server: Endpoint, call: RawCall) -> None:
    """Send a request and ignore its failure, because the test may have deleted the bucket or stopped the server."""
    with suppress(ValueError, OSError):
        _send(server, call)
