"""The availability of the catalog as seen from one node, which determines whether that node reports itself as ready.

Every 2 seconds, a node asks the leaders which partitions they serve with a reachable majority of the voters. If some are
unavailable, the node is not ready:

* at once, if it reaches no majority of the metadata nodes;
* after 10 seconds (the time allowed for a failover), if it can use no partition or another node can use more partitions.

If the same partitions are unavailable everywhere, the node stays ready and reports a warning, because a load balancer would
otherwise remove every node and turn a partial outage into a full one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from time import monotonic
from typing import Final

import msgspec

from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.model.names import NodeId, PartitionId
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime.tasks import until_tick

__all__ = ["AVAILABILITY", "Availability", "AvailabilityMonitor"]

POLL_S: Final = 2.0
RETRY_S: Final = 0.5
"""The interval between availability polls of the leader nodes while any partition is unavailable."""
FAILOVER_S: Final = 10.0
"""The time allowed for a leader failover: how long a partition must be unavailable before this node can become unready.

The delay does not apply if this node cannot reach a majority of the nodes that elect the coordinator. Client requests wait longer
than this for a leader.
"""

_REMEDY: Final = (
    "start the missing nodes and check that etcd works. If nodes or drives were lost, emptied or restored from VM snapshots, "
    "run `objstore-node cluster recover --dry-run`"
)
_STATUS: Final = "`objstore-node cluster status` shows the state of the nodes and of etcd"


class Availability(msgspec.Struct, frozen=True, array_like=True):
    """A node's response when a peer polls it for the catalog partitions that it can serve."""

    served: tuple[PartitionId, ...]
    """The partitions that the node leads and for which it can reach a majority of the voters."""
    unavailable_count: int
    """The number of partitions that the responding node found unavailable when it last polled their leaders."""


AVAILABILITY: Final = Method[None, Availability]("replicas.availability", 2.0)


class AvailabilityMonitor:
    """Polls the partition leaders and decides whether this node is ready. Use it from one event loop."""

    def __init__(
        self,
        partitions: PartitionMap,
        host: NodeHost,
        is_down: Callable[[NodeId], bool],
        clock: Callable[[], float] = monotonic,
    ) -> None:
        self._map = partitions
        self._host = host
        self._is_down = is_down
        self._clock = clock
        self._leaders: dict[PartitionId, NodeId] = {}
        self._leaders_version: object = None
        self._unavailable_since: dict[PartitionId, float] = {}
        self._overdue: Collection[PartitionId] = ()
        """The partitions that have been unavailable for longer than a failover takes."""
        self._is_better_elsewhere = False

    def register(self, router: Router) -> None:
        router.register_immediate(AVAILABILITY, self._local)

    async def run(self) -> None:
        while True:
            await self.poll()
            await asyncio.sleep(until_tick(RETRY_S if self._unavailable_since else POLL_S))

    async def poll(self) -> None:
        """Ask each leader node which partitions it serves, and update the set of unavailable partitions."""
        partitions = self._partitions()
        if (version := (self._map.names.epochs_sum, self._map.layout)) != self._leaders_version:
            self._leaders = {
                partition: self._map.leader_node(partition) for partition in partitions
            }
            self._leaders_version = version
        leaders = self._leaders
        peers = map(self._map.peer, sorted(set(leaders.values())))
        reachable = [peer for peer in peers if peer is not None and not self._is_down(peer.node_id)]
        results = await AVAILABILITY.broadcast(reachable, None)
        served = {peer.node_id: set(each.served) for peer, each in results.responses.items()}
        served[self._map.node_id] = set(self._host.served_with_quorum())
        for peer, error in results.errors.items():
            if is_unknown_method(error):  # An older node: assume that it serves what it leads.
                served[peer.node_id] = set(partitions)
        now = self._clock()
        self._unavailable_since = {
            partition: self._unavailable_since.get(partition, now)
            for partition, node in leaders.items()
            if partition not in served.get(node, ())
        }
        self._overdue = [
            p for p, since in self._unavailable_since.items() if now - since >= FAILOVER_S
        ]
        self._is_better_elsewhere = any(
            response.unavailable_count < len(self._overdue)
            for response in results.responses.values()
        )

    def problem(self) -> str:
        """Return the reason why this node is not ready for clients, or an empty string if it is ready."""
        electorate = self._map.electorate
        reached = sum(node == self._map.node_id or not self._is_down(node) for node in electorate)
        if self._unavailable_since and 2 * reached <= len(electorate):
            return (
                f"this node reaches only {reached} of the {len(electorate)} nodes that hold the catalog, "
                f"which is not a majority: start the other nodes or repair the network; {_STATUS}"
            )
        if self._overdue and len(self._overdue) == len(self._partitions()):
            return f"no catalog partition has a working leader: {_REMEDY}"
        if self._is_better_elsewhere:
            return (
                f"{self._share()} are unavailable from this node, and other nodes can use more of them: "
                f"check its connections to the other nodes and to etcd; {_STATUS}"
            )
        return ""

    def notice(self) -> str:
        """Return a warning about the catalog partitions that no node can use, or an empty string if there is none."""
        if not self._overdue or self.problem():
            return ""
        return f"{self._share()} are unavailable, so some requests fail on every node: {_REMEDY}"

    def _share(self) -> str:
        return f"{len(self._overdue)} of {len(self._partitions())} catalog partitions"

    def _partitions(self) -> Collection[PartitionId]:
        return () if self._map.layout is None else self._map.layout.wanted

    def _local(self, _request: None) -> Availability:
        return Availability(self._host.served_with_quorum(), len(self._unavailable_since))
