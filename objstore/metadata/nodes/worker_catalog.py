"""The catalogue of a cluster as a worker of a node has it: it leads nothing, and asks whoever does, its own node, too."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

from objstore.cluster.control.store import ControlStore
from objstore.metadata.nodes.catalog import ClusterCatalog
from objstore.metadata.nodes.host import NodeHost
from objstore.metadata.nodes.local_partitions import LocalPartitions
from objstore.metadata.nodes.partition_map import PartitionMap
from objstore.metadata.nodes.remote_node import RemoteNode
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.model.names import NodeId

__all__ = ["MainProcessNode", "WorkerCatalog"]

_NO_NODE: Final = NodeId("worker")
"""No node is called so: names are hex digits."""


class _Owner(Protocol):
    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes: ...


class MainProcessNode:
    """The node of a worker, as `RemoteNode`: reached over the connection that the worker was born with."""

    is_connected = True

    def __init__(self, owner: _Owner, node_id: NodeId) -> None:
        self.node_id = node_id
        self.call = owner.call

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[bytes] = (), *, deadline_s: float
    ) -> tuple[bytes, memoryview]:
        """See `RemoteNode`: the same method answers, whatever the length."""
        answer = await self.call(method, body + b"".join(payload), deadline_s=deadline_s)
        return b"", memoryview(answer)


class WorkerCatalog:
    """Make it on the event loop that it is used from; `map` has to follow."""

    def __init__(self, control: ControlStore, nodes: Sequence[RemoteNode]) -> None:
        self.map = PartitionMap(control, _NO_NODE, nodes)
        host = NodeHost(self.map, own=_NO_NODE)
        local = ReplicatedCatalog(host)
        self.catalog = ClusterCatalog(self.map, host, LocalPartitions(host, local))
        self.close = local.close
