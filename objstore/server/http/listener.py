"""The HTTP listener: binds sockets, passes connections to the protocol, enforces timeouts and drains at shutdown.

Uvicorn supplies the protocol implementation. The lifecycle is implemented here, because draining, TLS reload and timeouts have to
follow the node rather than a framework. All connections are checked once a second, so a timeout costs a request only one
assignment.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Awaitable, Callable
from typing import Any, cast

from uvicorn.config import Config
from uvicorn.server import ServerState

from objstore.config.settings import ListenSettings
from objstore.config.sockets import BACKLOG
from objstore.server.http.protocol import ConnectionLimits, HttpProtocol
from objstore.server.http.rejections import refuse_http

__all__ = ["AsgiApp", "Listener"]

AsgiApp = Callable[[Any, Any, Any], Awaitable[None]]

_SWEEP_S = 1.0
_ACCEPT_AGAIN_S = 0.1


def _config_of(app: AsgiApp) -> Config:
    config = Config(
        app,
        http=HttpProtocol,
        interface="asgi3",
        ws="none",
        lifespan="off",
        log_config=None,
        access_log=False,
        proxy_headers=False,
        server_header=False,
        date_header=False,
    )
    config.load()
    return config


class Listener:
    """One ASGI application on a set of bound sockets."""

    def __init__(
        self,
        app: AsgiApp,
        settings: ListenSettings,
        *,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._config = _config_of(app)
        self._without_tls = _config_of(refuse_http)
        self._state = ServerState()
        self._limits = ConnectionLimits(settings)
        self._tls = tls
        self._servers: list[asyncio.Server] = []
        self._doors: list[asyncio.Task[None]] = []
        """Each takes the connections of one socket with TLS."""
        self._handshakes: dict[asyncio.Task[None], None] = {}
        """Oldest first."""

    @property
    def connections(self) -> int:
        """How many connections are open now."""
        return len(self._state.connections)

    @property
    def requests(self) -> int:
        """How many requests are in flight now."""
        return len(self._state.tasks)

    def hand_over(self, app: AsgiApp) -> None:
        """Let another application answer the connections that come from now on."""
        self._config.loaded_app = app

    async def start(self, sockets: list[socket.socket]) -> None:
        """Take connections from the sockets, which belong to the listener from now on."""
        loop = asyncio.get_running_loop()
        self._limits.tick()
        for bound in sockets:
            if self._tls is None:
                server = await loop.create_server(self._connection, sock=bound, backlog=BACKLOG)
                self._servers.append(server)
            else:
                self._doors.append(loop.create_task(self._accept(bound, self._tls)))

    async def _accept(self, bound: socket.socket, tls: ssl.SSLContext) -> None:
        """Take connections for TLS until cancelled.

        Asyncio's server counts nobody before the handshake is over: who connects and says nothing could use up all files.
        """
        loop = asyncio.get_running_loop()
        with bound:
            while True:
                try:
                    taken, _ = await loop.sock_accept(bound)
                except OSError:  # the client has gone, or there is no file left
                    await asyncio.sleep(_ACCEPT_AGAIN_S)
                    continue
                if len(self._handshakes) >= self._limits.connections_max:
                    oldest = next(iter(self._handshakes))
                    oldest.cancel()
                    self._end_handshake(oldest)
                handshake = loop.create_task(self._shake_hands(taken, tls))
                self._handshakes[handshake] = None
                handshake.add_done_callback(self._end_handshake)

    def _end_handshake(self, handshake: asyncio.Task[None]) -> None:
        self._handshakes.pop(handshake, None)

    async def _shake_hands(self, taken: socket.socket, tls: ssl.SSLContext) -> None:
        """Begin TLS within the time that a client has for a head; who cannot is dropped, who speaks HTTP is told."""
        loop = asyncio.get_running_loop()
        with contextlib.suppress(OSError):
            if (await self._first_byte(taken)).isalpha():
                await loop.connect_accepted_socket(self._refusal, taken)
                return
            await loop.connect_accepted_socket(
                self._connection, taken, ssl=tls, ssl_handshake_timeout=self._limits.head_s
            )

    async def _first_byte(self, taken: socket.socket) -> bytes:
        """Return what a client says first, and leave it there; a method of HTTP begins with a letter, TLS does not."""
        loop = asyncio.get_running_loop()
        has_come = asyncio.Event()
        loop.add_reader(taken, has_come.set)
        try:
            async with asyncio.timeout(self._limits.head_s):
                await has_come.wait()
            loop.remove_reader(taken)
            return taken.recv(1, socket.MSG_PEEK)
        except BaseException:
            loop.remove_reader(taken)
            taken.close()
            raise

    def _refusal(self) -> HttpProtocol:
        return HttpProtocol(self._without_tls, self._state, {}, limits=self._limits)

    def _connection(self) -> HttpProtocol:
        return HttpProtocol(self._config, self._state, {}, limits=self._limits)

    async def sweep(self) -> None:
        """Enforce the time limits of all connections until cancelled."""
        while True:
            await asyncio.sleep(_SWEEP_S)
            now_s = self._limits.tick()
            for connection in self._connections():
                connection.expire(now_s)

    async def drain(self, deadline_s: float) -> int:
        """Take no new connections, let requests in flight finish, cut what is left; return how many were cut."""
        for server in self._servers:
            server.close()
        for task in (*self._doors, *self._handshakes):
            task.cancel()
        for connection in self._connections():
            connection.shutdown()
        loop = asyncio.get_running_loop()
        end_s = loop.time() + deadline_s
        while self._state.tasks and (left_s := end_s - loop.time()) > 0:
            await asyncio.wait(self._state.tasks, timeout=left_s)
        cut = list(self._state.tasks)
        for task in cut:
            task.cancel()
        if cut:
            await asyncio.wait(cut, timeout=_SWEEP_S)
        for connection in self._connections():
            connection.transport.abort()
        return len(cut)

    def _connections(self) -> list[HttpProtocol]:
        """Return the open connections; a copy, because closing one takes it out of the set."""
        return list(cast("set[HttpProtocol]", self._state.connections))
