"""A pool of bulk connections (for large payloads) to one node, opened on demand.

Guarantees
    * `exchange` returns the response or raises the remote handler's error. If the connection is lost or the deadline passes, it
      raises `Unavailable`: the outcome is unknown, and the request is not retried.
    * If the caller is cancelled, it stops waiting, but the request continues.
    * If all connections are busy, a call waits for its turn. It raises `SlowDown` without having sent anything if the node has
      not responded to any request for `RETRY_TIMEOUT_S`, or if it has waited as long as its deadline.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from time import monotonic
from typing import Final, NamedTuple

from objstore.cluster.peers.bulk_stream import (
    IDLE_S,
    Allocator,
    BulkReply,
    BulkRequest,
    BulkStream,
    fresh_buffer,
)
from objstore.cluster.peers.dial import CONNECT_S
from objstore.cluster.peers.handshake import ClockReading, ConnectionKind, preamble
from objstore.cluster.peers.local_node import HandshakeRejected, LocalNode
from objstore.model.errors import CorruptRecord, SlowDown, Unavailable, error_from_parts
from objstore.operating_system import machine
from objstore.rpc.client import Buffer
from objstore.rpc.method import CONTROL_METHODS
from objstore.rpc.tcp import HANDSHAKE_S
from objstore.runtime import tracing
from objstore.runtime.threads import ThreadCall, Threads

__all__ = ["CONNECTIONS_MAX", "BulkPool", "BulkResponse"]

CONNECTIONS_MAX: Final = 8
RETRY_TIMEOUT_S: Final = 5.0
_IDLE_S: Final = IDLE_S / 2
"""The longest idle time after which a pooled connection is still reused.

It is half the server's idle timeout, to avoid reusing a connection just as the server closes it.
"""


class BulkResponse(NamedTuple):
    """The response to a bulk request."""

    body: bytes
    payload: memoryview


class BulkPool:
    """A pool of connections for sending large payloads to one node. Use it from one event loop, and `close` it afterwards."""

    def __init__(
        self,
        address: str,
        local: LocalNode,
        take: Allocator = fresh_buffer,
        *,
        retry_timeout_s: float = RETRY_TIMEOUT_S,
        expected: Callable[[], str] = lambda: "",
    ) -> None:
        """The callback `expected` returns the ID of the node that must be at `address`, or an empty string to accept any node."""
        self._address = address
        self._local = local
        self._allocate = take
        self._retry_timeout_s = retry_timeout_s
        self._expected = expected
        self._slots = asyncio.Semaphore(CONNECTIONS_MAX)
        self._threads = Threads(CONNECTIONS_MAX, "bulk")
        self._idle: list[tuple[float, BulkStream]] = []
        self._busy: set[BulkStream] = set()
        self._responded_at_s = 0.0
        self._is_closed = False

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> BulkResponse:
        """Send a request with its payload and return the response. Raises the remote error, `Unavailable` or `SlowDown`."""
        await (self._wait_for_slot(deadline_s) if self._slots.locked() else self._slots.acquire())
        if self._is_closed:
            self._slots.release()
            raise Unavailable("the node is no longer a peer; nothing was sent", peer=self._address)
        request = BulkRequest(method, body, sum(map(len, payload)), tracing.traceparent())
        work = partial(self._exchange, request, payload, monotonic() + deadline_s)
        # Release the slot when the thread finishes, even if the caller was cancelled earlier.
        call = ThreadCall(work, lambda _: self._slots.release())
        try:
            self._threads.submit(call)
        except RuntimeError:  # no thread can be started
            self._slots.release()
            raise
        return await call.future

    async def _wait_for_slot(self, deadline_s: float) -> None:
        """Stay in the queue while it moves. Giving up on a node that is only busy would add handoff writes to its load."""
        loop, until_s = asyncio.get_running_loop(), monotonic() + deadline_s
        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            left_s = min(self._responded_at_s + self._retry_timeout_s, until_s) - monotonic()
            if left_s > 0:
                timer = loop.call_later(left_s, check)
            else:
                timeout.reschedule(loop.time())

        timer = loop.call_later(self._retry_timeout_s, check)
        try:
            async with asyncio.timeout(None) as timeout:
                await self._slots.acquire()
        except TimeoutError:
            raise SlowDown from None
        finally:
            timer.cancel()

    async def close(self) -> None:
        """Abort the requests in flight and wait for their threads. Later requests raise `Unavailable`."""
        self._is_closed = True
        for stream in tuple(self._busy):
            stream.abort()
        self._threads.close(cancels=False)
        async with AsyncExitStack() as slots:
            for _ in range(CONNECTIONS_MAX):
                await slots.enter_async_context(self._slots)
        for _, stream in self._idle:
            stream.close()

    # --- on a thread

    def _exchange(
        self, request: BulkRequest, payload: Sequence[Buffer], until_s: float
    ) -> BulkResponse:
        if request.method not in CONTROL_METHODS:
            machine.lower_thread_priority()
        stream = self._idle_stream() or self._open()
        self._busy.add(stream)
        try:
            stream.set_timeout(max(until_s - monotonic(), 0.001))
            stream.send(request, payload, self._allocate)
            reply, received = stream.receive(BulkReply, self._allocate, until_s)
        except (OSError, CorruptRecord) as error:
            stream.close()
            raise Unavailable(
                f"no response; the outcome is unknown: {error}", peer=self._address
            ) from error
        finally:
            self._busy.discard(stream)
        self._responded_at_s = now_s = monotonic()
        self._idle.append((now_s, stream))
        if reply.error is not None:
            raise error_from_parts(*reply.error)
        return BulkResponse(reply.body, received)

    def _idle_stream(self) -> BulkStream | None:
        while self._idle:
            since_s, stream = self._idle.pop()
            if monotonic() - since_s < _IDLE_S and not stream.is_closed_by_peer:
                return stream
            stream.close()
        return None

    def _open(self) -> BulkStream:
        try:
            return self._dial()
        except (OSError, CorruptRecord, HandshakeRejected) as error:
            raise Unavailable(f"cannot connect: {error}", peer=self._address) from error

    def _dial(self) -> BulkStream:
        for credentials in self._local.credentials:
            connected = socket.create_connection(self._local.endpoint(self._address), CONNECT_S)
            connected.settimeout(HANDSHAKE_S)
            connected.sendall(preamble(ConnectionKind.BULK, credentials.secret_id))
            stream = BulkStream(connected, credentials, is_caller=True)
            try:
                stream.verify()
                self._handshake(stream)
            except ssl.SSLCertVerificationError:
                stream.close()
            except BaseException:
                stream.close()
                raise
            else:
                return stream
        raise self._local.secret_mismatch(self._address)

    def _handshake(self, stream: BulkStream) -> None:
        sent_at = self._local.clock.now()
        stream.send_handshake(self._local.handshake())
        remote = stream.read_handshake()
        self._local.validate_response(
            remote, ClockReading(sent_at, self._local.clock.now(), remote.clock)
        )
        if self._expected() not in {"", remote.node_id}:
            raise ConnectionResetError("a different node now has this address")
