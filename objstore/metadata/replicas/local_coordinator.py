"""The local coordinator of a standalone replicated catalog: assigns leaders and reconciles membership with the ring.

One process holds all stores and is the only one that assigns leaders. Everything here runs on its event loop.

Unlike in a cluster, a leader need not confirm its leadership with a quorum before a read, for these reasons:

* The `ReplicaHost` routing table has at most one leader for a partition. The old one leaves it before another is assigned, or
  on a full drive when the new one serves.
* The new leader serves only after it has applied the first log entry of its own epoch, and therefore everything that any earlier
  leader can have acknowledged.
* Every read and acknowledgement of this process goes through that table. A lookup, which runs on the read thread, finds the
  leader there just before it reads the leader's file.

Worker processes read through the state that `publish_to` shares with them; `metadata.workers.serving_board` explains why that is
safe. `follower_board` does so for reads from followers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from time import monotonic
from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.consensus import NO_REPLICA, ReplicaId
from objstore.metadata.replicas.events import (
    Lead,
    LeaderChanged,
    Reconcile,
    Serving,
    TransferLeadership,
)
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.replicas.leaders_and_voters.decisions import (
    ReplicaView,
    missing_leaders,
    next_steps,
)
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignments
from objstore.metadata.replicas.leaders_and_voters.leader_balance import LeaderBalance
from objstore.metadata.replicas.reads.follower_board import FollowerBoard
from objstore.metadata.replicas.store import ReplicaStore
from objstore.model.drive_roles import role_of
from objstore.model.errors import ObjstoreError, StorageFull
from objstore.model.names import PartitionId
from objstore.runtime import timeouts

__all__ = ["LocalCoordinator"]

TICK_S: Final = 0.1
TAKEOVER_S_MAX: Final = 24.0
"""The maximum timeout for a newly assigned partition leader to start serving requests.

The timeout doubles with each failover attempt, because with a fixed timeout a failover on slow drives might never finish.
"""

_log = structlog.get_logger("objstore.replicas")


class LocalCoordinator(ReplicaHost):
    """Hosts the catalog replicas of a standalone server, assigns their partition leaders and changes partition membership."""

    def __init__(
        self, control: ControlStore, wanted: Mapping[PartitionId, Sequence[ReplicaId]]
    ) -> None:
        self._table = LeaderAssignments(control)
        super().__init__(self._table, wanted)
        self.away: frozenset[ReplicaId] = frozenset()
        """The offline replicas that may return. Each keeps its vote until a replacement has become a voter."""
        self.balance = LeaderBalance()
        self.followers = FollowerBoard()
        self._followers_for: object = None
        self._last_error = ""
        """The error message of the previous coordinator tick, kept so that a repeated error is logged only once."""
        self._assigning = asyncio.Lock()
        self._takeover_s: dict[PartitionId, float] = {}
        """For each partition in failover, how long its newly assigned leader may take to start serving."""

    def add(self, store: ReplicaStore) -> None:
        self.followers.add(store)
        super().add(store)

    def _show_followers(self) -> None:
        """Let healthy voters share their leader's reads. Hard disks take none from a catalog drive."""
        healthy = {replica: self._stores[replica] for replica in self._may_lead()}
        state = healthy, dict(self._serving), dict(self._voters), self._trust.unreadable_count
        if state == self._followers_for:
            return
        self._followers_for, readers = state, {}
        for partition, leader in self._serving.items():
            if leader.replica in healthy:
                role = role_of(leader.replica)
                voters = sorted(v for v in self._voters[partition].voters if role_of(v) == role)
                able = self._trust.eligible(partition, voters, healthy)
                readers[partition] = leader, [healthy[v] if v in able else None for v in voters]
        self.followers.show(readers)

    # --- leader assignment

    async def open(self) -> None:
        """Assign new leaders to all partitions. This runs at every startup."""
        await self._table.load()
        usable = {store.replica for store in self.stores if store.is_usable}
        for replica in {v for member in self._voters.values() for v in member.voters}:
            if replica not in self._stores:
                self._retention.leave(replica, monotonic())
        view = self._view(lambda _partition, voters: usable.intersection(voters))
        leaderless = replace(view, leader_of=lambda _partition: NO_REPLICA)
        await self._assign(missing_leaders(leaderless, is_late=lambda _partition: True))

    async def run(self) -> None:
        """Replace failed leaders, reconcile membership and balance leaders, until cancelled."""
        while True:
            self._wake.clear()
            try:
                await self._tick()
                self._last_error = ""
            except ObjstoreError as error:
                if self._last_error != str(error):
                    self._last_error = str(error)
                    _log.warning("naming_failed", cause=self._last_error)
                await asyncio.sleep(TICK_S)
            await self._scheduling_lag.wait(self._wake, TICK_S)

    async def _tick(self) -> None:
        self._retain_entries()
        self._suspect_stalled()
        self._reject_if_full()
        self._show_followers()
        leaders = self._missing_leaders()
        self._unassigned &= leaders.keys()
        if leaders:
            await self._assign_unless_full(leaders)
        await self._reconcile()
        await self._balance_leaders()

    def _missing_leaders(self) -> dict[PartitionId, ReplicaId]:
        """Choose new leaders for the partitions whose leader is unusable or did not start serving in time."""
        usable, responding, now = self._may_lead(), self._responding(), monotonic()
        full = {s.replica: since for s in self.stores if (since := s.full_since) is not None}
        if any(now - since < timeouts.current.full_grace_s for since in full.values()):
            return {}
        leading = {store.replica for store in self._serving.values()}
        if self._is_stable() and leading <= usable:
            return {}
        return missing_leaders(
            self._view(lambda p, voters: self._trust.eligible(p, voters, usable, responding)),
            is_late=lambda p: (
                p not in self._assigned_at
                or now - self._assigned_at[p] > self._takeover_s.get(p, 0.0)
            ),
            full=full,
        )

    def _is_stable(self) -> bool:
        """Return whether the assigned leader of every partition serves, and no replica is unreadable."""
        are_served = len(self._serving) == len(self._voters) and not self._takeover_s
        return are_served and not self._trust.has_unreadable

    def _on_serving(self, store: ReplicaStore, report: Serving) -> None:
        super()._on_serving(store, report)
        leader = self._assignments[report.partition].leader
        if self._serving.get(report.partition) is store and store.replica == leader:
            self._takeover_s.pop(report.partition, None)

    def _view(
        self,
        eligible: Callable[[PartitionId, Collection[ReplicaId]], Collection[ReplicaId]],
    ) -> ReplicaView:
        return ReplicaView(
            leader_of=lambda partition: self._assignments[partition].leader,
            members=self._voters,
            wanted=self._members.wanted,
            serving=self._serving.keys() - self._takeover_s.keys(),
            eligible=eligible,
        )

    async def _assign_unless_full(self, leaders: Mapping[PartitionId, ReplicaId]) -> None:
        try:
            await self._assign(leaders)
        except StorageFull:
            self._unassigned = frozenset(leaders)
            self._reject_if_full()
            raise
        self._unassigned = frozenset()

    async def _assign(self, leaders: Mapping[PartitionId, ReplicaId]) -> None:
        """Change the leaders of partitions: stop serving them, store the new leaders and epochs, then notify the replicas.

        A leader on a full drive serves reads until its successor does, because that never happens if the other drives are full.
        """
        async with self._assigning:
            served = {p: self._serving[p] for p in leaders if p in self._serving}
            kept = {p for p, old in served.items() if old.is_full and old.replica != leaders[p]}
            self._stop_serving(leaders.keys() - kept)
            try:
                fresh = await self._table.assign(leaders, above=self._used_epochs)
            except StorageFull:
                self._resume_serving(served)
                raise
            now = monotonic()
            for partition, name in fresh.items():
                self._assigned_at[partition] = now
                doubled_s = 2 * self._takeover_s.get(partition, 0.0)
                limit_s = max(timeouts.current.takeover_s, doubled_s)
                self._takeover_s[partition] = min(limit_s, TAKEOVER_S_MAX)
                for replica, store in self._stores.items():
                    if replica == name.leader:
                        store.post(Lead(partition, name.epoch))
                    elif store.is_usable:
                        store.post(LeaderChanged(partition, name.epoch, name.leader))

    def _resume_serving(self, served: Mapping[PartitionId, ReplicaStore]) -> None:
        """Let the previous leaders serve again, after new leader assignments could not be written to the control store.

        This is safe, because no replica has learned of the new assignments.
        """
        for partition, store in served.items():
            is_leader = self._used_epochs.get(partition, 0) < self._assignments[partition].epoch
            is_healthy = store.failure is None and self._trust.votes(store.replica, partition)
            if is_leader and is_healthy and self._stores.get(store.replica) is store:
                self._serving[partition] = store
                self._publish_serving(partition, store)

    # --- membership

    def is_only_voter(self, replica: ReplicaId) -> bool:
        """Return whether some partition has no other voter."""
        return any(members.voters == (replica,) for members in self._voters.values())

    async def _reconcile(self) -> None:
        """Make the next membership change of each partition whose replicas differ from those that the ring assigns to it.

        If the leader's own replica must leave the partition, it is replaced last.
        """
        unaligned = self.unaligned()
        if not unaligned:
            return
        usable = self._usable()
        kept = self.away.union(self._stores, *self._members.wanted.values())
        view = self._view(lambda _partition, voters: voters)
        steps = next_steps(view, unaligned, usable=usable, kept=kept)
        for partition, gone in steps.aligning.items():
            leader = self._stores[self._assignments[partition].leader]
            offline = self._offline(self._voters[partition].voters)
            leader.post(Reconcile(partition, self._members.wanted[partition], gone, offline))
        if steps.moves:
            await self._assign(steps.moves)

    async def _balance_leaders(self) -> None:
        """Balance the leaders over the drives, once all partitions are healthy and match their target membership."""
        healthy = self._may_lead()
        now = monotonic()
        self.balance.observe(healthy - self._low.replicas, now)
        handed_over, self._ready_transfers = self._ready_transfers, {}
        ready = {p: to for p, to in handed_over.items() if p in self._serving and to in healthy}
        if ready:
            await self._assign(ready)
        if not self._is_stable() or not self.balance.is_due(now) or self.unaligned():
            return
        leaders = {partition: store.replica for partition, store in self._serving.items()}
        voters = {partition: members.voters for partition, members in self._voters.items()}
        for partition, target in self.balance.moves(leaders, voters, now).items():
            self._serving[partition].post(TransferLeadership(partition, target))
