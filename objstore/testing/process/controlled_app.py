"""The ASGI wrapper of a test server: records each request and injects faults before the node receives it."""

from __future__ import annotations

import asyncio
import re
import socket
from collections import deque
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from objstore.api.body import Receive
from objstore.api.respond import Send, send_reply
from objstore.config.addresses import host_names
from objstore.config.settings import ListenSettings
from objstore.model.errors import MethodNotAllowed, ObjstoreError
from objstore.model.names import ObjectKey
from objstore.runtime.tasks import wait_for_event
from objstore.s3.errors import error_reply
from objstore.s3.request import RawRequest
from objstore.s3.routing.resolve import resolve
from objstore.s3.routing.target import parse_target
from objstore.s3.signature import is_presigned, with_signed_headers
from objstore.s3.signature.timestamps import parse_basic
from objstore.server.console.lazy import ConsoleApps, LazyConsole
from objstore.server.node import Node
from objstore.service.access.permits import Permits
from objstore.testing.endpoint import OWN_HEADER
from objstore.testing.process.controlled_clock import ControlledClock
from objstore.testing.process.faults import FaultRules, RequestInfo, error_named
from objstore.testing.process.rollback import FastRollback

__all__ = ["ControlledApp", "ControlledConsole", "RecordedRequest", "fail_batch_entries"]

_OWN_HEADER_BYTES: Final = OWN_HEADER.encode()
_READ_METHODS: Final = frozenset({"GET", "HEAD"})
_GENERATED_TOKEN: Final = re.compile(
    rb"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f-]{17}", re.IGNORECASE
)
"""A random UUID, which SDKs send as the client token of RenameObject and never use again."""
_OTHER_SERVICE: Final = re.compile(rb"/(?!s3|sts/|iam/)([\w-]+)/aws4_request")
"""Matches the credential scope of an AWS service other than S3, STS or IAM, and captures the service's name."""
_RECORDED_MAX: Final = 10_000
"""How many of the latest requests are kept, which bounds the memory of a long session. `S3Server.requests` documents it."""
_FINISH_TIMEOUT_S: Final = 10.0
"""How long `end_delays` waits for the requests in flight. A client that stalls must not block the next test."""
_FLUSH_S: Final = 0.05
"""The time for sent bytes to leave before the connection is dropped."""

_original_to_touch = Permits.to_touch


class RecordedRequest(NamedTuple):
    """A handled request. The status is 0 if the connection was dropped without a response."""

    request: RequestInfo
    status: int


class ControlledApp:
    """Wraps the ASGI application of the node that is currently open."""

    def __init__(
        self,
        opened: Callable[[], Awaitable[Node]],
        clock: ControlledClock,
        listen: ListenSettings,
        rollback: FastRollback,
    ) -> None:
        """`opened` waits until the node is open, and returns it."""
        self._rollback = rollback
        self._wait_for_node = opened
        self._clock = clock
        self._host_names = host_names(listen, machine=socket.gethostname())
        self._idle = asyncio.Event()
        """Set while no S3 request is in flight."""
        self._idle.set()
        self._requests_in_flight = 0
        self._delay_events: set[asyncio.Event] = set()
        """One event for each request in an injected delay. Setting it ends the delay."""
        self.faults = FaultRules()
        self.recorded: deque[RecordedRequest] = deque(maxlen=_RECORDED_MAX)
        self.has_identities = False
        """Whether a client may have created users, roles or policies, which deleting the buckets does not remove."""

    async def wait_until_idle(self) -> None:
        """Wait until no S3 request is in flight."""
        await self._idle.wait()

    async def end_delays(self) -> None:
        """End the injected delays, and wait for the requests in flight to finish, so that none writes into the next test."""
        if not self._delay_events:
            return
        for event in self._delay_events:
            event.set()
        await wait_for_event(self._idle, _FINISH_TIMEOUT_S)

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        """Serve one HTTP request through the open node. S3 requests of the code under test are recorded and can get faults."""
        node = await self._wait_for_node()
        raw = RawRequest(
            method=scope["method"],
            raw_path=scope["raw_path"],
            raw_query=scope["query_string"],
            headers=scope["headers"],
            scheme=scope["scheme"],
        )
        headers = dict(raw.headers)
        # The test kit marks its own requests, to distinguish them from those of the code under test.
        is_from_kit = _OWN_HEADER_BYTES in headers
        if raw.raw_path.startswith(b"/_/"):  # The health, metrics and admin endpoints.
            # Such a request could make a change that the fast rollback cannot undo, or show its bucket snapshots.
            is_admin_or_write = (
                raw.raw_path.startswith(b"/_/api/") or raw.method not in _READ_METHODS
            )
            if is_admin_or_write and not is_from_kit:
                await self._rollback.discard(node)
            await node.app(scope, receive, send)
            return
        self._requests_in_flight += 1
        self._idle.clear()
        if _is_query_api_request(scope):
            self.has_identities = True
        # A request of the kit runs at the time of its own signature, and leaves the test's clock alone. Any other request
        # sets that clock to its signature's time, but only if the test has made the clock follow requests.
        signed_at = parse_basic(headers.get(b"x-amz-date", b""))
        self._clock.observe_signature(signed_at, is_request_only=is_from_kit)
        try:
            await self._track_for_rollback(node, raw, headers)
            if is_from_kit:
                await node.app(scope, receive, send)
            else:
                exchange = _Exchange(self.describe(raw), send)
                await self._serve_and_record(node, exchange, scope, receive)
        finally:
            self._requests_in_flight -= 1
            if self._requests_in_flight == 0:
                self._idle.set()

    async def _track_for_rollback(
        self, node: Node, raw: RawRequest, headers: dict[bytes, bytes]
    ) -> None:
        """Report an S3 request to the fast rollback before it runs, if it can change something or list bucket snapshots.

        The fast rollback restores a saved state between tests by undoing single writes, so it must know of each one.
        """
        client_token = headers.get(b"x-amz-client-token")
        if client_token and not _GENERATED_TOKEN.fullmatch(client_token):
            # The fast rollback keeps used tokens, so the next test's rename would count as a retry.
            await self._rollback.discard(node)
        if not self._rollback.is_active:
            return
        if raw.method not in _READ_METHODS or b"x-tigris-snapshot" in headers:
            await self._rollback.track(node, self.describe(raw))

    async def _serve_and_record(
        self, node: Node, exchange: _Exchange, scope: MutableMapping[str, Any], receive: Receive
    ) -> None:
        """Serve a request with its injected faults, and record its status even if its connection is dropped."""
        try:
            await self._serve_with_faults(node, exchange, scope, receive)
        finally:
            self.recorded.append(RecordedRequest(exchange.request, exchange.status))

    async def _serve_with_faults(
        self, node: Node, exchange: _Exchange, scope: MutableMapping[str, Any], receive: Receive
    ) -> None:
        """Apply the matching fault rules to a request, and pass it to the node unless one of them rejects it."""
        rules = self.faults.take(exchange.request)
        delay_s = sum(rule.delay_s for rule in rules)
        if delay_s:
            await self._delay(delay_s)
        for rule in rules:
            if rule.cut_after_bytes == 0:
                raise asyncio.CancelledError  # This makes the HTTP server drop the connection.
            if rule.loses_response:
                exchange.remaining_bytes = 0
            else:
                exchange.remaining_bytes = rule.cut_after_bytes
            if rule.error:
                await _send_error(error_named(rule.error), scope, receive, exchange.send)
                return
        if service := _other_aws_service(scope):
            message = (
                f"This is objstore's S3 test server, which does not serve {service}. "
                "Set AWS_ENDPOINT_URL_SERVICE for that service, or use the option beside_moto."
            )
            await _send_error(MethodNotAllowed(message), scope, receive, exchange.send)
            return
        await node.app(scope, receive, exchange.send)

    async def _delay(self, delay_s: float) -> None:
        """Wait for `delay_s`, or until `end_delays` is called."""
        ended = asyncio.Event()
        self._delay_events.add(ended)
        try:
            await wait_for_event(ended, delay_s)
        finally:
            self._delay_events.remove(ended)

    def describe(self, raw: RawRequest) -> RequestInfo:
        """Return a request's operation, bucket and key. A malformed request gets only its path, as the key."""
        try:
            request = parse_target(raw, self._host_names)
            query = request.query.first
            if is_presigned(query):  # Its query can carry headers that decide the operation.
                headers = with_signed_headers(request.headers, query, raw.raw_query)
                request = replace(request, headers=headers)
            key = None
            if request.key is not None:
                key = request.key.decode("utf-8", "surrogateescape")
            return RequestInfo(resolve(request).name, request.bucket, key)
        except ObjstoreError:
            return RequestInfo("Unknown", None, raw.raw_path.decode("latin-1"))


def _is_query_api_request(scope: MutableMapping[str, Any]) -> bool:
    """Return whether a request is `POST /`, which IAM, STS and many other AWS services use, but S3 does not."""
    return bool(scope["method"] == "POST" and scope["raw_path"] == b"/")


def _other_aws_service(scope: MutableMapping[str, Any]) -> str | None:
    """Return the name of the AWS service, such as "sqs", for which a request was meant, or None if it is for objstore."""
    if not _is_query_api_request(scope):
        return None
    authorization = dict(scope["headers"]).get(b"authorization", b"")
    match = _OTHER_SERVICE.search(authorization)
    if match is None:
        return None
    return match[1].decode()


def fail_batch_entries(faults: FaultRules) -> None:
    """Patch this process so that the fault rules for single keys of DeleteObjects take effect.

    The error is raised where the server authorizes each key, so the other keys of the request are deleted.
    """

    async def to_touch(
        self: Permits, key: ObjectKey, version_id: str | None, etag: str | None
    ) -> Permits:
        """Raise the injected error for this key of a batch deletion, if there is one. Otherwise authorize it as usual."""
        request = self.context.request
        if OWN_HEADER not in request.headers:
            entry = RequestInfo(
                "DeleteObjects", request.bucket, key.decode(errors="surrogateescape")
            )
            rules = faults.take(entry, is_entry=True)
            if rules:
                raise error_named(rules[0].error or "")
        return await _original_to_touch(self, key, version_id, etag)

    Permits.to_touch = to_touch  # type: ignore[method-assign]  # the product has no fault injection


class ControlledConsole(LazyConsole):
    """A web console that passes each request to the console of the node that is currently open."""

    def __init__(self, opened: Callable[[], Awaitable[Node]]) -> None:
        super().__init__()
        self._wait_for_node = opened

    async def loaded(self) -> ConsoleApps:
        """Wait until the node is open, and return the applications of its console."""
        node = await self._wait_for_node()
        return await node.console.loaded()

    def load(self) -> ConsoleApps:
        """Return this object in place of both applications, so that each request finds the open node's console."""
        return ConsoleApps(self, self)


class _Exchange:
    """The response side of one request: records the status, and can truncate the body."""

    def __init__(self, request: RequestInfo, send: Send) -> None:
        self.request = request
        self.status = 0
        self.remaining_bytes: int | None = None
        """The number of body bytes until the connection is dropped, or None to send the whole response."""
        self._send = send
        self._held_head: MutableMapping[str, Any] | None = None
        """The status and headers of a response that will be truncated, until its first body message arrives."""

    async def send(self, message: MutableMapping[str, Any]) -> None:
        """Send an ASGI response message to the client and record its status, or truncate the response if a fault says so."""
        if self.remaining_bytes is None:
            self.status = message.get("status", self.status)
            await self._send(message)
        elif message["type"] == "http.response.start":
            # Hold the head back: if no body follows, it would be a complete response.
            self._held_head = message
        else:
            await self._send_truncated(message, self.remaining_bytes)

    async def _send_truncated(
        self, message: MutableMapping[str, Any], remaining_bytes: int
    ) -> None:
        """Send at most `remaining_bytes` of a body message, and drop the connection at that limit or at the end of the body.

        The client never gets a complete response: a body within the limit loses its last byte, and a response without a body is
        not sent at all. Raising `CancelledError` makes the HTTP server drop the connection.
        """
        body = message.get("body", b"")
        head = self._held_head
        if head is not None:
            self._held_head = None
            if not body or remaining_bytes == 0:
                raise asyncio.CancelledError
            content_length = dict(head["headers"]).get(b"Content-Length")
            if content_length:
                remaining_bytes = min(remaining_bytes, int(content_length) - 1)
            self.status = head["status"]
            await self._send(head)
        self.remaining_bytes = remaining_bytes - len(body)
        await self._send({**message, "body": bytes(body[:remaining_bytes]), "more_body": True})
        if self.remaining_bytes > 0 and message.get("more_body"):
            return
        await asyncio.sleep(_FLUSH_S)
        raise asyncio.CancelledError


async def _send_error(
    error: ObjstoreError, scope: MutableMapping[str, Any], receive: Receive, send: Send
) -> None:
    """Read the whole body, then send an error. A client that is still sending would otherwise see a broken connection."""
    message = await receive()
    while message.get("more_body"):
        message = await receive()
    is_head = scope["method"] == "HEAD"
    path = scope["raw_path"].decode("latin-1")
    reply = error_reply(error, resource=path, request_id="REHEARSAL", host_id="", is_head=is_head)
    await send_reply(send, reply, [(b"x-amz-request-id", b"REHEARSAL")], is_head=is_head)
