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

_OWN: Final = OWN_HEADER.encode()
_GENERATED_TOKEN: Final = re.compile(
    rb"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f-]{17}", re.IGNORECASE
)
"""A random UUID, which SDKs send as the client token of RenameObject and never use again."""
_OTHER_SERVICE: Final = re.compile(rb"/(?!s3|sts/|iam/)([\w-]+)/aws4_request")
_RECORDED_MAX: Final = 10_000
_FINISH_S: Final = 10.0
_FLUSH_S: Final = 0.05
"""The time for sent bytes to leave before the connection is dropped."""

_to_touch = Permits.to_touch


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
        self._rollback = rollback
        self._opened = opened
        self._clock = clock
        self._names = host_names(listen, machine=socket.gethostname())
        self._idle = asyncio.Event()
        self._idle.set()
        self._requests_count = 0
        self._delays: set[asyncio.Event] = set()
        self.faults = FaultRules()
        self.recorded: deque[RecordedRequest] = deque(maxlen=_RECORDED_MAX)
        self.has_identities = False
        """Whether a client may have created users, roles or policies, which deleting the buckets does not remove."""

    async def wait_until_idle(self) -> None:
        await self._idle.wait()

    async def end_delays(self) -> None:
        """Let the delayed requests finish now, so that none writes into the next test."""
        if self._delays:
            for ended in self._delays:
                ended.set()
            await wait_for_event(self._idle, _FINISH_S)

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        node = await self._opened()
        raw = RawRequest(
            method=scope["method"],
            raw_path=scope["raw_path"],
            raw_query=scope["query_string"],
            headers=scope["headers"],
            scheme=scope["scheme"],
        )
        headers, is_read = dict(raw.headers), raw.method in {"GET", "HEAD"}
        is_own = _OWN in headers
        if raw.raw_path.startswith(b"/_/"):
            if not is_own and (not is_read or raw.raw_path.startswith(b"/_/api/")):
                await self._rollback.discard(node)
            await node.app(scope, receive, send)
            return
        self._requests_count += 1
        self._idle.clear()
        self.has_identities |= raw.method == "POST" and raw.raw_path == b"/"
        self._clock.observe_signature(
            parse_basic(headers.get(b"x-amz-date", b"")), is_request_only=is_own
        )
        try:
            token = headers.get(b"x-amz-client-token")
            if token and not _GENERATED_TOKEN.fullmatch(token):
                # The fast rollback keeps used tokens, so the next test's rename would count as a retry.
                await self._rollback.discard(node)
            if self._rollback.is_active and (not is_read or b"x-tigris-snapshot" in headers):
                await self._rollback.track(node, self.describe(raw))
            if is_own:
                await node.app(scope, receive, send)
            else:
                await self._handle(node, _Exchange(self.describe(raw), send), scope, receive)
        finally:
            self._requests_count -= 1
            if not self._requests_count:
                self._idle.set()

    async def _handle(
        self, node: Node, exchange: _Exchange, scope: MutableMapping[str, Any], receive: Receive
    ) -> None:
        try:
            await self._inject_faults(node, exchange, scope, receive)
        finally:
            self.recorded.append(RecordedRequest(exchange.request, exchange.status))

    async def _inject_faults(
        self, node: Node, exchange: _Exchange, scope: MutableMapping[str, Any], receive: Receive
    ) -> None:
        rules = self.faults.take(exchange.request)
        if delay_s := sum(rule.delay_s for rule in rules):
            self._delays.add(ended := asyncio.Event())
            try:
                await wait_for_event(ended, delay_s)
            finally:
                self._delays.remove(ended)
        for rule in rules:
            if rule.cut_after_bytes == 0:
                raise asyncio.CancelledError  # makes the HTTP server drop the connection
            exchange.left_bytes = 0 if rule.loses_response else rule.cut_after_bytes
            if rule.error:
                await _send_error(error_named(rule.error), scope, receive, exchange.send)
                return
        other = _OTHER_SERVICE.search(dict(scope["headers"]).get(b"authorization", b""))
        if other and (scope["method"], scope["raw_path"]) == ("POST", b"/"):
            text = (
                f"This is objstore's S3 test server, which does not serve {other[1].decode()}. "
                "Set AWS_ENDPOINT_URL_SERVICE for that service, or use the option beside_moto."
            )
            await _send_error(MethodNotAllowed(text), scope, receive, exchange.send)
        else:
            await node.app(scope, receive, exchange.send)

    def describe(self, raw: RawRequest) -> RequestInfo:
        """Return a request's operation, bucket and key. A malformed request gets only its path, as the key."""
        try:
            request = parse_target(raw, self._names)
            if is_presigned(query := request.query.first):
                headers = with_signed_headers(request.headers, query, raw.raw_query)
                request = replace(request, headers=headers)
            key = None if request.key is None else request.key.decode("utf-8", "surrogateescape")
            return RequestInfo(resolve(request).name, request.bucket, key)
        except ObjstoreError:
            return RequestInfo("Unknown", None, raw.raw_path.decode("latin-1"))


def fail_batch_entries(faults: FaultRules) -> None:
    """Inject faults where this process authorizes each key of DeleteObjects, so that the other keys are deleted."""

    async def to_touch(
        self: Permits, key: ObjectKey, version_id: str | None, etag: str | None
    ) -> Permits:
        request = self.context.request
        entry = RequestInfo("DeleteObjects", request.bucket, key.decode(errors="surrogateescape"))
        if OWN_HEADER not in request.headers and (rules := faults.take(entry, is_entry=True)):
            raise error_named(rules[0].error or "")
        return await _to_touch(self, key, version_id, etag)

    Permits.to_touch = to_touch  # type: ignore[method-assign]  # the product has no fault injection


class ControlledConsole(LazyConsole):
    """Delegates to the console of the node that is currently open."""

    def __init__(self, opened: Callable[[], Awaitable[Node]]) -> None:
        super().__init__()
        self._opened = opened

    async def loaded(self) -> ConsoleApps:
        return await (await self._opened()).console.loaded()

    def load(self) -> ConsoleApps:
        """Defer loading until the first request."""
        return ConsoleApps(self, self)


class _Exchange:
    """The response side of one request: records the status, and can truncate the body."""

    def __init__(self, request: RequestInfo, send: Send) -> None:
        self.request = request
        self.status = 0
        self.left_bytes: int | None = None
        """The number of body bytes until the connection is dropped. A shorter body loses its last byte."""
        self._send = send
        self._head: MutableMapping[str, Any] | None = None

    async def send(self, message: MutableMapping[str, Any]) -> None:
        if self.left_bytes is None:
            self.status = message.get("status", self.status)
            await self._send(message)
        elif message["type"] == "http.response.start":
            self._head = message  # Without a body, the head would be a complete response.
        else:
            await self._truncate(message, self.left_bytes)

    async def _truncate(self, message: MutableMapping[str, Any], left_bytes: int) -> None:
        body, head, self._head = message.get("body", b""), self._head, None
        if head is not None:
            if not (body and left_bytes):
                raise asyncio.CancelledError
            if length := dict(head["headers"]).get(b"Content-Length"):
                left_bytes = min(left_bytes, int(length) - 1)
            self.status = head["status"]
            await self._send(head)
        self.left_bytes = left_bytes - len(body)
        await self._send({**message, "body": bytes(body[:left_bytes]), "more_body": True})
        if self.left_bytes > 0 and message.get("more_body"):
            return
        await asyncio.sleep(_FLUSH_S)
        raise asyncio.CancelledError


async def _send_error(
    error: ObjstoreError, scope: MutableMapping[str, Any], receive: Receive, send: Send
) -> None:
    """Read the whole body, then send an error. A client that is still sending would otherwise see a broken connection."""
    while (await receive()).get("more_body"):
        pass
    is_head = scope["method"] == "HEAD"
    path = scope["raw_path"].decode("latin-1")
    reply = error_reply(error, resource=path, request_id="REHEARSAL", host_id="", is_head=is_head)
    await send_reply(send, reply, [(b"x-amz-request-id", b"REHEARSAL")], is_head=is_head)
