"""The ASGI wrapper of a test server: records each request and injects faults before the node receives it."""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from collections.abc import Awaitable, Callable, MutableMapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from objstore.api.body import Receive
from objstore.api.fast_path import Answering, Begin, FastPath, Taken
from objstore.api.respond import Send, send_reply
from objstore.config.addresses import host_names
from objstore.config.settings import ListenSettings
from objstore.model.errors import ObjstoreError
from objstore.s3.errors import error_reply
from objstore.s3.repeated_head import Meaning, RepeatedHead
from objstore.s3.reply import HeaderPairs
from objstore.s3.request import RawRequest, Transport
from objstore.s3.resolve import resolve
from objstore.s3.signature.timestamps import parse_basic
from objstore.s3.target import parse_target
from objstore.server.console.lazy import ConsoleApps, LazyConsole
from objstore.server.node import Node
from objstore.service.ports import Buffer
from objstore.testing.endpoint import OWN_HEADER
from objstore.testing.rehearsal.interventions import Interventions, Named, error_named
from objstore.testing.rehearsal.stage_clock import StageClock

__all__ = ["Seen", "StageApp", "StageConsole", "StageFastPath"]

_OWN: Final = OWN_HEADER.encode()
_SEEN_MAX: Final = 10_000
_FLUSH_S: Final = 0.05
"""For bytes to leave before a connection is cut."""


class Seen(NamedTuple):
    """An answered request; status 0 where the connection was cut instead."""

    request: Named
    status: int


class StageApp:
    """ASGI application round the one of a node."""

    def __init__(
        self,
        opened: Callable[[], Awaitable[Node]],
        clock: StageClock,
        listen: ListenSettings,
    ) -> None:
        self._opened = opened
        self._clock = clock
        self._names = host_names(listen, machine=socket.gethostname())
        self._idle = asyncio.Event()
        self._idle.set()
        self._requests_count = 0
        self.interventions = Interventions()
        self.seen: deque[Seen] = deque(maxlen=_SEEN_MAX)
        self.has_people = False
        """Whether somebody may have made users, roles or policies."""

    @property
    def is_plain(self) -> bool:
        """Whether nothing is arranged, so that requests may take the short way."""
        return self._clock.is_real and not self.interventions

    async def wait_until_idle(self) -> None:
        """Wait until the node has no request."""
        await self._idle.wait()

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        node = await self._opened()
        raw = RawRequest(
            method=scope["method"],
            raw_path=scope["raw_path"],
            raw_query=scope["query_string"],
            headers=scope["headers"],
            scheme=scope["scheme"],
        )
        if raw.raw_path.startswith(b"/_/"):
            await node.app(scope, receive, send)
            return
        self._requests_count += 1
        self._idle.clear()
        self.has_people |= raw.method == "POST" and raw.raw_path == b"/"
        headers = dict(raw.headers)
        is_own = _OWN in headers
        self._clock.hear(parse_basic(headers.get(b"x-amz-date", b"")), is_alone=is_own)
        try:
            if is_own:
                await node.app(scope, receive, send)
            else:
                await self._answer(node, _Exchange(self.name(raw), send), scope, receive)
        finally:
            self._requests_count -= 1
            if not self._requests_count:
                self._idle.set()

    async def _answer(
        self, node: Node, exchange: _Exchange, scope: MutableMapping[str, Any], receive: Receive
    ) -> None:
        try:
            await self._play(node, exchange, scope, receive)
        finally:
            self.seen.append(Seen(exchange.named, exchange.status))

    async def _play(
        self, node: Node, exchange: _Exchange, scope: MutableMapping[str, Any], receive: Receive
    ) -> None:
        for intervention in self.interventions.take(exchange.named):
            if intervention.delay_s:
                await asyncio.sleep(intervention.delay_s)
            if intervention.cut_after_bytes == 0:
                raise asyncio.CancelledError  # how the server is told to cut a connection
            if intervention.cut_after_bytes:
                exchange.left_bytes = intervention.cut_after_bytes
            if intervention.error:
                await _refuse(error_named(intervention.error), scope, receive, exchange.send)
                return
        await node.app(scope, receive, exchange.send)

    def name(self, raw: RawRequest) -> Named:
        """Say what a request is about; nothing but its path where the node will refuse it."""
        try:
            request = parse_target(raw, self._names)
            key = None if request.key is None else request.key.decode("utf-8", "surrogateescape")
            return Named(resolve(request).name, request.bucket, key)
        except ObjstoreError:
            return Named("Unknown", None, raw.raw_path.decode("latin-1"))


class StageConsole(LazyConsole):
    """Asks the console of the node that is open now."""

    def __init__(self, opened: Callable[[], Awaitable[Node]]) -> None:
        super().__init__()
        self._opened = opened

    async def loaded(self) -> ConsoleApps:
        """See `LazyConsole`."""
        return await (await self._opened()).console.loaded()

    def load(self) -> ConsoleApps:
        """Leave it to the first request."""
        return ConsoleApps(self, self)


class _Exchange:
    """One request on its way through the stage."""

    def __init__(self, named: Named, send: Send) -> None:
        self.named = named
        self.status = 0
        self.left_bytes: int | None = None
        """Body bytes until the connection is cut."""
        self._send = send

    async def send(self, message: MutableMapping[str, Any]) -> None:
        """Send what the node answers, or the beginning of it."""
        if message["type"] == "http.response.start":
            self.status = message["status"]
        body = message.get("body", b"")
        if self.left_bytes is None or len(body) < self.left_bytes:
            self.left_bytes = None if self.left_bytes is None else self.left_bytes - len(body)
            await self._send(message)
            return
        part = bytes(body[: self.left_bytes])
        await self._send({"type": "http.response.body", "body": part, "more_body": True})
        await asyncio.sleep(_FLUSH_S)
        raise asyncio.CancelledError


async def _refuse(
    error: ObjstoreError, scope: MutableMapping[str, Any], receive: Receive, send: Send
) -> None:
    """Answer with an error, after the whole body: clients that still send see a broken connection instead."""
    while (await receive()).get("more_body"):
        pass
    is_head = scope["method"] == "HEAD"
    path = scope["raw_path"].decode("latin-1")
    reply = error_reply(error, resource=path, request_id="REHEARSAL", host_id="", is_head=is_head)
    await send_reply(send, reply, [(b"x-amz-request-id", b"REHEARSAL")], is_head=is_head)


class StageFastPath(FastPath):
    """The short way of the node that is open now, closed as long as something is arranged."""

    def __init__(self, app: StageApp, current: Callable[[], FastPath | None]) -> None:
        self._app = app
        self._current = current

    def learn(
        self, head_bytes: bytes, body_bytes: int, transport: Transport
    ) -> RepeatedHead | None:
        """See `FastPath`."""
        inner = self._current()
        return None if inner is None else inner.learn(head_bytes, body_bytes, transport)

    def take(self, data: bytes, heads: Sequence[RepeatedHead], begin: Begin) -> Taken:
        """See `FastPath`."""
        inner = self._current()
        if inner is None or not self._app.is_plain:
            return Taken.IN_VAIN

        def begin_seen(meaning: Meaning, outcome: asyncio.Future[Any] | None) -> Answering:
            if _OWN in dict(meaning.request.raw.headers):
                return begin(meaning, outcome)
            path = data[: data.find(b"\r\n")].split(b" ")[1].partition(b"?")[0]
            raw = msgspec.structs.replace(meaning.request.raw, raw_path=path)
            return _SeenAnswering(begin(meaning, outcome), self._app, raw)

        return inner.take(data, heads, begin_seen)


class _SeenAnswering:
    """One request that goes the short way."""

    def __init__(self, inner: Answering, app: StageApp, raw: RawRequest) -> None:
        self._inner = inner
        self._app = app
        self._raw = raw

    @property
    def is_disconnected(self) -> bool:
        """See `Answering`."""
        return self._inner.is_disconnected

    def answer(self, status: int, headers: HeaderPairs, body: Buffer) -> None:
        """See `Answering`."""
        self._app.seen.append(Seen(self._app.name(self._raw), status))
        self._inner.answer(status, headers, body)

    def cut(self) -> None:
        """See `Answering`."""
        self._app.seen.append(Seen(self._app.name(self._raw), 0))
        self._inner.cut()
