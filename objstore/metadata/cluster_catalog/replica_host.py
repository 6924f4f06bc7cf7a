"""`ReplicaHost` for a cluster node: serves the partitions that the coordinator assigns to it, and runs quorum read checks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from time import monotonic
from typing import Final

from objstore.consensus import Epoch, ReplicaId
from objstore.consensus.quorum import has_majority
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.quorum_read import Claim, Promises, QuorumReadCheck
from objstore.metadata.cluster_catalog.settled_board import SettledBoard
from objstore.metadata.coordinator.core import NodeReport
from objstore.metadata.replicas.events import (
    Lead,
    LeaderChanged,
    Reconcile,
    Reconfigured,
    Rejoined,
    TransferLeadership,
    TransferReady,
)
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignment
from objstore.metadata.replicas.leaders_and_voters.partition_plan import to_demote
from objstore.metadata.replicas.store import ReplicaStore
from objstore.model.errors import NotLeader
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring
from objstore.runtime import timeouts
from objstore.runtime.hooks import unset_hook
from objstore.runtime.tasks import until_tick

__all__ = ["NodeHost"]

TICK_S: Final = 0.1
IDLE_TICK_S: Final = 0.5
"""The interval between checks for stalled or full drives while all local catalog files are idle and have space.

It does not delay detection, because a drive must be stalled or full for longer than this before it counts as such.
"""
RECONCILE_S: Final = 0.4
"""The minimum interval between two rounds of membership changes. These move replicas to where the ring assigns them."""
RESIGN_S: Final = 5.0
"""How long reads of a damaged row are retried, counted from the leader's request that the coordinator replace it as leader."""
RESIGN_AGAIN_S: Final = 600.0
RESIGNATIONS_MAX: Final = 3
"""How often in `RESIGN_AGAIN_S` a leader replica asks to be replaced because of a damaged row.

Leadership can return from a replica in which another row is damaged. Without a limit, a row that is damaged in all replicas
would cause endless leader changes.
"""


class NodeHost(ReplicaHost):
    """Manages the catalog replicas on a cluster node, and serves the partitions that the coordinator assigns to it.

    It takes leader assignments and the metadata ring from the `PartitionMap`.
    """

    def __init__(self, partitions: PartitionMap, *, node_id: NodeId) -> None:
        super().__init__(partitions.names, {})
        self._map = partitions
        self._node_id = node_id
        self.clock: Callable[[], float] = monotonic
        self._down: dict[NodeId, float] = {}
        """The nodes that are down, and since when."""
        self.remote_in_service: Callable[[], Collection[ReplicaId]] = self._on_running_nodes
        """Returns the working replicas of other nodes. The default serves until their drives are known."""
        self._resigned: dict[tuple[ReplicaId, PartitionId], dict[Epoch, float]] = {}
        """For each local replica and partition, the epoch and time of its last request to give up leadership due to damage."""
        self.quorum_reads = QuorumReadCheck(partitions.remote_node_of, self.promises_of)
        self.board = SettledBoard()
        self.stopped: dict[ReplicaId, ReplicaStore] = {}
        """The stores that went out of service, while a partition still has them as voters."""
        self.on_change_to_report: Callable[[], None] = unset_hook("NodeHost.on_change_to_report")
        """Called when the state of a local leader changes, so that the coordinator gets a status report immediately.

        `Coordination` attaches it.
        """
        partitions.on_assignments = self._on_assignments
        partitions.on_ring = self._on_ring

    def promises_of(self, replica: ReplicaId) -> Promises | None:
        """Return a local replica's latest vote, as (epoch, leader), in each partition. Return None for a remote replica."""
        store = self._stores.get(replica)
        return None if store is None else store.promises

    # --- leader assignments

    def add(self, store: ReplicaStore) -> None:
        """Register a `ReplicaStore`, and make it lead the partitions that are already assigned to it."""
        self.stopped.pop(store.replica, None)
        super().add(store)
        for partition in self._members.wanted:
            assignment = self._map.names[partition]
            if assignment.leader == store.replica:
                store.post(Lead(partition, assignment.epoch))

    def remove(self, replica: ReplicaId) -> ReplicaStore | None:
        store = super().remove(replica)
        voters = {voter for members in self._voters.values() for voter in members.voters}
        self.stopped = {each: left for each, left in self.stopped.items() if each in voters}
        if store is not None:
            self.stopped[replica] = store
        self._show_healthy()
        return store

    def _show_healthy(self) -> None:
        """Publish which replica stores (catalog files) are allowed to serve local reads.

        A store is excluded if it has failed, hangs, is slow, or awaits replacement. A full drive does not exclude it.
        """
        self.board.show(
            [
                store
                for store in self.stores
                if store.failure is None
                and store not in self._hanging
                and store.replica not in self._avoided
                and not self._is_condemned(store.replica)
            ]
        )

    def find_members(self) -> None:
        """Load each partition's members from the local replica logs again. Needed after bootstrap has created new replicas."""
        for store in self.stores:
            self._members.find(store.log_ends)

    def _on_assignments(self, assignments: Mapping[PartitionId, LeaderAssignment]) -> None:
        """Stop serving the partitions that have a new leader assignment, and then tell the local replicas about it.

        Serving stops first because the new leaders may already be starting.
        """
        self._stop_serving(partition for partition in assignments if partition in self._serving)
        for partition, assignment in assignments.items():
            for store in self.stores:
                if store.replica == assignment.leader:
                    store.post(Lead(partition, assignment.epoch))
                elif store.is_usable:
                    store.post(LeaderChanged(partition, assignment.epoch, assignment.leader))

    def _on_ring(self, ring: Ring) -> None:
        self.want(
            {
                partition: tuple(map(ReplicaId, ring.homes(partition)))
                for partition in map(PartitionId, range(ring.partitions_count))
            }
        )
        self.on_change_to_report()

    async def check_leadership(self, partitions: Sequence[PartitionId]) -> None:
        """Before a read, confirm with a majority of each partition's voters that this node still leads it.

        Raises `NotLeader` if that fails for any of the partitions.
        """
        if len(partitions) == 1:
            await self._check_partition(partitions[0])
            return
        await asyncio.gather(*map(self._check_partition, partitions))

    async def _check_partition(self, partition: PartitionId) -> None:
        store, assignment = self._serving.get(partition), self._map.names[partition]
        if store is None or store.replica != assignment.leader:
            raise NotLeader("this node is not the partition's leader", partition=partition)
        claim = Claim(partition, assignment.epoch, assignment.leader)
        voters = self._voters[partition].voters
        if not await self.quorum_reads.check_leadership(
            claim, voters, lambda: partition in self._serving
        ):
            raise NotLeader("a quorum of replicas did not confirm this leader", partition=partition)

    def _mark_unreadable(
        self, store: ReplicaStore, partition: PartitionId, error: Exception
    ) -> bool:
        """Record that a read found the local leader's replica damaged, and return whether the read should be retried.

        If no other local replica can take over but a voter on another node is up, ask the coordinator for a new leader, at most
        `RESIGNATIONS_MAX` times. The change can take long if etcd is down, so the damaged replica keeps serving its intact rows
        until then.
        """
        if super()._mark_unreadable(store, partition, error):
            return True
        others = set(self._voters[partition].voters) - {store.replica}
        if len(self._offline(others)) == len(others):
            return False
        key, epoch, now = (store.replica, partition), self._map.names[partition].epoch, monotonic()
        earlier = self._resigned.get(key, {}).items()
        resigned = self._resigned[key] = {
            old: at for old, at in earlier if now < at + RESIGN_AGAIN_S
        }
        if epoch not in resigned and len(resigned) < RESIGNATIONS_MAX:
            resigned[epoch] = now
            self._mark_epoch_used(partition, epoch)
            self.on_change_to_report()
        return epoch in resigned and now < resigned[epoch] + RESIGN_S

    # --- other nodes

    def rejoined(self, replicas: Collection[ReplicaId]) -> None:
        """Handle replicas that are back after a restart or a lost connection: make local leaders probe where their logs end."""
        for replica in replicas:
            self._retention.record_return(replica, monotonic())
            for partition, store in self._serving.items():
                if replica in self._voters[partition].members:
                    store.post(Rejoined(partition, replica))

    def note_down(self, down: frozenset[NodeId]) -> None:
        """Record the nodes that are down, and start retaining the log entries that their replicas will need to catch up."""
        for node in down.difference(self._down):
            for replica in self._map.replicas_on(node):
                self._retention.leave(replica, monotonic())
                self._wake.set()
        self._down = {node: self._down.get(node, self.clock()) for node in down}

    @property
    def down(self) -> tuple[NodeId, ...]:
        """The nodes that this node considers down."""
        return tuple(sorted(self._down))

    def served_with_quorum(self) -> tuple[PartitionId, ...]:
        """Return the partitions that this node serves, and in which a majority of the voters is in service.

        A leader keeps its role when the drives of its followers fail, but it can commit nothing.
        """
        online = self._all_in_service()
        return tuple(p for p in self._serving if has_majority(self._voters[p].voters, online))

    def _all_in_service(self) -> set[ReplicaId]:
        return {*self._stores, *self.remote_in_service()}

    def _on_running_nodes(self) -> Collection[ReplicaId]:
        voters = {voter for p in self._serving for voter in self._voters[p].voters}
        return voters.difference(self._offline(voters))

    def _offline(self, replicas: Collection[ReplicaId]) -> tuple[ReplicaId, ...]:
        if not self._down:
            return ()
        return tuple(each for each in replicas if self._map.node_id_of(each) in self._down)

    @property
    def usable(self) -> tuple[ReplicaId, ...]:
        """The replica stores of this node that are in service."""
        return tuple(sorted(self._usable()))

    def report(self) -> NodeReport:
        """Build this node's next status report for the coordinator."""
        names, ring, unaligned = self._map.names, self._map.ring, self.unaligned()
        local, known, wanted = self._stores.keys(), self._voters, self._members.wanted
        used = {p: epoch for p, epoch in self._used_epochs.items() if epoch >= names[p].epoch}
        return NodeReport(
            self._node_id,
            tuple(sorted(self._may_lead())),
            {
                partition: names[partition].epoch
                for partition in self._serving
                if partition not in used
            },
            used,
            self.down,
            {p: known[p] for p in unaligned if p in known},
            self._take_handed_over(),
            ring_version=0 if ring is None else ring.version,
            blank=tuple(p for p in unaligned if p not in known and not local.isdisjoint(wanted[p])),
            epochs_sum=names.epochs_sum,
        )

    def _take_handed_over(self) -> dict[PartitionId, ReplicaId]:
        handed_over, self._ready_transfers = self._ready_transfers, {}
        return handed_over

    def hand_over(self, moves: Mapping[PartitionId, ReplicaId]) -> None:
        """Make local leaders prepare leadership transfers. `moves` maps each partition to its next leader."""
        for partition, target in moves.items():
            store = self._serving.get(partition)
            if store is not None:
                store.post(TransferLeadership(partition, target))

    def _on_transfer_ready(self, store: ReplicaStore, report: TransferReady) -> None:
        super()._on_transfer_ready(store, report)
        self.on_change_to_report()

    def _on_reconfigured(self, _store: ReplicaStore, report: Reconfigured) -> None:
        """Record a membership change that a local follower reports, because the coordinator needs it to choose a leader."""
        if report.partition not in self._serving:
            self._members.hear(report.partition, report.membership)

    # --- while running

    async def run(self) -> None:
        """Watch the local replica stores for stalled or full drives, and reconcile partition membership, until cancelled."""
        reconcile_at = 0.0
        while True:
            self._wake.clear()
            self._retain_entries()
            self._suspect_stalled()
            self._reject_if_full()
            self._show_healthy()
            if monotonic() >= reconcile_at:
                reconcile_at = monotonic() + RECONCILE_S
                self.align()
            is_active = self._stuck or any(s.busy_since or s.full_since for s in self.stores)
            tick_s = TICK_S if is_active else IDLE_TICK_S
            await self._scheduling_lag.wait(self._wake, until_tick(tick_s))

    def align(self) -> None:
        """Ask each local leader to make one membership change toward the replicas that the metadata ring assigns."""
        demote_s = timeouts.current.demote_s
        absent = {node for node, since in self._down.items() if self.clock() - since >= demote_s}
        unaligned = set(self.unaligned())
        partitions = sorted(self._serving if absent else unaligned.intersection(self._serving))
        in_service = self._all_in_service() if partitions else ()
        for partition in partitions:
            wanted, members = self._members.wanted[partition], self._voters[partition]
            demoted = to_demote(members, self._map.node_id_of, absent)
            if partition in unaligned or demoted:
                # A voter on a failed drive cannot vote either, although its node is up.
                failed = (voter for voter in members.voters if voter not in in_service)
                offline = (*self._offline({*wanted, *members.members}), *failed)
                event = Reconcile(partition, wanted, offline=offline, demoted=demoted)
                self._serving[partition].post(event)

    def _stop_serving(self, partitions: Iterable[PartitionId]) -> None:
        super()._stop_serving(partitions)
        self.on_change_to_report()
