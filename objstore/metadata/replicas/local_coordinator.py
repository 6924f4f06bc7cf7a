"""The local coordinator of a standalone replicated catalog: assigns leaders and reconciles membership with the ring.

One process holds all stores and is the only one that assigns leaders. Everything here runs on its event loop.

Reads need no quorum read check here, for these reasons:

* A partition stops serving, in the host's table, before another leader is assigned.
* The new leader serves only after it has applied its own opening entry, and therefore everything that any earlier leader can have
  acknowledged.
* Every read and acknowledgement of this process goes through that table. A lookup finds the leader and reads its file in one step
  of the event loop.

Worker processes read through the state that `publish_to` shares with them; `metadata.workers.serving_board` explains why that is
safe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from time import monotonic
from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.consensus import ReplicaId
from objstore.metadata.replicas.decisions import Picture, missing_leaders, next_steps
from objstore.metadata.replicas.events import Align, HandOver, Lead, Serving, Told
from objstore.metadata.replicas.host import ReplicaHost
from objstore.metadata.replicas.leader_assignments import LeaderAssignments
from objstore.metadata.replicas.leader_balance import LeaderBalance
from objstore.metadata.replicas.plan import spread_leaders
from objstore.metadata.replicas.store import ReplicaStore
from objstore.model.errors import ObjstoreError, StorageFull
from objstore.model.names import PartitionId

__all__ = ["LocalCoordinator"]

TICK_S: Final = 0.1
FULL_GRACE_S: Final = 0.2
"""How long leaders stay after a drive became full, because the others may be about to fail on the same write. A takeover cannot
finish without room on a majority, and would leave the partition unreadable."""
TAKEOVER_S: Final = 1.5
"""How long an assigned leader may take to start serving before it is replaced."""
TAKEOVER_S_MAX: Final = 24.0
"""Each replacement gets twice the time, up to this limit. With a fixed timeout, no takeover on slow drives would ever finish."""

_log = structlog.get_logger("objstore.replicas")


class LocalCoordinator(ReplicaHost):
    """The replica host of a standalone node, which assigns leaders and changes membership itself."""

    def __init__(
        self, control: ControlStore, wanted: Mapping[PartitionId, Sequence[ReplicaId]]
    ) -> None:
        self._table = LeaderAssignments(control)
        super().__init__(self._table, wanted)
        self.away: frozenset[ReplicaId] = frozenset()
        """Those that may come back: they vote until others can."""
        self.balance = LeaderBalance()
        self._told = ""
        """The last trouble with naming, told once."""
        self._naming = asyncio.Lock()
        self._takeover_s: dict[PartitionId, float] = {}
        """The timeout of each takeover in progress."""

    # --- naming

    async def open(self) -> None:
        """Name leaders for all partitions, as after every start."""
        await self._table.load()
        usable = [store.replica for store in self.stores if store.is_usable]
        for replica in {v for member in self._voters.values() for v in member.voters}:
            if replica not in self._stores:
                self._absence.leave(replica, monotonic())
        voters = {partition: member.voters for partition, member in self._voters.items()}
        await self._name(spread_leaders(voters, self._members.wanted, usable))

    async def run(self) -> None:
        """Watch and mend, until cancelled."""
        while True:
            self._wake.clear()
            try:
                await self._mend()
                self._told = ""
            except ObjstoreError as error:
                if self._told != str(error):
                    self._told = str(error)
                    _log.warning("naming_failed", cause=self._told)
                await asyncio.sleep(TICK_S)
            await self._scheduling_lag.wait(self._wake, TICK_S)

    async def _mend(self) -> None:
        self._retain_entries()
        self._suspect_stalled()
        self._refuse_where_full()
        leaders = self._missing_leaders()
        self._unnamed &= leaders.keys()
        if leaders:
            await self._name_where_room_is(leaders)
        await self._align()
        await self._level()

    def _missing_leaders(self) -> dict[PartitionId, ReplicaId]:
        """Choose leaders for the partitions whose leader is not usable, or did not begin to serve in time."""
        usable, answering, now = self._may_lead(), self._answering(), monotonic()
        full = {s.replica: since for s in self.stores if (since := s.full_since) is not None}
        if any(now - since < FULL_GRACE_S for since in full.values()):
            return {}
        leading = {store.replica for store in self._serving.values()}
        is_settled = len(self._serving) == len(self._voters) and leading <= usable
        if is_settled and not self._trust.has_doubts:
            return {}
        return missing_leaders(
            self._picture(lambda p, voters: self._trust.eligible(p, voters, usable, answering)),
            is_late=lambda p: (
                p not in self._named_at or now - self._named_at[p] > self._takeover_s.get(p, 0.0)
            ),
            full=full,
        )

    def _on_serving(self, store: ReplicaStore, report: Serving) -> None:
        super()._on_serving(store, report)
        if self.is_serving(report.partition):
            self._takeover_s.pop(report.partition, None)

    def _picture(
        self,
        eligible: Callable[[PartitionId, Collection[ReplicaId]], Collection[ReplicaId]],
    ) -> Picture:
        return Picture(
            leader_of=lambda partition: self._names[partition].leader,
            members=self._voters,
            wanted=self._members.wanted,
            serving=self._serving,
            eligible=eligible,
        )

    async def _name_where_room_is(self, leaders: Mapping[PartitionId, ReplicaId]) -> None:
        try:
            await self._name(leaders)
        except StorageFull:
            self._unnamed = frozenset(leaders)
            self._refuse_where_full()
            raise
        self._unnamed = frozenset()

    async def _name(self, leaders: Mapping[PartitionId, ReplicaId]) -> None:
        """Stop serving, hand out epochs, then tell: the order that reads rely on."""
        async with self._naming:
            served = {p: self._serving[p] for p in leaders if p in self._serving}
            self._stop_serving(leaders)
            try:
                fresh = await self._table.name(leaders, above=self._spent)
            except StorageFull:
                self._go_on_serving(served)
                raise
            now = monotonic()
            for partition, name in fresh.items():
                self._named_at[partition] = now
                doubled_s = 2 * self._takeover_s.get(partition, 0.0)
                self._takeover_s[partition] = min(max(TAKEOVER_S, doubled_s), TAKEOVER_S_MAX)
                for replica, store in self._stores.items():
                    if replica == name.leader:
                        store.post(Lead(partition, name.epoch))
                    elif store.is_usable:
                        store.post(Told(partition, name.epoch, name.leader))

    def _go_on_serving(self, served: Mapping[PartitionId, ReplicaStore]) -> None:
        """Nobody was named, and nobody was told: who led still does, and can at least be read."""
        for partition, store in served.items():
            is_leader = self._spent.get(partition, 0) < self._names[partition].epoch
            is_well = store.failure is None and self._trust.votes(store.replica, partition)
            if is_leader and is_well and self._stores.get(store.replica) is store:
                self._serving[partition] = store
                self._show(partition, store)

    # --- members

    async def _align(self) -> None:
        """Take steps towards the wanted members; a leader that is not wanted gives way when the others are there."""
        unaligned = self.unaligned()
        if not unaligned:
            return
        usable = self._usable()
        kept = self.away.union(*self._members.wanted.values())
        picture = self._picture(lambda _partition, voters: voters)
        steps = next_steps(picture, unaligned, usable=usable, kept=kept)
        for partition, gone in steps.aligning.items():
            leader = self._stores[self._names[partition].leader]
            leader.post(Align(partition, self._members.wanted[partition], gone))
        if steps.moves:
            await self._name(steps.moves)

    async def _level(self) -> None:
        """Let drives lead evenly again, once everything else is in order."""
        well = self._may_lead()
        now = monotonic()
        self.balance.observe(well - self._low.replicas, now)
        handed_over, self._handed_over = self._handed_over, {}
        ready = {p: to for p, to in handed_over.items() if p in self._serving and to in well}
        if ready:
            await self._name(ready)
        is_in_order = len(self._serving) == len(self._voters) and not self._trust.has_doubts
        if not is_in_order or not self.balance.is_due(now) or self.unaligned():
            return
        leaders = {partition: store.replica for partition, store in self._serving.items()}
        voters = {partition: members.voters for partition, members in self._voters.items()}
        for partition, target in self.balance.moves(leaders, voters, now).items():
            self._serving[partition].post(HandOver(partition, target))
