"""The ASGI wrapper of a test server: records each request and injects faults before the node receives it."""

from __future__ import annotations

import asyncio
import re
import socket
from collections import deque
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any, Final, NamedTuple

from objstore.api.body import Receive
from objstore.api.respond import Send, send_reply
from objstore.config.addresses import host_names
from objstore.config.settings import ListenSettings
from objstore.model.errors import ObjstoreError
from objstore.s3.errors import error_reply
from objstore.s3.request import RawRequest
from objstore.s3.resolve import resolve
from objstore.s3.signature.timestamps import parse_basic
from objstore.s3.target import parse_target
from objstore.server.console.lazy import ConsoleApps, LazyConsole
from objstore.server.node import Node
from objstore.testing.endpoint import OWN_HEADER
from objstore.testing.rehearsal.interventions import Interventions, Named, error_named
from objstore.testing.rehearsal.rollback import FastRollback
from objstore.testing.rehearsal.stage_clock import StageClock

__all__ = ["Seen", "StageApp", "StageConsole"]

_OWN: Final = OWN_HEADER.encode()
_GENERATED_TOKEN: Final = re.compile(
    rb"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f-]{17}", re.IGNORECASE
)
"""A random UUID, which SDKs send as the client token of RenameObject and never use again."""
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
        rollback: FastRollback,
    ) -> None:
        self._rollback = rollback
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
        headers, is_read = dict(raw.headers), raw.method in {"GET", "HEAD"}
        is_own = _OWN in headers
        if raw.raw_path.startswith(b"/_/"):
            if not is_own and (not is_read or raw.raw_path.startswith(b"/_/api/")):
                await self._rollback.discard(node)
            await node.app(scope, receive, send)
            return
        self._requests_count += 1
        self._idle.clear()
        self.has_people |= raw.method == "POST" and raw.raw_path == b"/"
        self._clock.hear(parse_basic(headers.get(b"x-amz-date", b"")), is_alone=is_own)
        try:
            token = headers.get(b"x-amz-client-token")
            if token and not _GENERATED_TOKEN.fullmatch(token):
                # The fast rollback keeps used tokens, so the next test's rename would count as a retry.
                await self._rollback.discard(node)
            if self._rollback.is_active and (not is_read or b"x-tigris-snapshot" in headers):
                await self._rollback.note(node, self.name(raw))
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
