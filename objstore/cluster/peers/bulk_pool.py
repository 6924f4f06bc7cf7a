"""A pool of bulk connections to one node, opened on demand.

Promises
    * `exchange` returns the response, raises the error that the other side raised, or raises `Unavailable` when the connection is
      lost or the deadline passes: then it is unknown whether the request was carried out, and it is never sent again.
    * Cancelling a call stops the waiting, not the work.
    * With all connections busy callers wait; after `RETRY_TIMEOUT_S` they get `SlowDown`, and nothing was sent.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable, Sequence
from time import monotonic
from typing import Final, NamedTuple

from objstore import machine, tracing
from objstore.cluster.peers.bulk_stream import (
    IDLE_S,
    BulkStream,
    Order,
    Reply,
    TakeBuffer,
    fresh_buffer,
)
from objstore.cluster.peers.dial import CONNECT_S
from objstore.cluster.peers.handshake import ClockReading, Kind, opening
from objstore.cluster.peers.local_node import LocalNode, NodeRefused
from objstore.model.errors import CorruptRecord, SlowDown, Unavailable, error_from_parts
from objstore.rpc.client import Buffer
from objstore.rpc.tcp import HANDSHAKE_S

__all__ = ["CONNECTIONS_MAX", "BulkPool", "BulkResponse"]

CONNECTIONS_MAX: Final = 8
RETRY_TIMEOUT_S: Final = 5.0
_IDLE_S: Final = IDLE_S / 2
"""The other side must not end a connection at the moment when it is used again."""


class BulkResponse(NamedTuple):
    """What a bulk request returned."""

    body: bytes
    payload: memoryview


class BulkPool:
    """Asks one node. Use from one event loop; `close` ends it."""

    def __init__(
        self,
        address: str,
        local: LocalNode,
        take: TakeBuffer = fresh_buffer,
        *,
        retry_timeout_s: float = RETRY_TIMEOUT_S,
        expected: Callable[[], str] = str,
    ) -> None:
        """Make it; `expected` tells the id of the node that has to answer, or nothing for any."""
        self._address = address
        self._local = local
        self._take = take
        self._retry_timeout_s = retry_timeout_s
        self._expected = expected
        self._places = asyncio.Semaphore(CONNECTIONS_MAX)
        self._threads = machine.ThreadPool(CONNECTIONS_MAX, thread_name_prefix="bulk")
        self._idle: list[tuple[float, BulkStream]] = []
        self._busy: set[BulkStream] = set()
        self._is_closed = False

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> BulkResponse:
        """Ask the other node; see the module's promises for errors."""
        try:
            async with asyncio.timeout(self._retry_timeout_s):
                await self._places.acquire()
        except TimeoutError:
            raise SlowDown from None
        if self._is_closed:
            self._places.release()
            raise Unavailable("the node is no longer a peer; nothing was sent", peer=self._address)
        loop = asyncio.get_running_loop()
        order = Order(method, body, sum(map(len, payload)), tracing.traceparent())
        work = self._threads.submit(self._exchange, order, payload, monotonic() + deadline_s)
        # The place is free when the thread is, however soon the caller goes.
        work.add_done_callback(lambda _: loop.call_soon_threadsafe(self._places.release))
        return await asyncio.wrap_future(work)

    async def close(self) -> None:
        """Abort the requests in flight and wait for their threads. Later requests raise `Unavailable`."""
        self._is_closed = True
        for stream in tuple(self._busy):
            stream.break_off()
        await asyncio.to_thread(self._threads.shutdown)
        for _, stream in self._idle:
            stream.close()

    # --- on a thread

    def _exchange(self, order: Order, payload: Sequence[Buffer], until_s: float) -> BulkResponse:
        stream = self._idle_stream() or self._open()
        self._busy.add(stream)
        try:
            stream.set_timeout(max(until_s - monotonic(), 0.001))
            stream.send(order, payload)
            reply, received = stream.receive(Reply, self._take, until_s)
        except (OSError, CorruptRecord) as error:
            stream.close()
            raise Unavailable(
                f"no response; the outcome is unknown: {error}", peer=self._address
            ) from error
        finally:
            self._busy.discard(stream)
        self._idle.append((monotonic(), stream))
        if reply.error is not None:
            raise error_from_parts(*reply.error)
        return BulkResponse(reply.body, received)

    def _idle_stream(self) -> BulkStream | None:
        while self._idle:
            since_s, stream = self._idle.pop()
            if monotonic() - since_s < _IDLE_S and not stream.is_over:
                return stream
            stream.close()
        return None

    def _open(self) -> BulkStream:
        try:
            return self._call()
        except (OSError, CorruptRecord, NodeRefused) as error:
            raise Unavailable(f"cannot connect: {error}", peer=self._address) from error

    def _call(self) -> BulkStream:
        for credentials in self._local.credentials:
            connected = socket.create_connection(self._local.endpoint(self._address), CONNECT_S)
            connected.settimeout(HANDSHAKE_S)
            connected.sendall(opening(Kind.BULK, credentials.secret_id))
            stream = BulkStream(connected, credentials, is_caller=True)
            try:
                stream.verify()
                self._shake_hands(stream)
            except ssl.SSLCertVerificationError:
                stream.close()
            except BaseException:
                stream.close()
                raise
            else:
                return stream
        raise self._local.stranger(self._address)

    def _shake_hands(self, stream: BulkStream) -> None:
        sent_at = self._local.clock.now()
        stream.send_handshake(self._local.handshake())
        remote = stream.read_handshake()
        self._local.judge(remote, ClockReading(sent_at, self._local.clock.now(), remote.clock))
        if self._expected() not in {"", remote.node_id}:
            raise ConnectionResetError("a different node now has this address")
