"""Bulk requests with small payloads, sent over the framed connection.

A bulk connection costs a thread on each side, and four handoffs for each request. The framed connection costs a few copies of the
payload instead, and the requests of one event loop iteration share a write. Each request still gets its own response.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from time import monotonic
from typing import Final

import msgspec

from objstore.model.errors import Unavailable
from objstore.model.limits import KIB, MIB
from objstore.rpc.client import Buffer, BulkClient, RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method

__all__ = ["FramedBulk", "register_framed_bulk"]

PAYLOAD_BYTES_MAX: Final = 256 * KIB
"""Above this, the copies and TLS records cost more than the threads of a bulk connection."""
IN_FLIGHT_BYTES_MAX: Final = 4 * MIB
"""Bounds the delay of the heartbeats and log entries that share the connection: 34 ms at 1 Gbit/s."""
_ASK_AGAIN_S: Final = 60.0
"""How long a node that lacks the method, as release 0.3.0 does, gets all requests over bulk connections."""


class _Message(msgspec.Struct, frozen=True, array_like=True):
    """A bulk request, or without `method` its response. Decoding does not copy the payload."""

    method: str
    body: bytes
    payload: memoryview


FRAMED_BULK: Final = Method[_Message, _Message]("bulk.framed", 0.0)
"""Its timeout is that of the enclosed request."""


class FramedBulk:
    """Chooses the transport of the bulk requests to one node."""

    def __init__(self, node: RemoteNode) -> None:
        self._node = node
        self._in_flight_bytes = 0
        self._ask_at_s = 0.0

    def client(self, size_bytes: int) -> BulkClient:
        """Return the client for one request, given the size of its payload or that of its response. Use it at once."""
        fits = size_bytes <= min(PAYLOAD_BYTES_MAX, IN_FLIGHT_BYTES_MAX - self._in_flight_bytes)
        if fits and self._node.is_connected and monotonic() >= self._ask_at_s:
            return _Client(partial(self._exchange, size_bytes))
        return self._node

    async def _exchange(
        self,
        size_bytes: int,
        method: str,
        body: bytes,
        payload: Sequence[Buffer] = (),
        *,
        deadline_s: float,
    ) -> tuple[bytes, memoryview]:
        self._in_flight_bytes += size_bytes
        try:
            request = FRAMED_BULK.request.encode(_Message(method, body, _joined(payload)))
            data = await self._node.call(FRAMED_BULK.name, request, deadline_s=deadline_s)
            response = FRAMED_BULK.decode_response(data)
        except Unavailable as error:
            if not is_unknown_method(error) or error.detail.get("method") != FRAMED_BULK.name:
                raise
            self._ask_at_s = monotonic() + _ASK_AGAIN_S
        else:
            return response.body, response.payload
        finally:
            self._in_flight_bytes -= size_bytes
        return await self._node.exchange(method, body, payload, deadline_s=deadline_s)


class _Client(msgspec.Struct):
    exchange: Callable[..., Awaitable[tuple[bytes, memoryview]]]


def register_framed_bulk(router: Router) -> None:
    """Serve the router's bulk methods on framed connections too."""

    async def handle(request: _Message) -> _Message:
        body, payload = await router.handle_bulk(request.method, request.body, request.payload)
        return _Message("", body, _joined(payload))

    router.register(FRAMED_BULK, handle)


def _joined(parts: Sequence[Buffer]) -> memoryview:
    return memoryview(parts[0] if len(parts) == 1 else b"".join(parts))
