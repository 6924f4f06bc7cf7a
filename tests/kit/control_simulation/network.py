"""The network model, and the RPC transport on it. Handshakes, heartbeats and all message encodings are the shipped ones."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from contextvars import Context
from functools import partial
from typing import Any, Final, NamedTuple

from objstore.cluster.peers.dial import CONNECT_S, Dialed
from objstore.cluster.peers.handshake import ClockReading, Handshake
from objstore.cluster.peers.local_node import HandshakeRejected, LocalNode
from objstore.model.errors import InvariantError, ObjstoreError, Unavailable
from objstore.rpc.router import Immediate, Router
from tests.kit.control_simulation.loop import PROCESS, SimulatedLoop, SimulatedProcess

__all__ = ["ETCD", "RPC", "BulkPool", "Listener", "Network", "Route"]

RPC: Final = "rpc"
ETCD: Final = "etcd"


class Route(NamedTuple):
    """The connections that one host opens to a port of another. The opposite route is cut separately, as by a firewall."""

    source: str
    target: str
    port: str


class Network:
    """Delivers messages in order. Those on a cut route arrive when it is healed, because TCP repeats them."""

    def __init__(self, loop: SimulatedLoop, chance: random.Random) -> None:
        self.loop = loop
        self.listeners: dict[str, Listener] = {}
        self.cut: dict[Route, list[Any]] = {}
        self._delay_s = chance.choice([0.0002, 0.002, 0.02])
        self._wire = Context()

    def send(
        self, route: Route, to: SimulatedProcess | None, callback: Callable[..., object], *args: Any
    ) -> None:
        if route in self.cut:
            self.cut[route].append((to, callback, *args))
        else:
            context = to.context if to else self._wire
            self.loop.schedule(self.loop.now_s + self._delay_s, callback, args, context)

    def heal(self) -> None:
        cut, self.cut = self.cut, {}
        for route, messages in cut.items():
            for message in messages:
                self.send(route, *message)

    def cross(self, route: Route, to: SimulatedProcess | None = None) -> asyncio.Future[bytes]:
        """Wait until a message has arrived."""
        arrived = self.loop.create_future()
        self.send(route, to, _finish, arrived, b"")
        return arrived

    @asynccontextmanager
    async def dial(self, address: str, local: LocalNode) -> AsyncIterator[Dialed]:
        route = Route(PROCESS.get().host, address.partition(":")[0], RPC)
        async with asyncio.timeout(CONNECT_S):
            listener = self.listeners.get(address)
            await self.cross(route, listener.process if listener else None)
        if listener is None or not listener.process.is_alive:
            raise ConnectionRefusedError
        own, now = local.handshake(), local.clock.now()
        remote = listener.local.respond_to(own)
        reading = ClockReading(now, now, remote.clock)
        local.validate_response(remote, reading)
        connection: Any = _Connection(self, route, listener, own)
        try:
            yield Dialed(connection, remote, reading)
        finally:
            connection.close()


class Listener:
    """Stands in for `PeerListener`."""

    def __init__(
        self,
        network: Network,
        _sockets: object,
        local: LocalNode,
        router: Router,
        _take: object,
        on_call: Callable[[Handshake], None],
    ) -> None:
        self.process, self.local, self.router = PROCESS.get(), local, router
        self.connections: dict[_Connection, Handshake] = {}
        self.on_call = on_call
        network.listeners[local.about.address] = self
        self.process.on_kill.append(lambda: network.listeners.pop(local.about.address))

    def callers(self) -> list[Handshake]:
        return [each for each in self.connections.values() if each.node_id]

    async def run(self) -> None:
        await asyncio.Event().wait()


class BulkPool:
    """Stands in for the pool of bulk connections to one peer."""

    def __init__(
        self, network: Network, address: str, local: LocalNode, *_: object, **__: object
    ) -> None:
        self._dial = partial(network.dial, address, local)

    async def exchange(
        self, method: str, _body: bytes, payload: Sequence[bytes], *, deadline_s: float
    ) -> tuple[bytes, bytes]:
        try:
            async with self._dial() as dialed:
                return b"", await dialed.connection.call(
                    method, b"".join(payload), deadline_s=deadline_s
                )
        except (OSError, HandshakeRejected) as error:
            raise Unavailable("no bulk connection") from error

    async def close(self) -> None:
        """No connection is kept."""


class _Connection:
    """Both ends of an RPC connection. When it ends, its calls fail and their handlers are cancelled."""

    def __init__(
        self, network: Network, route: Route, listener: Listener, caller: Handshake
    ) -> None:
        self.closed = asyncio.Event()
        self._network, self._route, self._listener = network, route, listener
        self._client, self._server = PROCESS.get(), listener.process
        self._calls: dict[asyncio.Future[bytes], None] = {}
        self._handlers: dict[asyncio.Task[bytes], None] = {}
        listener.connections[self] = caller
        network.send(route, self._server, listener.on_call, caller)
        self._client.on_kill.append(self.close)
        self._server.on_kill.append(lambda: network.send(route, self._client, self.close))

    def close(self) -> None:
        if not self.closed.is_set():
            self.closed.set()
            for call in self._calls:
                _finish(call, Unavailable("the connection has ended"))
            self._network.send(self._route, self._server, self._end_handlers)

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        if self.closed.is_set():
            raise Unavailable("the connection has ended")
        loop = self._network.loop
        call: asyncio.Future[bytes] = loop.create_future()
        self._calls[call] = None
        timer = loop.call_later(
            deadline_s, lambda: _finish(call, Unavailable(f"{method} timed out"))
        )
        self._network.send(self._route, self._server, self._handle, method, body, call)
        try:
            return await call
        finally:
            timer.cancel()
            del self._calls[call]

    def _handle(self, method: str, body: bytes, call: asyncio.Future[bytes]) -> None:
        def respond(outcome: object) -> None:
            if isinstance(outcome, Exception) and not isinstance(outcome, ObjstoreError):
                outcome = InvariantError(f"{method}: {outcome!r}")
            self._network.send(self._route, self._client, _finish, call, outcome)

        def on_done(task: asyncio.Task[bytes]) -> None:
            del self._handlers[task]
            if not task.cancelled():
                respond(task.exception() or task.result())

        pending: Any = self._listener.router.handle(method, body)
        if isinstance(pending, Immediate):
            respond(pending.body)
        else:
            task = self._network.loop.create_task(pending)
            self._handlers[task] = None
            task.add_done_callback(on_done)

    def _end_handlers(self) -> None:
        del self._listener.connections[self]
        for task in self._handlers:
            task.cancel()


def _finish(call: asyncio.Future[bytes], outcome: Any) -> None:
    if not call.done():
        (call.set_exception if isinstance(outcome, Exception) else call.set_result)(outcome)
