"""Cluster nodes in one event loop, each with a peer listener on a loopback address."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from functools import cache

from objstore.cluster.peers.bulk_service import BulkService
from objstore.cluster.peers.credentials import Credentials, credentials_of
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.listener import PeerListener
from objstore.cluster.peers.local_node import LocalNode
from objstore.cluster.peers.payload_budget import PayloadBudget
from objstore.cluster.peers.secret import new_secret
from objstore.model.instant import Instant
from objstore.rpc.router import Router
from tests.kit.fakes.router_client import RawBulkHandlers, RawHandlers, raw_router
from tests.kit.machines.etcd_nodes import NODE_PORTS
from tests.kit.machines.ports import reserved_ports

__all__ = ["SetClock", "listening", "node", "open_door", "silent_address"]


class SetClock:
    """A clock that stands where a test puts it."""

    def __init__(self, now_ms: int = 1_800_000_000_000) -> None:
        self.now_ms = now_ms

    def now(self) -> Instant:
        """Return the time that was set."""
        return Instant(self.now_ms)

    def monotonic_s(self) -> float:
        """Return the same as seconds."""
        return self.now_ms / 1000


@contextmanager
def silent_address(host: str = "127.0.0.1") -> Iterator[str]:
    """Keep an address for this test: it refuses every connection, until a server of the test listens there."""
    with reserved_ports(NODE_PORTS) as port, socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind((host, port))
        yield f"{host}:{port}"


@cache
def _credentials(number: int) -> Credentials:
    return credentials_of(new_secret(bytes([number]) * 32))


def node(
    name: str, *, secrets: tuple[int, ...] = (1,), now_ms: int = 0, **about: object
) -> LocalNode:
    """Return a node that has secrets by their number, and says of itself what a test wants."""
    handshake = Handshake(
        **{"node_id": name, "session": 1, "address": f"{name}:9002", "version": "1", **about}  # type: ignore[arg-type]
    )
    clock = SetClock(now_ms) if now_ms else SetClock()
    return LocalNode([_credentials(number) for number in secrets], handshake, clock)


def open_door(
    local: LocalNode,
    methods: RawHandlers | None = None,
    bulk_methods: RawBulkHandlers | None = None,
) -> AbstractAsyncContextManager[tuple[str, PeerListener]]:
    """Like `listening`, with handlers that take and return bytes."""
    return listening(local, raw_router(methods or {}, bulk_methods or {}))


@asynccontextmanager
async def listening(
    local: LocalNode,
    router: Router,
    budget: PayloadBudget | None = None,
    on_call: Callable[[Handshake], None] = lambda _handshake: None,
) -> AsyncIterator[tuple[str, PeerListener]]:
    """Serve a router on a free port. Yields the address and the listener."""
    bound = socket.create_server(("127.0.0.1", 0))
    service = BulkService(local, router, budget=budget)
    listener = PeerListener([bound], local, router, service.take, on_call)
    serving = asyncio.get_running_loop().create_task(listener.run())
    try:
        yield f"127.0.0.1:{bound.getsockname()[1]}", listener
    finally:
        serving.cancel()
        await asyncio.wait([serving])
        await service.close()
        bound.close()
