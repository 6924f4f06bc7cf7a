"""The peer listener: authenticates nodes by the cluster secret and serves their connections.

Guarantees
    * No data is sent before both sides have verified each other.
    * Each remote node has one RPC connection to this listener. A new connection serves no request until the node's earlier
      connection and its requests have ended. So a request sent before the node restarted never runs after a request sent since.
    * Unauthenticated connections are limited in number and duration.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, cast

import structlog

from objstore.cluster.peers.credentials import Credentials
from objstore.cluster.peers.dial import (
    RPC_BYTES_MAX,
    read_handshake,
)
from objstore.cluster.peers.handshake import (
    PREAMBLE_BYTES,
    ConnectionKind,
    Handshake,
    encode_handshake,
    read_preamble,
)
from objstore.cluster.peers.local_node import LocalNode
from objstore.model.errors import CorruptRecord, Unavailable
from objstore.rpc.frame_stream import FrameStream
from objstore.rpc.framed_transport import FramedConnection, TransportLimits
from objstore.rpc.router import Router
from objstore.rpc.tcp import HANDSHAKE_S, TLS_SHUTDOWN_S
from objstore.runtime.tasks import supervise

__all__ = ["PeerListener", "TakeBulk"]

TakeBulk = Callable[[socket.socket, Credentials], Awaitable[None]]
"""A function that takes over an accepted bulk connection, performs its handshake and serves it."""

_UNAUTHENTICATED_MAX: Final = 64
_ACCEPT_RETRY_S: Final = 0.1
"""The delay before accepting again after an error, such as running out of file descriptors."""

_log = structlog.get_logger("objstore.peers")


class PeerListener:
    """Accepts connections from other nodes while `run` is running."""

    def __init__(
        self,
        listening: Sequence[socket.socket],
        local: LocalNode,
        router: Router,
        take_bulk: TakeBulk,
        on_call: Callable[[Handshake], None],
    ) -> None:
        """`on_call` receives the remote node's handshake whenever an incoming RPC connection is accepted."""
        self._listening = listening
        self._local = local
        self._router = router
        self._take_bulk = take_bulk
        self._unauthenticated = asyncio.Semaphore(_UNAUTHENTICATED_MAX)
        self._connections: dict[str, dict[asyncio.Task[None], Handshake]] = {}
        self._on_call = on_call

    def callers(self) -> list[Handshake]:
        """Return the handshakes of the nodes that have an RPC connection to this one."""
        return [
            handshake
            for node_id, connections in self._connections.items()
            if node_id
            for handshake in connections.values()
        ]

    async def run(self) -> None:
        """Accept connections until cancelled."""
        async with asyncio.TaskGroup() as group:
            await supervise(*(partial(self._accept, one, group) for one in self._listening))

    async def _accept(self, listening: socket.socket, group: asyncio.TaskGroup) -> None:
        loop = asyncio.get_running_loop()
        listening.setblocking(False)
        while True:
            await self._unauthenticated.acquire()
            try:
                connected, address = await loop.sock_accept(listening)
            except BaseException as error:
                self._unauthenticated.release()
                if not isinstance(error, OSError):
                    raise
                _log.warning("peer_not_accepted", cause=str(error))
                await asyncio.sleep(_ACCEPT_RETRY_S)
                continue
            group.create_task(self._serve(connected, str(address[0])))

    async def _serve(self, connected: socket.socket, caller: str) -> None:
        try:
            accepted = await self._authenticate(connected, caller)
        except (OSError, CorruptRecord) as error:
            _log.info("peer_not_let_in", caller=caller, cause=str(error) or repr(error))
            return
        except Exception:  # noqa: BLE001 - a bug here must not stop the listener
            _log.exception("peer_not_let_in", caller=caller)
            return
        finally:
            self._unauthenticated.release()
        if accepted is not None:
            stream, handshake = accepted
            try:
                await self._serve_rpc(stream, handshake)
            finally:
                await stream.end()

    async def _authenticate(
        self, connected: socket.socket, caller: str
    ) -> tuple[FrameStream, Handshake] | None:
        """Authenticate an incoming RPC connection, and return its stream and the remote node's handshake.

        A bulk (large payload) connection is passed to the `take_bulk` callback instead, and the result is None.
        """
        try:
            async with asyncio.timeout(HANDSHAKE_S):
                kind, credentials = await self._read_preamble(connected, caller)
            if kind is ConnectionKind.BULK:
                await self._take_bulk(connected, credentials)
                return None
            reader, writer = await _start_tls(connected, credentials)
        except BaseException:
            connected.close()
            raise
        stream = FrameStream(reader, writer, frame_bytes_max=RPC_BYTES_MAX)
        try:
            async with asyncio.timeout(HANDSHAKE_S):
                handshake = await read_handshake(reader)
        except BaseException:
            await stream.end()
            raise
        response = self._local.respond_to(handshake)
        writer.write(encode_handshake(response))
        if response.objection:
            await stream.end()
            raise ConnectionRefusedError(response.objection)
        return stream, handshake

    async def _read_preamble(
        self, connected: socket.socket, caller: str
    ) -> tuple[ConnectionKind, Credentials]:
        loop = asyncio.get_running_loop()
        data = b""
        while len(data) < PREAMBLE_BYTES:
            piece = await loop.sock_recv(connected, PREAMBLE_BYTES - len(data))
            if not piece:
                raise ConnectionResetError("the peer closed the connection before the handshake")
            data += piece
        kind, secret_id = read_preamble(data)
        for credentials in self._local.credentials:
            if credentials.secret_id == secret_id:
                return kind, credentials
        _log.info("peer_has_another_secret", caller=caller)
        return kind, self._local.credentials[
            0
        ]  # the TLS handshake then fails, which informs the caller

    async def _serve_rpc(self, stream: FrameStream, handshake: Handshake) -> None:
        """Serve a node's RPC requests until its connection ends or the node opens a newer connection."""
        connections = self._connections.setdefault(handshake.node_id, {})
        earlier = tuple(connections) if handshake.node_id else ()
        if any(connections[task].is_after(handshake) for task in earlier):
            return
        this_task = cast("asyncio.Task[None]", asyncio.current_task())
        connections[this_task] = handshake
        try:
            for task in earlier:
                task.cancel()
            if earlier:
                await asyncio.wait(earlier)
            self._on_call(handshake)
            limits = TransportLimits()
            handle = partial(self._handle, handshake.node_id, this_task)
            await FramedConnection(stream, handshake.name, handle, limits).run()
        finally:
            del connections[this_task]
            if not connections:
                self._connections.pop(handshake.node_id, None)

    def _handle(
        self, node_id: str, connection: asyncio.Task[None], method: str, body: bytes
    ) -> Awaitable[bytes]:
        """Dispatch an RPC request. If `cluster recover` has declared the calling node lost, close its connection instead."""
        if node_id in self._local.expelled:
            connection.cancel()
            raise Unavailable("the caller was expelled from the cluster")
        return self._router.handle(method, body)


async def _start_tls(
    connected: socket.socket, credentials: Credentials
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(limit=RPC_BYTES_MAX, loop=loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    transport, _ = await loop.connect_accepted_socket(
        lambda: protocol,
        connected,
        ssl=credentials.server_context,
        ssl_handshake_timeout=HANDSHAKE_S,
        ssl_shutdown_timeout=TLS_SHUTDOWN_S,
    )
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)
