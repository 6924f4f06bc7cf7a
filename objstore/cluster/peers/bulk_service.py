"""The bulk transport server: one thread per connection, which passes each request to the event loop."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from threading import Thread, current_thread
from typing import cast

import structlog

from objstore import tracing
from objstore.cluster.peers.bulk_stream import (
    IDLE_S,
    Allocator,
    BulkReply,
    BulkRequest,
    BulkStream,
    fresh_buffer,
)
from objstore.cluster.peers.credentials import Credentials
from objstore.cluster.peers.local_node import LocalNode
from objstore.model.errors import (
    CorruptRecord,
    Draining,
    InvariantError,
    ObjstoreError,
)
from objstore.rpc.client import Buffer
from objstore.rpc.router import Router
from objstore.rpc.tcp import HANDSHAKE_S

__all__ = ["BulkService"]


_log = structlog.get_logger("objstore.peers")


class BulkService:
    """Serves the bulk connections that other nodes open, until `close`."""

    def __init__(
        self,
        local: LocalNode,
        router: Router,
        take: Allocator = fresh_buffer,
    ) -> None:
        self._local = local
        self._router = router
        self._allocate = take
        self._loop = asyncio.get_running_loop()
        self._threads: set[Thread] = set()
        self._streams: set[BulkStream] = set()
        self._handlers: set[asyncio.Task[None]] = set()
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
            stream.set_timeout(IDLE_S)
            while not self._is_closing:
                self._serve(stream, caller)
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

    def _handshake(self, stream: BulkStream) -> str:
        """Exchange handshakes and return the caller's node ID."""
        stream.set_timeout(HANDSHAKE_S)
        stream.verify()
        remote = stream.read_handshake()
        response = self._local.respond_to(remote)
        stream.send_handshake(response)
        if response.objection:
            raise ConnectionRefusedError(response.objection)
        return remote.node_id

    def _serve(self, stream: BulkStream, caller: str) -> None:
        request, payload = stream.receive(BulkRequest, self._allocate)
        if caller in self._local.expelled:
            raise ConnectionRefusedError("the caller was expelled from the cluster")
        try:
            handling = self._handle(request, payload)
            body, parts = asyncio.run_coroutine_threadsafe(handling, self._loop).result()
        except ObjstoreError as error:
            stream.send(BulkReply(b"", 0, error.to_parts()))
        except Exception as error:  # noqa: BLE001 - the caller must receive every error
            bug = InvariantError(f"{request.method}: {error!r}")
            stream.send(BulkReply(b"", 0, bug.to_parts()))
        else:
            stream.send(BulkReply(body, sum(map(len, parts))), parts)

    # --- on the event loop again

    async def _handle(
        self, request: BulkRequest, payload: memoryview
    ) -> tuple[bytes, Sequence[Buffer]]:
        if self._is_closing:
            raise Draining
        task = cast("asyncio.Task[None]", asyncio.current_task())
        self._handlers.add(task)
        try:
            with tracing.remote_span(request.method, request.traceparent):
                return await self._router.handle_bulk(request.method, request.body, payload)
        finally:
            self._handlers.discard(task)
