"""The framed RPC transport: requests and responses between two processes over one persistent stream.

Guarantees
    * Both sides can send requests. Any number share the stream, and responses arrive in any order.
    * `call` returns the response, raises the handler's error, or raises `Unavailable` if the stream is lost or the deadline
      passes. The outcome is then unknown, and the request is never sent again.
    * Cancellation and timeouts leave the stream usable: the other side cancels the handler, and a late response is dropped.
    * Memory is bounded. Beyond `requests_max` waiting callers, `call` raises `SlowDown`. Beyond as many requests in flight, the
      receiver stops reading, so the sender's buffer fills and its callers wait.
    * A control method does not wait for the send buffer, and has a reserve of `requests_max`. Its timeout counts from the last
      frame that arrived, up to four times as long: a peer that responds late is busy, and one that is silent may have failed.
    * When a stream ends, all waiting calls fail and all running handlers are cancelled.

A handler may call back over the same connection, but only with a deadline, because responses are read in order with requests.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, Final, TypeVar

from msgspec import Struct

from objstore.model.errors import (
    CorruptRecord,
    InvariantError,
    ObjstoreError,
    SlowDown,
    Unavailable,
    UnknownFormat,
)
from objstore.model.limits import MIB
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
from objstore.rpc.method import CONTROL_METHODS, Method
from objstore.rpc.router import Deferred, Immediate
from objstore.rpc.tcp import handed_over
from objstore.runtime import tracing
from objstore.runtime.tasks import TimedEvent

__all__ = ["FramedConnection", "Handler", "TransportLimits", "connect", "shake_hands"]

T = TypeVar("T")
R = TypeVar("R")

_EXPIRY_INTERVAL_S: Final = 0.01
"""The shortest time between two scans for expired calls."""
_CONTROL_STRETCH: Final = 4
_CONTROL_SHARE: Final = 16
"""One in this many of a connection's requests is reserved for control methods."""
_READ_AHEAD_BYTES: Final = MIB
"""With the default limit, a burst of commands would pause and resume the socket."""


@dataclass(frozen=True, slots=True)
class TransportLimits:
    """The limits of one connection."""

    requests_max: int = 4_096
    """The limit on waiting local calls, and separately on the peer's requests in flight."""
    unsent_bytes_max: int = 64 * MIB
    """The size of the send buffer beyond which `submit` raises `SlowDown`."""
    one_way_bytes_max: int = 8 * MIB
    """The size of the send buffer beyond which `send` drops its message."""
    handshake_s: float = 10.0


Handler = Callable[[str, bytes], Awaitable[bytes]]
"""Serves one request: method name and body -> response body. Usually `Router.handle`."""


class _Call(Struct, frozen=True):
    """A request that waits for its response."""

    response: asyncio.Future[Any]
    decode: Callable[[bytes], Any]
    deadline: float
    control_timeout_s: float
    """0 unless the method is a control method."""

    def due(self, received_at: float) -> float:
        latest = self.deadline + (_CONTROL_STRETCH - 1) * self.control_timeout_s
        return min(max(self.deadline, received_at + self.control_timeout_s), latest)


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
        """The name from the peer's handshake."""
        self.closed = TimedEvent()
        """Set when the stream has ended."""
        self._stream = stream
        self._handle = handle
        self._limits = limits
        self._early = early
        self._loop = asyncio.get_running_loop()
        self._last_id = 0
        self._waiting: dict[int, _Call] = {}
        self._timer: asyncio.TimerHandle | None = None
        """One timer serves the deadlines of all calls."""
        self._timer_due = inf
        self._received_at = 0.0
        self._serving: dict[int, asyncio.Future[Any]] = {}
        self._released = asyncio.Event()

    # --- calls to the other side

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        """Return the response body. The module docstring lists the errors."""
        is_control = method in CONTROL_METHODS
        request_id, response = self._expect(bytes, deadline_s, is_control=is_control)
        try:
            if self._stream.is_congested and not is_control:
                await self._wait_for_room(deadline_s)
            self._stream.send(Request(request_id, method, body, tracing.traceparent()))
            return await response
        except asyncio.CancelledError:
            self._stream.send(Cancel(request_id))
            raise
        finally:
            self._waiting.pop(request_id, None)
            if is_control and not self._waiting:
                self._set_timer(inf)  # It would wake an idle process between two heartbeats.
            response.cancel()  # If it has an error that was never awaited, this keeps asyncio from logging it.

    def submit(self, method: Method[T, R], request: T) -> asyncio.Future[R]:
        """Like `Method.call`, but send the request at once and return a future. Cancelling it does not cancel the handler.

        Raises `SlowDown` instead of waiting if the other side is far behind.
        """
        if self._stream.unsent_bytes > self._limits.unsent_bytes_max:
            raise SlowDown
        body = method.request.encode(request)
        request_id, response = self._expect(method.decode_response, method.timeout_s)
        try:
            self._stream.send(Request(request_id, method.name, body, tracing.traceparent()))
        except CorruptRecord:
            del self._waiting[request_id]
            raise
        return response

    def send(self, method: str, body: bytes) -> None:
        """Send a request that gets no response. It is dropped if the stream has ended or the other side is far behind."""
        if self._stream.unsent_bytes <= self._limits.one_way_bytes_max:
            self._last_id += 1
            self._stream.send(Request(-self._last_id, method, body))

    def _expect(
        self, decode: Callable[[bytes], R], timeout_s: float, *, is_control: bool = False
    ) -> tuple[int, asyncio.Future[R]]:
        """Return the ID of a new request and the future of its response."""
        if self.closed.is_set():
            raise _lost(self.peer)
        most = self._limits.requests_max
        if len(self._waiting) >= (most if is_control else most - most // _CONTROL_SHARE):
            raise SlowDown
        self._last_id += 1
        response: asyncio.Future[R] = self._loop.create_future()
        deadline = self._loop.time() + timeout_s
        self._waiting[self._last_id] = _Call(response, decode, deadline, timeout_s * is_control)
        if deadline < self._timer_due:
            self._set_timer(deadline)
        return self._last_id, response

    async def _wait_for_room(self, timeout_s: float) -> None:
        try:
            async with asyncio.timeout(timeout_s):
                await self._stream.room()
        except TimeoutError:
            raise Unavailable("the peer is not accepting requests", peer=self.peer) from None

    def _set_timer(self, due: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_due = due
        self._timer = None if due == inf else self._loop.call_at(due, self._expire)

    def _expire(self) -> None:
        now = max(self._loop.time(), self._timer_due)
        dues = {key: call.due(self._received_at) for key, call in self._waiting.items()}
        for request_id in [key for key, due in dues.items() if due <= now]:
            self._stream.send(Cancel(request_id))
            error = Unavailable("the request timed out: the outcome is unknown", peer=self.peer)
            self._fail(request_id, error)
        earliest = min((due for due in dues.values() if due > now), default=inf)
        self._set_timer(max(earliest, now + _EXPIRY_INTERVAL_S))

    def _complete(self, request_id: int, body: bytes) -> None:
        call = self._waiting.pop(request_id, None)
        if call is not None and not call.response.done():
            try:
                call.response.set_result(call.decode(body))
            except Unavailable as malformed:
                call.response.set_exception(malformed)

    def _fail(self, request_id: int, error: ObjstoreError) -> None:
        call = self._waiting.pop(request_id, None)
        if call is not None and not call.response.done():
            call.response.set_exception(error)

    # --- the stream

    def close(self) -> None:
        """Flush the queued frames and close the stream."""
        self._stream.close()

    async def run(self) -> None:
        """Serve the stream until either side ends it. Raises nothing but cancellation."""
        try:
            await self._read()
        finally:
            try:
                self._end()
                await asyncio.gather(*self._serving.values(), return_exceptions=True)
            finally:
                self._stream.close()

    async def _read(self) -> None:
        # A stream that cannot be decoded is treated like one that broke.
        with suppress(OSError, CorruptRecord):
            frames = self._early or await self._stream.receive()
            while frames:
                self._received_at = self._loop.time()
                for frame in frames:
                    if not isinstance(frame, Request):
                        self._take(frame)
                        continue
                    while len(self._serving) >= self._limits.requests_max:
                        self._released.clear()
                        await self._released.wait()
                    self._serve(frame)
                frames = await self._stream.receive()

    def _take(self, frame: Answer | Failure | Cancel | Hello) -> None:
        match frame:
            case Answer():
                self._complete(frame.request_id, frame.body)
            case Failure():
                self._fail(frame.request_id, frame.error())
            case Cancel():
                if (work := self._serving.get(frame.request_id)) is not None:
                    work.cancel()
            case Hello():
                raise CorruptRecord("the peer sent a second handshake")

    def _end(self) -> None:
        self.closed.set()
        self._set_timer(inf)
        for request_id in list(self._waiting):
            self._fail(request_id, _lost(self.peer))
        for work in self._serving.values():
            work.cancel()

    # --- requests of the other side

    def _serve(self, request: Request) -> None:
        """Start the handler. A callback sends its response, so a `Deferred` needs no task."""
        try:
            if request.traceparent:
                pending: Awaitable[bytes] = self._traced(request)
            else:
                pending = self._handle(request.method, request.body)
        except Exception as error:  # noqa: BLE001 - the caller gets every error
            self._send_response(request, _failure(request, error))
            return
        if isinstance(pending, Immediate):
            self._send_response(request, Answer(request.request_id, pending.body))
            return
        if not isinstance(pending, Deferred):
            task = asyncio.ensure_future(pending)  # noqa: TID251 - `run` cancels and awaits it
            pending = Deferred(task, bytes)
        self._serving[request.request_id] = pending.future
        pending.future.add_done_callback(partial(self._respond, request, pending.encode))

    async def _traced(self, request: Request) -> bytes:
        with tracing.remote_span(request.method, request.traceparent):
            return await self._handle(request.method, request.body)

    def _respond(
        self, request: Request, encode: Callable[[T], bytes], work: asyncio.Future[T]
    ) -> None:
        if work.cancelled():
            self._release(request)
            return
        try:
            response: Frame = Answer(request.request_id, encode(work.result()))
        except Exception as error:  # noqa: BLE001 - the caller gets every error
            response = _failure(request, error)
        self._send_response(request, response)

    def _send_response(self, request: Request, response: Frame) -> None:
        """Send at once. While the other side is behind with reading, the request keeps its slot, which bounds the buffer."""
        if request.request_id < 0:  # one-way
            self._release(request)
            return
        try:
            self._stream.send(response)
        except CorruptRecord as error:  # This does not affect the stream or its other requests.
            large = InvariantError(f"the response to {request.method} is too large: {error}")
            self._stream.send(Failure.of(request.request_id, large))
        if self._stream.is_congested and not self.closed.is_set():
            draining = self._loop.create_task(self._stream.room())
            self._serving[request.request_id] = draining
            draining.add_done_callback(lambda _: self._release(request))
        else:
            self._release(request)

    def _release(self, request: Request) -> None:
        self._serving.pop(request.request_id, None)
        self._released.set()


def _failure(request: Request, error: Exception) -> Failure:
    if not isinstance(error, ObjstoreError):
        error = InvariantError(f"{request.method}: {error!r}")
    return Failure.of(request.request_id, error)


async def shake_hands(
    stream: FrameStream, local: Hello, handle: Handler, limits: TransportLimits
) -> FramedConnection:
    """Exchange handshakes. Raises `UnknownFormat` for another protocol version, or `Unavailable` for another cluster."""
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
        stream = FrameStream(
            *await asyncio.open_connection(sock=connected, limit=_READ_AHEAD_BYTES)
        )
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
