"""The server for bulk (large payload) connections. Each connection has a thread that passes its requests to the event loop."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from queue import SimpleQueue
from threading import Thread, current_thread
from typing import Final, TypeAlias

import structlog

from objstore.cluster.peers.bulk_stream import (
    IDLE_S,
    Allocator,
    BulkReply,
    BulkRequest,
    BulkStream,
    fresh_buffer,
)
from objstore.cluster.peers.credentials import Credentials
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.local_node import LocalNode
from objstore.cluster.peers.payload_budget import PayloadBudget
from objstore.model.errors import (
    CorruptRecord,
    Draining,
    InvariantError,
    ObjstoreError,
)
from objstore.operating_system import machine
from objstore.rpc.client import Buffer
from objstore.rpc.router import Router
from objstore.rpc.tcp import HANDSHAKE_S
from objstore.runtime import tracing

__all__ = ["BulkService"]

_Reply: TypeAlias = tuple[BulkReply, Sequence[Buffer]]
_TRANSFER_S: Final = 60.0
"""A caller that stalls for this long within a payload loses its connection, and with it the reserved memory."""

_log = structlog.get_logger("objstore.peers")


class BulkService:
    """Serves the bulk (large payload) connections that other nodes open to this node, until `close` is called."""

    def __init__(
        self,
        local: LocalNode,
        router: Router,
        take: Allocator = fresh_buffer,
        budget: PayloadBudget | None = None,
    ) -> None:
        self._local = local
        self._router = router
        self._allocate = take
        self._budget = budget or PayloadBudget()
        self._loop = asyncio.get_running_loop()
        self._threads: set[Thread] = set()
        self._streams: set[BulkStream] = set()
        self._handlers: set[asyncio.Task[_Reply]] = set()
        self._is_closing = False

    async def take(self, connected: socket.socket, credentials: Credentials) -> None:
        """Serve an accepted bulk connection on a new thread. Return as soon as its handshake has succeeded or failed."""
        authenticated = asyncio.Event()
        connected.setblocking(True)
        thread = Thread(
            target=self._run, args=(connected, credentials, authenticated), name="bulk", daemon=True
        )
        self._threads.add(thread)
        try:
            thread.start()
        except RuntimeError as error:  # the thread limit is reached, as can happen in a container
            self._threads.discard(thread)
            raise ConnectionAbortedError("no thread is available") from error
        await authenticated.wait()

    async def close(self) -> None:
        """Abort the requests in flight, and wait for their threads."""
        self._is_closing = True
        for stream in tuple(self._streams):
            stream.abort()
        for task in tuple(self._handlers):
            task.cancel()
        for thread in tuple(self._threads):
            await asyncio.to_thread(thread.join)

    # --- on a thread

    def _run(
        self, connected: socket.socket, credentials: Credentials, authenticated: asyncio.Event
    ) -> None:
        stream: BulkStream | None = None
        try:
            stream = BulkStream(connected, credentials, is_caller=False)
            self._streams.add(stream)
            caller = self._handshake(stream)
            self._loop.call_soon_threadsafe(authenticated.set)
            with self._budget.share(caller.address) as share:
                while not self._is_closing:
                    stream.set_timeout(IDLE_S)
                    request = stream.receive_frame(BulkRequest)
                    stream.set_timeout(_TRANSFER_S)
                    if size := self._router.bytes_to_reserve(request.method, request.body):
                        machine.lower_thread_priority()
                    with share.reserve(size):
                        self._serve(stream, request, caller.node_id)
        except (OSError, CorruptRecord) as error:
            _log.debug("bulk_connection_ended", cause=str(error))
        finally:
            if stream is None:
                connected.close()
            else:
                self._streams.discard(stream)
                stream.close()
            self._loop.call_soon_threadsafe(authenticated.set)
            self._threads.discard(current_thread())

    def _handshake(self, stream: BulkStream) -> Handshake:
        """Authenticate an incoming connection, exchange handshake messages, and return the caller's."""
        stream.set_timeout(HANDSHAKE_S)
        stream.verify()
        remote = stream.read_handshake()
        response = self._local.respond_to(remote)
        stream.send_handshake(response)
        if response.objection:
            raise ConnectionRefusedError(response.objection)
        return remote

    def _serve(self, stream: BulkStream, request: BulkRequest, caller: str) -> None:
        payload = stream.receive_payload(request, self._allocate)
        if caller in self._local.expelled:
            raise ConnectionRefusedError("the caller was expelled from the cluster")
        finished: SimpleQueue[asyncio.Task[_Reply]] = SimpleQueue()
        self._loop.call_soon_threadsafe(self._start, request, payload, finished)
        del payload  # The handler may release its buffer before the response is sent.
        handler = finished.get()
        reply = _error_reply(Draining()) if handler.cancelled() else handler.result()
        stream.send(*reply, self._allocate)

    # --- on the event loop again

    def _start(
        self, request: BulkRequest, payload: memoryview, finished: SimpleQueue[asyncio.Task[_Reply]]
    ) -> None:
        handler = self._loop.create_task(self._handle(request, payload))
        self._handlers.add(handler)
        handler.add_done_callback(self._handlers.discard)
        handler.add_done_callback(finished.put)

    async def _handle(self, request: BulkRequest, payload: memoryview) -> _Reply:
        if self._is_closing:
            return _error_reply(Draining())
        try:
            with tracing.remote_span(request.method, request.traceparent):
                body, parts = await self._router.handle_bulk(request.method, request.body, payload)
        except ObjstoreError as error:
            return _error_reply(error)
        except Exception as error:  # noqa: BLE001 - the caller must receive every error
            return _error_reply(InvariantError(f"{request.method}: {error!r}"))
        return BulkReply(body, sum(map(len, parts))), parts


def _error_reply(error: ObjstoreError) -> _Reply:
    return BulkReply(b"", 0, error.to_parts()), ()
