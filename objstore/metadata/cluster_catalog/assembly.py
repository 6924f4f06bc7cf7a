"""Assembly of the catalog components of one cluster node: partition map, replicas, transport and coordination."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from objstore.cluster.control.store import ControlStore
from objstore.consensus import ReplicaId
from objstore.metadata.cluster_catalog.availability import AvailabilityMonitor
from objstore.metadata.cluster_catalog.backup_export import PartitionExport
from objstore.metadata.cluster_catalog.bootstrap import bootstrap_replicas
from objstore.metadata.cluster_catalog.catalog import ClusterCatalog
from objstore.metadata.cluster_catalog.coordination import Coordination
from objstore.metadata.cluster_catalog.image_transfers import CopyService
from objstore.metadata.cluster_catalog.local_partitions import LocalPartitions
from objstore.metadata.cluster_catalog.local_reads import LocalReads
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.cluster_catalog.replication_status import ReplicationStatusBoard
from objstore.metadata.cluster_catalog.transport import NodeTransport
from objstore.metadata.coordinator.driver import CoordinatorJob
from objstore.metadata.coordinator.election import ElectionControl
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.replicas.transfer.image_receiver import ImageReceiver, LocalReceiver
from objstore.model.names import NodeId
from objstore.rpc.client import RemoteNode
from objstore.rpc.router import Router
from objstore.runtime.tasks import supervise

__all__ = ["CatalogNode"]


class CatalogNode:
    """The catalog components of a cluster node. Create it on the event loop that uses it."""

    def __init__(
        self,
        control: ElectionControl,
        node_id: NodeId,
        peers: Sequence[RemoteNode],
        is_down: Callable[[NodeId], bool],
    ) -> None:
        """Create the components, but open no catalog file.

        The caller opens a `ReplicaStore` for each drive with `self.transport`, and registers it with `self.host.add`.
        """
        self._node_id = node_id
        self.map = PartitionMap(control, node_id, peers)
        self.transport = NodeTransport(self.map.remote_node_of)
        self.host = NodeHost(self.map, node_id=node_id)
        self.local = ReplicatedCatalog(self.host)
        """The catalog of the partitions that this node leads."""
        self._local_partitions = LocalPartitions(self.host, self.local)
        board = self.host.board
        self._reads = LocalReads(self.map, node_id, board.words, board.file, self.local.thread)
        self.catalog = ClusterCatalog(self.map, self.host, self._local_partitions, self._reads)
        self.coordination = Coordination(control, self.map, self.host, peers, is_down)
        self.availability = AvailabilityMonitor(self.map, self.host, is_down)
        self.replication_status = ReplicationStatusBoard(self.map, self.host, peers)

    def register(self, router: Router) -> None:
        """Register the catalog's RPC handlers, which other nodes and this node's worker processes call."""
        self.transport.register(router)
        self.host.quorum_reads.register(router)
        self.host.board.register(router)
        self._local_partitions.register(router)
        self.catalog.leaderless.register(router)
        self.coordination.register(router)
        self.availability.register(router)
        self.replication_status.register(router)
        CopyService(self._local_target).register(router)
        PartitionExport(self.host, self._local_partitions.hold).register(router)

    async def close(self) -> None:
        """Cancel the RPCs in flight and stop the read thread. The caller must close the replica stores first."""
        await self.transport.close()
        await self.host.quorum_reads.close()
        await self._reads.close()
        await self.catalog.remote.close()
        self.local.close()

    async def run(self, duties: Sequence[CoordinatorJob] = ()) -> None:
        """Run the node's catalog tasks until cancelled. `duties` are the jobs that it runs while it is the coordinator."""
        coordinate = partial(self.coordination.run, duties)
        await supervise(self.map.follow, self.host.run, self.availability.run, coordinate)

    async def found(self, control: ControlStore) -> None:
        """Wait for the cluster's first metadata ring. If the cluster is still bootstrapping, create this node's replicas."""
        await self.map.has_ring.wait()
        if self.map.ring is not None:
            await bootstrap_replicas(control, self._node_id, self.map.ring, self.host.stores)
            self.host.find_members()

    def _local_target(self, replica: ReplicaId) -> ImageReceiver | None:
        store = self.transport.store(replica)
        return None if store is None else LocalReceiver(store)
