"""RPC client interfaces: the byte-level connections over which a `Method` is called."""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from typing import Protocol, TypeAlias

from objstore.model.names import NodeId

__all__ = ["Buffer", "BulkClient", "Client", "RemoteNode"]

Buffer: TypeAlias = bytes | bytearray | memoryview


class Client(Protocol):
    """A framed connection, for small messages."""

    def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> Awaitable[bytes]:
        """Return the response body. Raises the handler's error, or `Unavailable` if the outcome is unknown."""
        ...


class BulkClient(Protocol):
    """The bulk transport: a small body followed by a raw payload of any length."""

    def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> Awaitable[tuple[bytes, memoryview]]:
        """Return the body and payload of the response. Raises like `Client.call`."""
        ...


class RemoteNode(Client, BulkClient, Protocol):
    """A cluster node, reachable over both transports."""

    @property
    def address(self) -> str: ...

    @property
    def node_id(self) -> NodeId:
        """Empty before the first handshake."""
        ...

    @property
    def is_connected(self) -> bool: ...

    def send(self, method: str, body: bytes) -> None:
        """Send a request over the framed connection without waiting for a response. It may be lost."""
        ...
