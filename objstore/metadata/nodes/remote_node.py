"""Another node, as the catalogue reaches it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Protocol, TypeAlias

from objstore.consensus import ReplicaId
from objstore.model.names import NodeId

__all__ = ["BulkMethods", "HomeOf", "RemoteNode", "RpcMethods"]


class RemoteNode(Protocol):
    """A `Peer` of `objstore.cluster.peers`."""

    @property
    def node_id(self) -> NodeId:
        """Its name; empty before it was heard."""
        ...

    @property
    def is_connected(self) -> bool:
        """Whether requests can be sent."""
        ...

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        """Ask for something small."""
        ...

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[bytes] = (), *, deadline_s: float
    ) -> tuple[bytes, memoryview]:
        """Ask for something of any length."""
        ...


HomeOf: TypeAlias = Callable[[ReplicaId], RemoteNode | None]
"""Returns the node of a replica; None for one that cannot be reached, and for the own ones."""
RpcMethods: TypeAlias = Mapping[str, Callable[[bytes], Awaitable[bytes]]]
BulkMethods: TypeAlias = Mapping[
    str, Callable[[bytes, memoryview], Awaitable[tuple[bytes, Sequence[bytes]]]]
]
