"""The framed RPC transport: requests and responses between two processes over one persistent stream.

Guarantees
    * Both sides can send requests. Any number share the stream, and responses arrive in any order.
    * `call` returns the response, raises the handler's error, or raises `Unavailable` if the stream is lost or the deadline
      passes. The outcome is then unknown, and the request is never sent again.
    * Cancellation and timeouts leave the stream usable: the other side cancels the handler, and a late response is dropped.
    * Memory is bounded. Beyond `requests_max` waiting callers, `call` raises `SlowDown`. Beyond as many requests in flight, the
      receiver stops reading, so the sender's buffer fills and its callers wait.
    * When a stream ends, all waiting calls fail and all running handlers are cancelled.

A handler may call back over the same connection, but only with a deadline, because responses are read in order with requests.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

from objstore import tracing
from objstore.model.errors import (
    CorruptRecord,
    InvariantError,
    ObjstoreError,
    SlowDown,
    Unavailable,
    UnknownFormat,
)
from objstore.rpc.frame_stream import FrameStream
from objstore.rpc.frames import (
    PROTOCOL_VERSION,
    Answer,
    Cancel,
    Failure,
    Frame,
    Hello,
    Request,
)
from objstore.rpc.tcp import handed_over

__all__ = ["FramedConnection", "Handler", "TransportLimits", "connect", "shake_hands"]


@dataclass(frozen=True, slots=True)
class TransportLimits:
    """What bounds one connection."""

    requests_max: int = 4_096
    """Callers that may wait on this side, and requests of the other side that are under way at the same time."""
    handshake_s: float = 10.0


Handler = Callable[[str, bytes], Awaitable[bytes]]
"""Serves one request: method name and body -> response body. Usually `Router.handle`."""


class FramedConnection:
    """One stream after its handshake. Use from one event loop."""

    def __init__(
        self,
        stream: FrameStream,
        peer: str,
        handle: Handler,
        limits: TransportLimits,
        early: Sequence[Frame] = (),
    ) -> None:
        self.peer = peer
        """The name that the other side gave itself."""
        self.closed = asyncio.Event()
        """Set when the stream has ended."""
        self._stream = stream
        self._handle = handle
        self._limits = limits
        self._early = early
        self._last_id = 0
        self._waiting: dict[int, asyncio.Future[bytes]] = {}
        self._serving: dict[int, asyncio.Task[None]] = {}
        self._slots = asyncio.Semaphore(limits.requests_max)

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        """Return the response body. The module docstring lists the errors."""
        if self.closed.is_set():
            raise _lost(self.peer)
        if len(self._waiting) >= self._limits.requests_max:
            raise SlowDown
        self._last_id += 1
        request_id = self._last_id
        loop = asyncio.get_running_loop()
        response: asyncio.Future[bytes] = loop.create_future()
        self._waiting[request_id] = response
        # A timer of its own: asyncio.timeout costs a call several times as much.
        timer = loop.call_later(deadline_s, self._expire, request_id)
        try:
            if self._stream.is_congested:
                await self._enter(deadline_s)
            self._stream.send(Request(request_id, method, body, tracing.traceparent()))
            return await response
        except asyncio.CancelledError:
            self._stream.send(Cancel(request_id))
            raise
        finally:
            timer.cancel()
            del self._waiting[request_id]

    async def _enter(self, deadline_s: float) -> None:
        """Wait until the other side takes more."""
        try:
            async with asyncio.timeout(deadline_s):
                await self._stream.room()
        except TimeoutError:
            raise Unavailable("the peer is not accepting requests", peer=self.peer) from None

    def _expire(self, request_id: int) -> None:
        response = self._pending(request_id)
        if response is not None:
            self._stream.send(Cancel(request_id))
            response.set_exception(
                Unavailable("the request timed out: the outcome is unknown", peer=self.peer)
            )

    def close(self) -> None:
        """End the stream after what is already on its way out."""
        self._stream.close()

    async def run(self) -> None:
        """Serve the stream until it ends, whoever ends it; raises nothing but cancellation."""
        try:
            async with asyncio.TaskGroup() as group:
                try:
                    await self._read(group)
                finally:
                    self._end()
        finally:
            self._stream.close()

    async def _read(self, group: asyncio.TaskGroup) -> None:
        try:
            frames = self._early or await self._stream.receive()
            while frames:
                for frame in frames:
                    await self._take(frame, group)
                frames = await self._stream.receive()
        except (OSError, CorruptRecord):
            # A stream that cannot be understood is as lost as one that broke: all who wait are told so.
            return

    def _end(self) -> None:
        self.closed.set()
        for response in self._waiting.values():
            if not response.done():
                response.set_exception(_lost(self.peer))
        for task in self._serving.values():
            task.cancel()

    async def _take(self, frame: Frame, group: asyncio.TaskGroup) -> None:
        match frame:
            case Answer(request_id, body):
                if (response := self._pending(request_id)) is not None:
                    response.set_result(body)
            case Failure(request_id):
                if (response := self._pending(request_id)) is not None:
                    response.set_exception(frame.error())
            case Request():
                await self._slots.acquire()
                task = group.create_task(self._serve(frame))
                self._serving[frame.request_id] = task
                task.add_done_callback(partial(self._served, frame.request_id))
            case Cancel(request_id):
                if (work := self._serving.get(request_id)) is not None:
                    work.cancel()
            case Hello():
                raise CorruptRecord("the peer sent a second handshake")

    def _pending(self, request_id: int) -> asyncio.Future[bytes] | None:
        response = self._waiting.get(request_id)
        return None if response is None or response.done() else response

    async def _serve(self, request: Request) -> None:
        reply: Frame
        try:
            with tracing.remote_span(request.method, request.traceparent):
                body = await self._handle(request.method, request.body)
            reply = Answer(request.request_id, body)
        except ObjstoreError as error:
            reply = Failure.of(request.request_id, error)
        except Exception as error:  # noqa: BLE001 - whatever it is, the caller must hear of it
            reply = Failure.of(request.request_id, InvariantError(f"{request.method}: {error!r}"))
        if self._stream.is_congested:
            await self._stream.room()
        try:
            self._stream.send(reply)
        except CorruptRecord as error:  # the stream and its other requests are as well as before
            large = InvariantError(f"the response to {request.method} is too large: {error}")
            self._stream.send(Failure.of(request.request_id, large))

    def _served(self, request_id: int, _task: asyncio.Task[None]) -> None:
        # Not in the task itself: one that is cancelled before its first step never runs.
        self._slots.release()
        del self._serving[request_id]


async def shake_hands(
    stream: FrameStream, local: Hello, handle: Handler, limits: TransportLimits
) -> FramedConnection:
    """Exchange hellos; raise `UnknownFormat` or `Unavailable` when these two must not talk."""
    stream.send(local)
    try:
        async with asyncio.timeout(limits.handshake_s):
            frames = await stream.receive()
    except (TimeoutError, OSError) as error:
        raise Unavailable("the peer did not respond to the handshake") from error
    match frames:
        case [Hello(version, cluster_id, name), *early]:
            if version != local.version:
                raise UnknownFormat("the peer uses another protocol version", version=version)
            if cluster_id != local.cluster_id:
                raise Unavailable("the peer belongs to another cluster", cluster=cluster_id)
            return FramedConnection(stream, name, handle, limits, early)
        case []:
            raise Unavailable("the peer closed the connection")
        case _:
            raise CorruptRecord("the connection did not start with a handshake")


@asynccontextmanager
async def connect(
    connected: socket.socket,
    handle: Handler,
    *,
    cluster_id: str,
    name: str,
    limits: TransportLimits = TransportLimits(),
) -> AsyncIterator[FramedConnection]:
    """Open the stream of a connected socket for the length of the block; raise `Unavailable` or `UnknownFormat`."""
    with handed_over(connected):
        stream = FrameStream(*await asyncio.open_unix_connection(sock=connected))
    try:
        local = Hello(PROTOCOL_VERSION, cluster_id, name)
        connection = await shake_hands(stream, local, handle, limits)
        serving = asyncio.get_running_loop().create_task(connection.run())
        try:
            yield connection
        finally:
            connection.close()
            await serving
    finally:
        await stream.end()


def _lost(peer: str) -> Unavailable:
    return Unavailable("the connection was lost: the outcome is unknown", peer=peer)
