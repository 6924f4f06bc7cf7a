"""The replica host of a cluster node: it serves the partitions that the coordinator assigns, after a quorum read check."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from time import monotonic
from typing import Final

from objstore.consensus import ReplicaId
from objstore.metadata.coordinator.core import NodeReport
from objstore.metadata.nodes.partition_map import PartitionMap
from objstore.metadata.nodes.quorum_read import Claim, Promises, QuorumReadCheck
from objstore.metadata.replicas.events import (
    Align,
    HandOver,
    HandOverReady,
    Lead,
    Reconfigured,
    Rejoined,
    Told,
)
from objstore.metadata.replicas.host import ReplicaHost
from objstore.metadata.replicas.leader_assignments import LeaderAssignment
from objstore.metadata.replicas.store import ReplicaStore
from objstore.model.errors import NotLeader
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring

__all__ = ["NodeHost"]

TICK_S: Final = 0.1
ALIGN_EVERY: Final = 5
"""Ticks between two steps towards the wanted members."""


class NodeHost(ReplicaHost):
    """`ReplicaHost` of a node of a cluster."""

    def __init__(self, partitions: PartitionMap, *, node_id: NodeId) -> None:
        super().__init__(partitions.names, {})
        self._map = partitions
        self._node_id = node_id
        self._down: frozenset[NodeId] = frozenset()
        self.quorum_reads = QuorumReadCheck(partitions.home_of, self.promises_of)
        self.on_news: Callable[[], None] = lambda: None
        """Told when the coordinator should hear of something at once."""
        partitions.on_names = self._hear_names
        partitions.on_ring = self._hear_ring

    def promises_of(self, replica: ReplicaId) -> Promises | None:
        """Return what a store of this node has promised; None for those of others."""
        store = self._stores.get(replica)
        return None if store is None else store.promises

    # --- being named

    def add(self, store: ReplicaStore) -> None:
        """See `ReplicaHost`; it hears what it is named for."""
        super().add(store)
        for partition in self._members.wanted:
            name = self._map.names[partition]
            if name.leader == store.replica:
                store.post(Lead(partition, name.epoch))

    def find_members(self) -> None:
        """Learn who holds what from stores whose replicas were made since they came: the coordinator has to hear of it."""
        for store in self.stores:
            self._members.find(store.log_ends)

    def _hear_names(self, news: Mapping[PartitionId, LeaderAssignment]) -> None:
        """Stop serving first: from now on somebody else may."""
        self._stop_serving(partition for partition in news if partition in self._serving)
        for partition, name in news.items():
            for store in self.stores:
                if store.replica == name.leader:
                    store.post(Lead(partition, name.epoch))
                elif store.is_usable:
                    store.post(Told(partition, name.epoch, name.leader))

    def _hear_ring(self, ring: Ring) -> None:
        self.want(
            {
                partition: tuple(map(ReplicaId, ring.homes(partition)))
                for partition in map(PartitionId, range(ring.partitions_count))
            }
        )

    async def prove(self, partitions: Sequence[PartitionId]) -> None:
        """Make sure that the leaders of these partitions are here, at a moment after the call; raise `NotLeader`."""
        if len(partitions) == 1:
            await self._prove(partitions[0])
            return
        await asyncio.gather(*map(self._prove, partitions))

    async def _prove(self, partition: PartitionId) -> None:
        store, name = self._serving.get(partition), self._map.names[partition]
        if store is None or store.replica != name.leader:
            raise NotLeader("this node is not the partition's leader", partition=partition)
        claim = Claim(partition, name.epoch, name.leader)
        voters = self._voters[partition].voters
        if not await self.quorum_reads.prove(claim, voters, lambda: partition in self._serving):
            raise NotLeader("a quorum of replicas did not confirm this leader", partition=partition)

    # --- other nodes

    def rejoined(self, replicas: Collection[ReplicaId]) -> None:
        """Let the leaders here find out what these replicas have: their node began anew, or could not be reached."""
        for replica in replicas:
            self._absence.come_back(replica, monotonic())
            for partition, store in self._serving.items():
                if replica in self._voters[partition].members:
                    store.post(Rejoined(partition, replica))

    def note_down(self, down: frozenset[NodeId]) -> None:
        """Record the nodes that are down, and retain log entries for their replicas."""
        for node in down - self._down:
            for replica in self._map.replicas_on(node):
                self._absence.leave(replica, monotonic())
        self._down = down

    @property
    def down(self) -> tuple[NodeId, ...]:
        """The nodes that this node considers down."""
        return tuple(sorted(self._down))

    def served_with_quorum(self) -> tuple[PartitionId, ...]:
        """Return the partitions that are served here and have a majority of their voters in reach."""
        return tuple(
            partition
            for partition in self._serving
            if 2 * len(self._offline(voters := self._voters[partition].voters)) < len(voters)
        )

    def _offline(self, replicas: Collection[ReplicaId]) -> tuple[ReplicaId, ...]:
        if not self._down:
            return ()
        return tuple(each for each in replicas if self._map.node_id_of(each) in self._down)

    @property
    def usable(self) -> tuple[ReplicaId, ...]:
        """The stores of this node that are in service."""
        return tuple(sorted(self._usable()))

    def report(self) -> NodeReport:
        """Return the next report to the coordinator."""
        names, ring, unaligned = self._map.names, self._map.ring, self.unaligned()
        local, known, wanted = self._stores.keys(), self._voters, self._members.wanted
        return NodeReport(
            self._node_id,
            tuple(sorted(self._may_lead())),
            {partition: names[partition].epoch for partition in self._serving},
            {p: epoch for p, epoch in self._spent.items() if epoch >= names[p].epoch},
            self.down,
            {p: known[p] for p in unaligned if p in known},
            self._take_handed_over(),
            ring_version=0 if ring is None else ring.version,
            blank=tuple(p for p in unaligned if p not in known and not local.isdisjoint(wanted[p])),
            epochs_sum=names.epochs_sum,
        )

    def _take_handed_over(self) -> dict[PartitionId, ReplicaId]:
        handed_over, self._handed_over = self._handed_over, {}
        return handed_over

    def hand_over(self, moves: Mapping[PartitionId, ReplicaId]) -> None:
        """Let leaders here prepare others to lead, without haste."""
        for partition, target in moves.items():
            store = self._serving.get(partition)
            if store is not None:
                store.post(HandOver(partition, target))

    def _on_hand_over_ready(self, store: ReplicaStore, report: HandOverReady) -> None:
        super()._on_hand_over_ready(store, report)
        self.on_news()

    def _on_reconfigured(self, _store: ReplicaStore, report: Reconfigured) -> None:
        """Track the membership in followers' logs, from which the coordinator chooses the next leader."""
        if report.partition not in self._serving:
            self._members.hear(report.partition, report.membership)

    # --- while running

    async def run(self) -> None:
        """Look after the stores until cancelled."""
        ticks = 0
        while True:
            self._wake.clear()
            self._retain_entries()
            self._suspect_stalled()
            self._refuse_where_full()
            ticks += 1
            if ticks % ALIGN_EVERY == 0:
                self.align()
            await self._scheduling_lag.wait(self._wake, TICK_S)

    def align(self) -> None:
        """Take steps towards the wanted members where the leader is here; one that is not wanted gives way to another."""
        for partition in self.unaligned():
            store = self._serving.get(partition)
            if store is not None:
                wanted = self._members.wanted[partition]
                offline = self._offline({*wanted, *self._voters[partition].members})
                store.post(Align(partition, wanted, offline=offline))

    def _stop_serving(self, partitions: object) -> None:
        super()._stop_serving(partitions)  # type: ignore[arg-type]  # passed on
        self.on_news()
