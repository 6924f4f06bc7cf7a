"""A replica store for the coordinator simulation. Its logs keep only a promise, a position and a membership.

It follows the rules of `objstore.consensus` for takeovers and membership changes, but exchanges no messages: a step takes effect
at once on every store in reach. The log itself has its own simulation.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from objstore.consensus import Epoch, Membership, ReplicaId
from objstore.consensus.membership import NO_MEMBERSHIP
from objstore.metadata.cluster_catalog.replication_status import Holders
from objstore.metadata.replicas import events
from objstore.metadata.replicas.leaders_and_voters.partition_plan import keeps_quorum, next_change
from objstore.metadata.replicas.log import LogEnd
from objstore.model.names import PartitionId

__all__ = ["Disk", "Log", "SimulatedStore"]


@dataclass(frozen=True, slots=True)
class Log:
    """The durable state of one replica."""

    promised: int = 0
    position: tuple[int, int] = (0, 0)
    """The epoch and the index of the last entry."""
    membership: Membership = NO_MEMBERSHIP


Disk = dict[PartitionId, Log]


class SimulatedStore:
    """What `NodeHost` uses of a `ReplicaStore`, for one run of a node."""

    is_usable = True

    def __init__(
        self,
        replica: ReplicaId,
        disk: Disk,
        reach: Callable[[ReplicaId], SimulatedStore | None],
        report: Callable[[SimulatedStore, list[events.Report]], None],
        committed: Disk,
    ) -> None:
        """`committed` is shared by all stores, and receives the newest committed log of each partition."""
        self.replica = replica
        self.disk = disk
        self.transfers: set[PartitionId] = set()
        """The partitions that it has prepared to hand over."""
        self._reach = reach
        self._report = report
        self._committed = committed
        self._events: list[events.Event] = []
        self._leading: dict[PartitionId, Epoch] = {}
        self._serving: set[PartitionId] = set()
        self._unsettled: set[PartitionId] = set()
        """Takeovers in progress, and leaders with a follower that is behind."""

    @property
    def log_ends(self) -> dict[PartitionId, LogEnd]:
        return {p: LogEnd(*log.position, log.membership) for p, log in self.disk.items()}

    def retain_for(self, _replicas: object, *, is_drive_low: bool) -> None:
        """A follower always catches up at once."""
        del is_drive_low

    def post(self, event: events.Event) -> None:
        self._events.append(event)

    def work(self) -> None:
        """Handle the posted events, and continue takeovers and replication."""
        posted, self._events = self._events, []
        for event in posted:
            if isinstance(event, events.Lead):
                self._lead(event.partition, event.epoch)
            elif isinstance(event, events.LeaderChanged):
                self._step_down(event.partition, event.epoch)
            elif isinstance(event, events.Reconcile) and event.partition in self._serving:
                self._align(event)
            elif isinstance(event, events.TransferLeadership) and event.partition in self._serving:
                self._hand_over(event)
        for partition in sorted(self._unsettled):
            if self._has_opened(partition) or self._take_over(partition):
                self._replicate(partition)

    def write(self) -> None:
        """Append an entry to each partition that it serves."""
        for partition in self._serving:
            self._append(partition, self.disk[partition].membership)

    def can_commit(self, partition: PartitionId) -> bool:
        """Tell whether it serves a partition and a majority of the voters would accept an entry."""
        if partition not in self._serving:
            return False
        voters, epoch = self.disk[partition].membership.voters, self._leading[partition]
        logs = [store.disk.get(partition, Log()) for store in self._in_reach(voters)]
        return 2 * sum(log.promised <= epoch for log in logs) > len(voters)

    def holders(self, partition: PartitionId) -> Holders:
        voters = self.disk[partition].membership.voters
        return Holders(voters, tuple(v for v in voters if self._has_caught_up(partition, v)))

    def _in_reach(self, replicas: tuple[ReplicaId, ...]) -> list[SimulatedStore]:
        return [store for store in map(self._reach, replicas) if store is not None]

    def _has_caught_up(self, partition: PartitionId, replica: ReplicaId) -> bool:
        store = self._reach(replica)
        return store is not None and store.disk.get(partition) == self.disk[partition]

    def _has_opened(self, partition: PartitionId) -> bool:
        return self.disk[partition].position[0] == self._leading[partition]

    def _store(self, partition: PartitionId, log: Log) -> None:
        before = self.disk.get(partition)
        self.disk[partition] = log
        self._step_down(partition, log.promised)
        if before is None or before.membership != log.membership:
            self._report(self, [events.Reconfigured(partition, log.membership)])

    def _step_down(self, partition: PartitionId, epoch: int) -> None:
        """Stop leading if `epoch` is higher than its own."""
        if self._leading.get(partition, epoch) < epoch:
            self._resign(partition, epoch)

    def _resign(self, partition: PartitionId, epoch: int) -> None:
        del self._leading[partition]
        self._serving.discard(partition)
        self._unsettled.discard(partition)
        self._report(self, [events.SteppedDown(partition, Epoch(epoch))])

    def _lead(self, partition: PartitionId, epoch: Epoch) -> None:
        log = self.disk.get(partition, Log())
        if epoch <= log.promised or self.replica not in log.membership.voters:
            self._report(self, [events.CannotLead(partition, epoch, Epoch(log.promised))])
            return
        self.disk[partition] = replace(log, promised=epoch)
        self._leading[partition] = epoch
        self._serving.discard(partition)
        self.transfers.discard(partition)
        self._unsettled.add(partition)

    def _take_over(self, partition: PartitionId) -> bool:
        """Collect promises and adopt the best log. Return whether the epoch has been opened."""
        epoch = self._leading[partition]
        while True:
            own = self.disk[partition]
            if self.replica not in own.membership.voters:
                self._resign(partition, epoch)
                return False
            asked = [s for s in self._in_reach(own.membership.voters) if partition in s.disk]
            if (highest := max(store.disk[partition].promised for store in asked)) > epoch:
                self._resign(partition, highest)
                return False
            for store in asked:
                log = store.disk[partition]
                store._store(partition, Log(epoch, log.position, log.membership))
            if 2 * len(asked) <= len(own.membership.voters):
                return False
            best = max((store.disk[partition] for store in asked), key=lambda log: log.position)
            if best.position == own.position:
                self._append(partition, own.membership)
                return True
            self._store(partition, best)

    def _append(self, partition: PartitionId, membership: Membership) -> None:
        epoch, index = self._leading[partition], self.disk[partition].position[1] + 1
        self._store(partition, Log(epoch, (epoch, index), membership))
        self._unsettled.add(partition)

    def _replicate(self, partition: PartitionId) -> None:
        log, epoch = self.disk[partition], self._leading[partition]
        stores = self._in_reach(log.membership.members)
        for store in stores:
            theirs = store.disk.get(partition)
            if theirs is not None and theirs.promised > epoch:
                self._resign(partition, theirs.promised)
                return
            if theirs is not log:
                store._store(partition, log)
        if len(stores) == len(log.membership.members):
            self._unsettled.discard(partition)
        voters = log.membership.voters
        if 2 * sum(store.replica in voters for store in stores) > len(voters):
            self._committed[partition] = log
            if partition not in self._serving:
                self._serving.add(partition)
                self._report(self, [events.Serving(partition, epoch, log.membership)])

    def _align(self, event: events.Reconcile) -> None:
        partition, log = event.partition, self.disk[event.partition]
        change = next_change(
            log.membership,
            event.wanted,
            self.replica,
            has_caught_up=lambda replica: self._has_caught_up(partition, replica),
            offline=event.offline,
            demoted=event.demoted,
        )
        may_change = self._committed[partition].membership == log.membership
        if change and may_change and keeps_quorum(log.membership, change, event.offline):
            self._append(partition, change.applied_to(log.membership) or log.membership)
        self._report(self, [events.Reconciled(partition, self.disk[partition].membership)])

    def _hand_over(self, event: events.TransferLeadership) -> None:
        partition = event.partition
        if self._has_caught_up(partition, event.target):
            self.transfers.add(partition)
            ready = events.TransferReady(partition, self._leading[partition], event.target)
            self._report(self, [ready])

    def rejoined(self) -> None:
        """Check all followers again, because one may have restarted with an older disk."""
        self._unsettled.update(self._leading)
