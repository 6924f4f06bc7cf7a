"""An RPC client without a socket: it passes encoded requests straight to a router."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Concatenate, ParamSpec

from objstore.model.errors import Unavailable
from objstore.model.names import NodeId
from objstore.rpc.client import Buffer
from objstore.rpc.method import BulkMethod, Method
from objstore.rpc.router import Router

__all__ = ["RawBulkHandlers", "RawHandlers", "RouterClient", "raw_router", "router_with"]

P = ParamSpec("P")
RawHandlers = Mapping[str, Callable[[bytes], Awaitable[bytes]]]
RawBulkHandlers = Mapping[
    str, Callable[[bytes, memoryview], Awaitable[tuple[bytes, Sequence[Buffer]]]]
]


def router_with(
    register: Callable[Concatenate[Router, P], None], *args: P.args, **kwargs: P.kwargs
) -> Router:
    """Return a router with the methods of one feature."""
    router = Router()
    register(router, *args, **kwargs)
    return router


def raw_router(framed: RawHandlers, bulk: RawBulkHandlers) -> Router:
    """Return a router whose handlers take and return bytes, for tests of the transports."""
    router = Router()
    for name, handler in framed.items():
        router.register(Method[bytes, bytes](name, 600.0), handler)
    for name, bulk_handler in bulk.items():
        router.register_bulk(BulkMethod[bytes, bytes](name, 600.0), bulk_handler)
    return router


class RouterClient:
    """A `RemoteNode` that ignores deadlines."""

    def __init__(self, router: Router, address: str = "") -> None:
        self.router = router
        self.address = address
        self.node_id = NodeId(address)
        self.is_connected = True
        self.transports: list[str] = []
        """The transport of each request so far."""

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        self._send("framed")
        return await self.router.handle(method, body)

    def send(self, method: str, body: bytes) -> None:
        """The handler must be immediate."""
        self._send("framed")
        self.router.handle(method, body)

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> tuple[bytes, memoryview]:
        self._send("bulk")
        body, parts = await self.router.handle_bulk(method, body, memoryview(b"".join(payload)))
        return body, memoryview(b"".join(parts))

    def _send(self, transport: str) -> None:
        if not self.is_connected:
            raise Unavailable("not connected")
        self.transports.append(transport)
