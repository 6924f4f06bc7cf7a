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
_TARGETS: Final = "/_/api/v1/targets"
_NOTIFICATION: Final = (("notification", ""),)


class _Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_: object) -> None:
        """A server that the test kills resets its connections."""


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
        self._changed = threading.Condition()
        self._server = _Server(("127.0.0.1", 0), _handler(self._accept))
        self.url = f"http://127.0.0.1:{self._server.server_port}/"

    @property
    def records(self) -> list[dict[str, Any]]:
        """The event records so far, in order of arrival and without duplicates."""
        with self._changed:
            return list(self._records.values())

    def wait(self, count: int = 1, *, timeout_s: float = 60.0) -> list[dict[str, Any]]:
        """Return `records` once there are at least `count`. Raises `TimeoutError`."""
        with self._changed:
            if not self._changed.wait_for(lambda: len(self._records) >= count, timeout_s):
                raise TimeoutError(f"{len(self._records)} of {count} events arrived")
            return self.records

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def _accept(self, body: bytes) -> int:
        status = self.status
        if 200 <= status < 300:
            with self._changed:
                self.messages.append(message := json.loads(body))
                for record in message.get("Records", ()):
                    bucket, entry = record["s3"]["bucket"], record["s3"]["object"]
                    identity = bucket["name"], entry["key"], entry["sequencer"], record["eventTime"]
                    self._records.setdefault(identity, record)
                self._changed.notify_all()
        return status


def _handler(accept: Callable[[bytes], int]) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            self.send_response_only(accept(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_header("Content-Length", "0")
            self.end_headers()

    return Handler


@contextmanager
def receiving_events(
    server: Endpoint, bucket: str, events: Sequence[str], name: str
) -> Iterator[EventReceiver]:
    """See `S3Server.events`."""
    name = name or f"test-{uuid.uuid4().hex[:12]}"

    def call(request: RawCall) -> bytes:
        with OwnClient(server) as client:
            return client.ask(request).body

    def undo(request: RawCall) -> None:
        with suppress(
            ValueError, OSError
        ):  # The test may have deleted the bucket or stopped the server.
            call(request)

    with ExitStack() as stack:
        receiver = stack.enter_context(EventReceiver())
        target = {"name": name, "kind": "webhook", "url": receiver.url, "replace": True}
        target["options"] = {"accounts": "*"}
        added = call(RawCall("POST", _TARGETS, body=json.dumps(target).encode()))
        receiver.arn = json.loads(added)["arn"]
        stack.callback(undo, RawCall("DELETE", f"{_TARGETS}/{name}"))
        if bucket:
            before = call(RawCall("GET", f"/{bucket}", _NOTIFICATION))
            types = "".join(f"<Event>{escape(event)}</Event>" for event in events)
            rule = f"<QueueConfiguration><Queue>{receiver.arn}</Queue>{types}</QueueConfiguration>"
            document = f"<NotificationConfiguration>{rule}</NotificationConfiguration>".encode()
            skip = (("x-amz-skip-destination-validation", "true"),)
            call(RawCall("PUT", f"/{bucket}", _NOTIFICATION, skip, document))
            stack.callback(undo, RawCall("PUT", f"/{bucket}", _NOTIFICATION, skip, before))
        yield receiver
