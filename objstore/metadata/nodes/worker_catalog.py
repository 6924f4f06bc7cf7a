"""The cluster catalog of a worker process. A worker leads no partition, so it uses RPCs even for leaders on its own node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.metadata.nodes.catalog import ClusterCatalog
from objstore.metadata.nodes.host import NodeHost
from objstore.metadata.nodes.local_partitions import LocalPartitions
from objstore.metadata.nodes.partition_map import PartitionMap
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.model.names import NodeId
from objstore.rpc.client import Buffer, Client, RemoteNode

__all__ = ["MainProcessNode", "WorkerCatalog"]

_NO_NODE: Final = NodeId("worker")
"""The node ID that a worker process uses, so that no partition counts as local. Real node IDs are hex digits."""


class MainProcessNode:
    """An adapter that lets a worker process call its main process in the same way as another cluster node.

    It uses the connection that the worker inherited.
    """

    address = ""
    is_connected = True

    def __init__(self, main: Client, node_id: NodeId) -> None:
        self.node_id = node_id
        self.call = main.call

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> tuple[bytes, memoryview]:
        """Send a bulk request as an ordinary RPC, because the connection to the main process has no message size limit."""
        response = await self.call(method, body + b"".join(payload), deadline_s=deadline_s)
        return b"", memoryview(response)


class WorkerCatalog:
    """The cluster catalog of a worker process. Create it on the event loop that uses it, and run `map.follow()` as a task."""

    def __init__(self, control: ControlStore, nodes: Sequence[RemoteNode]) -> None:
        self.map = PartitionMap(control, _NO_NODE, nodes)
        host = NodeHost(self.map, node_id=_NO_NODE)
        local = ReplicatedCatalog(host)
        self.catalog = ClusterCatalog(self.map, host, LocalPartitions(host, local))
        self.close = local.close
