"""The HTTP listener: accepts connections, passes them to the protocol, enforces timeouts and drains at shutdown.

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
from functools import partial
from typing import Any, cast

from uvicorn.config import Config
from uvicorn.server import ServerState

from objstore.config.settings import ListenSettings
from objstore.model.instant import Clock
from objstore.operating_system import machine
from objstore.runtime.tasks import until_tick
from objstore.scheduling.fair_queue import WAIT_S_MAX
from objstore.server.http.capacity import ConnectionLimits, ConnectionMemory
from objstore.server.http.head import HeadDate
from objstore.server.http.protocol import HttpProtocol
from objstore.server.http.rejections import refuse_http

__all__ = ["AsgiApp", "Listener"]

AsgiApp = Callable[[Any, Any, Any], Awaitable[None]]

_SWEEP_S = 1.0
_TRIM_EVERY_S = 60.0
"""Without a trim, the heap would keep the size of its largest burst."""
_DRAIN_POLL_S = 0.01
_TLS_SHUTDOWN_S = 86_400.0
"""The TLS layer's default of 30 s would cut a response that is read slowly. The protocol's stall limit applies instead."""
_SLOW_HANDSHAKE_S = 2.0
_ITERATIONS_PER_HANDSHAKE = 4
"""Requests get one slice of work in each iteration of the event loop, so many handshakes in one would starve them."""
_CROWDED_HANDSHAKES_MAX = 8
_ACCEPT_AGAIN_S = 0.1
_ACCEPT_BATCH = 32
"""Connections accepted in one iteration of the event loop."""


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


class _Connections(set[Any]):
    """The set of open connections, which the protocol maintains. It reports each change."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        super().__init__()
        self._on_change = on_change

    def add(self, connection: Any) -> None:
        super().add(connection)
        self._on_change()

    def discard(self, connection: Any) -> None:
        super().discard(connection)
        self._on_change()


class Listener:
    """Serves one ASGI application on the connections that it accepts or is given."""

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
        self._state.connections = _Connections(self._report_count)
        self._limits = ConnectionLimits(settings)
        self._tls = tls
        self._handshakes = asyncio.Semaphore(self._limits.handshakes_max)
        self._handshakes_count = 0
        self._delayed_handshake = asyncio.Lock()
        self._sockets: list[socket.socket] = []
        self._opening: dict[asyncio.Task[None], socket.socket] = {}
        """Connections that have no protocol yet, such as those in a TLS handshake; oldest first."""
        self.dispatch: Callable[[socket.socket], None] = partial(
            self.adopt, connections_max=settings.connections_max
        )
        """Takes each accepted connection. By default, this listener serves it."""
        self.on_count: Callable[[int], None] | None = None
        """Called with `connections` after each change. It is None except in a worker, which publishes its load."""

    @property
    def connections(self) -> int:
        """The number of connections, including those that are being opened."""
        return len(self._state.connections) + len(self._opening)

    @property
    def requests(self) -> int:
        return len(self._state.tasks)

    def hand_over(self, app: AsgiApp) -> None:
        """Let another application answer the connections that come from now on."""
        self._config.loaded_app = app

    async def start(self, sockets: list[socket.socket]) -> None:
        """Accept connections on the sockets, which belong to the listener from now on."""
        self._limits.tick()
        self._sockets = list(sockets)
        for bound in sockets:
            bound.setblocking(False)
            self._watch(bound)

    def use_clock(self, clock: Clock) -> None:
        """Take the `Date` header from the node's clock. Some SDKs adjust the time of their signatures to that header."""
        self._limits.date = HeadDate(clock)

    def adopt(self, connection: socket.socket, connections_max: int) -> None:
        """Serve an accepted connection, with this process's current connection limit."""
        self._limits.connections_max = connections_max
        # Without this bound, clients that never complete a handshake could use up all descriptors.
        if self._tls is not None and len(self._opening) >= connections_max:
            oldest = next((task for task in self._opening if not task.cancelling()), None)
            if oldest is not None:
                oldest.cancel()
        opening = asyncio.get_running_loop().create_task(self._open(connection))
        opening.add_done_callback(self._opened)
        self._opening[opening] = connection
        self._report_count()

    def shed(self, keep: int) -> None:
        """Make all but `keep` connections close after their next response."""
        for connection in sorted(self._connections(), key=lambda one: one.is_retiring)[keep:]:
            connection.is_retiring = True

    def _watch(self, bound: socket.socket) -> None:
        if bound in self._sockets:
            asyncio.get_running_loop().add_reader(bound, self._accept, bound)

    def _accept(self, bound: socket.socket) -> None:
        for _ in range(_ACCEPT_BATCH):
            try:
                connection, _ = bound.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError:  # Typically no descriptor is free. The socket stays readable, so pause.
                loop = asyncio.get_running_loop()
                loop.remove_reader(bound)
                loop.call_later(_ACCEPT_AGAIN_S, self._watch, bound)
                return
            self.dispatch(connection)

    def _opened(self, opening: asyncio.Task[None]) -> None:
        connection = self._opening.pop(opening)
        if opening.cancelled():
            connection.close()
        self._report_count()

    def _report_count(self) -> None:
        if self.on_count is not None:
            self.on_count(self.connections)

    async def _open(self, connection: socket.socket) -> None:
        """Attach the protocol. A TLS handshake has the time limit of a request head, and plain HTTP instead gets an error."""
        connect = asyncio.get_running_loop().connect_accepted_socket
        try:
            connection.setblocking(False)
            if self._tls is None:
                await connect(self._connection, connection)
            elif (await self._first_byte(connection)).isalpha():
                await connect(self._refusal, connection)
            else:
                await self._admit_tls(connection)
        except OSError:
            connection.close()

    async def _admit_tls(self, connection: socket.socket) -> None:
        """While memory is short, all but a few handshakes wait. Otherwise rejected clients that reconnect take all CPU time."""
        if self._handshakes_count >= _CROWDED_HANDSHAKES_MAX and self._limits.is_short_of_memory:
            until_s = self._limits.now_s + WAIT_S_MAX / 2
            while self._limits.now_s < until_s and self._limits.is_short_of_memory:  # noqa: ASYNC110 - wakes one at a time
                await asyncio.sleep(_SWEEP_S)
            async with self._delayed_handshake:
                for _ in range(_ITERATIONS_PER_HANDSHAKE):
                    await asyncio.sleep(0)
        self._handshakes_count += 1
        try:
            await self._open_tls(connection)
        finally:
            self._handshakes_count -= 1

    async def _open_tls(self, connection: socket.socket) -> None:
        """Run only as many handshakes at once as memory allows. A slow one is cut if others wait."""
        async with self._handshakes, asyncio.timeout(None) as limit:
            loop = asyncio.get_running_loop()

            timer: asyncio.TimerHandle

            def check() -> None:
                nonlocal timer
                if self._handshakes.locked():
                    limit.reschedule(0)
                else:
                    timer = loop.call_later(_SLOW_HANDSHAKE_S, check)

            timer = loop.call_later(_SLOW_HANDSHAKE_S, check)
            memory = ConnectionMemory(self._limits, is_tls=True)
            try:
                await loop.connect_accepted_socket(
                    self._connection,
                    connection,
                    ssl=self._tls,
                    ssl_handshake_timeout=self._limits.head_s,
                    ssl_shutdown_timeout=_TLS_SHUTDOWN_S,
                )
            finally:
                timer.cancel()
                memory.release()

    async def _first_byte(self, connection: socket.socket) -> bytes:
        """Peek at the client's first byte. An HTTP method begins with a letter, and a TLS record does not."""
        with contextlib.suppress(BlockingIOError):
            return connection.recv(1, socket.MSG_PEEK)
        loop = asyncio.get_running_loop()
        is_readable = asyncio.Event()
        loop.add_reader(connection, is_readable.set)
        try:
            async with asyncio.timeout(self._limits.head_s):
                await is_readable.wait()
        finally:
            loop.remove_reader(connection)
        return connection.recv(1, socket.MSG_PEEK)

    def _refusal(self) -> HttpProtocol:
        return HttpProtocol(self._without_tls, self._state, {}, limits=self._limits)

    def _connection(self) -> HttpProtocol:
        return HttpProtocol(self._config, self._state, {}, limits=self._limits)

    async def sweep(self) -> None:
        """Enforce the time limits of all connections until cancelled."""
        budget, was_loaded = self._limits.budget, False
        trimmed_s = self._limits.tick()
        while True:
            await asyncio.sleep(until_tick(_SWEEP_S))
            now_s = self._limits.tick()
            for connection in self._connections():
                connection.expire(now_s)
            # Blocks have mappings of their own, so they cannot reuse the heap that connections have freed.
            is_loaded = 3 * budget.used_bytes > budget.total_bytes
            if is_loaded or was_loaded or now_s - trimmed_s >= _TRIM_EVERY_S:
                machine.return_freed_memory()
                trimmed_s = now_s
            was_loaded = is_loaded

    async def drain(self, deadline_s: float) -> int:
        """Stop accepting, and wait until requests have finished and responses are sent. Return how many requests were cut."""
        loop = asyncio.get_running_loop()
        while self._sockets:
            with self._sockets.pop() as bound:
                loop.remove_reader(bound)
        for task in self._opening:
            task.cancel()
        for connection in self._connections():
            connection.shutdown()
        end_s = loop.time() + deadline_s
        while loop.time() < end_s:
            closing = [connection for connection in self._connections() if connection.is_ending]
            if not (closing or self._state.tasks):
                break
            for connection in closing:
                connection.skip_close_notify()
            await asyncio.sleep(_DRAIN_POLL_S)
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
