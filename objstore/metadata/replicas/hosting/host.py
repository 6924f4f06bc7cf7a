"""`ReplicaHost`: tracks which replica store (catalog file) of a node serves each partition, and which are suspect.

Leaders are assigned elsewhere: by the `local_coordinator` on a standalone node, or by the cluster coordinator (see
`metadata.cluster_catalog.replica_host`).

A store becomes suspect after an error, when its drive is full, or when its I/O makes no progress for 1 second (longer on a
busy machine: see `scheduling_lag`). Suspicion only decides which replica may try to lead. A wrong suspicion is therefore safe:
consistency depends only on the replicated log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from operator import itemgetter
from time import monotonic
from typing import Final, Protocol

import apsw
import structlog

from objstore.consensus import Epoch, ReplicaId
from objstore.metadata.catalog_files import Store
from objstore.metadata.replicas.events import (
    CannotLead,
    Damaged,
    Reconciled,
    Reconfigured,
    Rejoined,
    Report,
    Resume,
    Resumed,
    Serving,
    SteppedDown,
    TransferReady,
    Unreadable,
)
from objstore.metadata.replicas.hosting.damaged_replicas import ReplicaTrust, is_unreadable
from objstore.metadata.replicas.hosting.file_probe import probe_file
from objstore.metadata.replicas.hosting.low_space import LowDrives
from objstore.metadata.replicas.hosting.offline_log_retention import OfflineReplicas
from objstore.metadata.replicas.hosting.partition_members import PartitionMembers
from objstore.metadata.replicas.hosting.statistics import ReplicaStatistics, replica_statistics
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignment
from objstore.metadata.replicas.leaders_and_voters.partition_plan import with_majority_in
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.scheduling_lag import SchedulingLag
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.model.errors import Corrupt, CorruptRecord, DriveUnavailable, StorageFull
from objstore.model.names import PartitionId
from objstore.model.versioned import is_seal_error
from objstore.runtime import timeouts
from objstore.runtime.tasks import TimedEvent, wait_for_event

__all__ = ["AssignmentTable", "ReplicaHost"]

FULL_S: Final = 0.8
"""How long writes to a catalog file must keep failing for lack of space before its drive counts as full.

The time starts only after the replica store has released the space that it had set aside for this case.
"""
CONDEMNED_S: Final = 15.0
"""How long the scrub's request to replace a damaged catalog file stays valid.

The scrub keeps renewing the request, but only while the other replicas can take over that file's partitions.
"""

_log = structlog.get_logger("objstore.replicas")


class AssignmentTable(Protocol):
    """The latest leader assignment of each partition."""

    def __getitem__(self, partition: PartitionId, /) -> LeaderAssignment: ...


class ReplicaHost:
    """Maps each partition to the local `ReplicaStore` that holds its serving leader. Use it from one event loop."""

    def __init__(
        self, names: AssignmentTable, wanted: Mapping[PartitionId, Sequence[ReplicaId]]
    ) -> None:
        self.retry_timeout_s = timeouts.current.commit_s
        self._assignments = names
        self._members = PartitionMembers(wanted)
        self._stores: dict[ReplicaId, ReplicaStore] = {}
        self._voters = self._members.known
        self._serving: dict[PartitionId, ReplicaStore] = {}
        self._assigned_at: dict[PartitionId, float] = {}
        self._used_epochs: dict[PartitionId, Epoch] = {}
        self._suspect_until: dict[ReplicaId, float] = {}
        self._condemned_until: dict[ReplicaId, float] = {}
        self._trust = ReplicaTrust()
        self._retention = OfflineReplicas()
        self._ready_transfers: dict[PartitionId, ReplicaId] = {}
        """For each partition whose leadership transfer is ready, the target replica. It has caught up and can be made leader."""
        self._hanging: set[ReplicaStore] = set()
        self._probing = asyncio.Lock()
        self._avoided: set[ReplicaId] = set()
        self._scheduling_lag = SchedulingLag()
        self._low = LowDrives()
        self._low_remote: frozenset[ReplicaId] = frozenset()
        self._stuck: frozenset[PartitionId] = frozenset()
        """Partitions that reject all writes because drives are full."""
        self._unassigned: frozenset[PartitionId] = frozenset()
        """Partitions that need a new leader, but cannot get one because the control store has no space for the assignment."""
        self._changed = asyncio.Event()
        self._wake = TimedEvent()
        self._publish: Callable[[PartitionId, ReplicaStore | None], None] | None = None
        self._publish_full: Callable[[Collection[PartitionId]], None] | None = None
        """Both are set by `publish_to`. They are None until then, and always in a cluster or without worker processes."""

    # --- stores

    def add(self, store: ReplicaStore) -> None:
        """Register a running `ReplicaStore`, so that its replicas can be brought up to date and become leaders."""
        self._stores[store.replica] = store
        self._retention.record_return(store.replica, monotonic())
        self._members.find(store.log_ends)
        self._announce(store)
        self._wake.set()

    def _announce(self, store: ReplicaStore) -> None:
        """Tell the partition leaders that a replica store is back online, so that they bring its replicas up to date."""
        for partition, membership in self._voters.items():
            leader = self._stores.get(self._assignments[partition].leader)
            if leader is not None and leader is not store and store.replica in membership.members:
                leader.post(Rejoined(partition, store.replica))

    def remove(self, replica: ReplicaId) -> ReplicaStore | None:
        """Unregister a replica store and stop serving the partitions that it leads. Return it, or None if it is unknown."""
        store = self._stores.pop(replica, None)
        if store is not None:
            self._trust.forget(replica)
            self._retention.leave(replica, monotonic())
            self._retain_entries()  # Do not wait for the coordinator, which may be blocked on a slow drive.
            self._stop_serving_from(store)
        self._wake.set()
        return store

    def _retain_entries(self) -> None:
        """Make each local catalog file keep the log entries that offline replicas will need, unless its drive is nearly full."""
        retained_for = self._retention.retained_for(monotonic())
        for store in self.stores:
            is_low = store.replica in self._low
            store.retain_for(frozenset() if is_low else retained_for, is_drive_low=is_low)

    def want(self, wanted: Mapping[PartitionId, Sequence[ReplicaId]]) -> None:
        self._members.want(wanted)
        self._wake.set()

    async def suspect(
        self, store: object, partitions: Sequence[PartitionId], error: Exception
    ) -> bool:
        """Handle a failed read of the catalog file `store`, and return whether the caller should retry.

        If the file cannot be read at all, it is taken out of service. If only some data is damaged, the file's replicas stop
        leading those of `partitions` that have another voter which is local, is responding and has no known damage.
        """
        local = next((local for local in self.stores if local is store), None)
        if local is None or isinstance(error, apsw.ConnectionClosedError | apsw.BusyError):
            return True
        if is_seal_error(error):  # No replica has an intact copy of the record.
            return False
        if not isinstance(error, Corrupt):
            await self._probe(local)
        if local.failure is not None or not is_unreadable(error):
            return True
        served = [p for p in partitions if self._serving.get(p) is local]
        have_alternative = [self._mark_unreadable(local, partition, error) for partition in served]
        return all(have_alternative)

    def _mark_unreadable(
        self, store: ReplicaStore, partition: PartitionId, error: Exception
    ) -> bool:
        """Record that a read found a local replica damaged, and return whether another local voter can take over.

        That voter must be responding and have no known damage. If there is one, the damaged replica stops serving the partition.
        """
        _log.error("replica_unreadable", drive=store.replica, partition=partition, cause=str(error))
        others = self._responding().intersection(self._voters[partition].voters) - {store.replica}
        has_alternative = self._trust.note_unreadable(
            store.replica, partition, error, others=others, now=monotonic()
        )
        if has_alternative:
            self._stop_serving([partition])
            self._wake.set()
        return has_alternative

    def condemn(self, replica: ReplicaId) -> None:
        """Request that a drive's damaged catalog file be replaced.

        Until the file is replaced, its replicas still vote. But they give up leadership, so that no replica image is sent
        from the damaged file.
        """
        self._condemned_until[replica] = monotonic() + CONDEMNED_S
        if store := self._stores.get(replica):
            store.copies.distrusted_until = self._condemned_until[replica]
        self._wake.set()

    def _is_condemned(self, replica: ReplicaId) -> bool:
        return monotonic() < self._condemned_until.get(replica, 0.0)

    def limit(self, replica: ReplicaId, *, lacks_room: bool) -> None:
        """Record whether a drive's free space has fallen to its reserve, and recompute which partitions must reject new data."""
        if lacks_room or self._low.replicas:
            self._low.note(replica, monotonic(), lacks_room=lacks_room)
            self._reject_growth()

    def limit_remote(self, low: frozenset[ReplicaId]) -> None:
        """Record the drives of other nodes whose free space has fallen to the reserved minimum."""
        if low or self._low_remote:
            self._low_remote = low
            self._reject_growth()

    def _reject_growth(self) -> None:
        """Reject new data in the partitions that could reach a quorum only by writing into a drive's free-space reserve.

        The reserve must stay free because leader changes need it.
        """
        offline = self._offline({v for members in self._voters.values() for v in members.voters})
        lows = (low | self._low_remote for low in [*self._low.simultaneous()] or [frozenset()])
        stuck = (with_majority_in(self._voters, low.union(offline)) for low in lows if low)
        without = frozenset[PartitionId]().union(*stuck)
        for store in self.stores:
            store.at_reserve = without

    def _offline(self, replicas: Collection[ReplicaId]) -> tuple[ReplicaId, ...]:
        return tuple(replica for replica in replicas if replica not in self._stores)

    def avoid(self, slow: Collection[ReplicaId], healthy: Iterable[ReplicaId]) -> None:
        """Keep the replicas on slow or hung drives from leading, provided that each of their partitions has a healthy voter."""
        others = set(healthy) if slow else set()
        self._avoided = {
            replica
            for replica in slow
            if all(others.intersection(self._voters[p].voters) for p in self.voted_by(replica))
        }

    def hangs(self, store: Store) -> None:
        """Record that a read of a replica store hangs. That store may not lead until `suspect_s` after the read returns."""
        for local in self.stores:
            if local is store:
                self._hanging.add(local)
                self._stall(local)
                self._wake.set()

    def goes_on(self, store: Store) -> None:
        """Record that the hung read of a replica store has returned."""
        self._hanging = {local for local in self._hanging if local is not store}

    async def _probe(self, store: ReplicaStore) -> None:
        """Try to read a replica store's catalog file, and take that store out of service if the read fails."""
        async with self._probing:
            if store.failure is not None or store in self._hanging:
                return
            error = await probe_file(store, self.hangs, self.goes_on)
            if error is not None and store in self.stores:
                store.abandon(error)
                self.on_failure(store, error)

    def publish_to(
        self,
        show: Callable[[PartitionId, ReplicaStore | None], None],
        show_full: Callable[[Collection[PartitionId]], None],
    ) -> None:
        """Register the callbacks that keep worker processes informed of the state of the partitions.

        `show` gets a partition and its serving replica store (None if it has none). `show_full` gets the partitions that reject
        writes because drives are full. Both are called now, and again at each change before this process acts on it.
        """
        self._publish, self._publish_full = show, show_full
        show_full(self._stuck)
        for partition, store in self._serving.items():
            show(partition, store)

    def _publish_serving(self, partition: PartitionId, store: ReplicaStore | None) -> None:
        """Tell the worker processes, if there are any, which replica store serves a partition."""
        if self._publish is not None:
            self._publish(partition, store)

    def fault_of(self, replica: ReplicaId) -> Exception | None:
        """Return an error if the catalog file of `replica` has failed or is known to be damaged, otherwise None.

        Damage that a lookup found is reported only after a delay (`trust.SETTLED_S`), in which the lookup tries other replicas.
        """
        store = self._stores.get(replica)
        if store is not None and store.failure is not None:
            return store.failure
        if self._is_condemned(replica):
            return CorruptRecord("the scrub found damage")
        for partition in self._trust.damaged_of(replica):
            if replica in self._voters[partition].members:
                return CorruptRecord("a replica is damaged", partition=partition)
        for partition, fault in self._trust.unreadable_of(replica, monotonic()):
            if replica in self._voters[partition].members:
                return fault
        return None

    def unreadable_in(self, replica: ReplicaId) -> list[PartitionId]:
        """Return the partitions that reads found damaged in the catalog file of `replica`, if `replica` is still their member."""
        found = self._trust.unreadable_of(replica, monotonic())
        return [partition for partition, _ in found if replica in self._voters[partition].members]

    def damaged_partitions(self) -> set[PartitionId]:
        """Return the partitions in which a local replica is unreadable, or has stopped because it found damage."""
        return {
            partition
            for replica in self._stores
            for partition in (*self._trust.damaged_of(replica), *self.unreadable_in(replica))
        }

    def note_repaired(self, store: ReplicaStore, partition: PartitionId) -> None:
        """Let a replica vote and lead again after the scrub has repaired a row. If more damage exists, it is detected later."""
        self._trust.note_repaired(store.replica, partition)
        store.copies.note_repaired(partition)
        store.post(Resume(partition))

    def voted_by(self, replica: ReplicaId) -> list[PartitionId]:
        """Return the partitions in which the given replica is a voter."""
        return [p for p, members in self._voters.items() if replica in members.voters]

    def voters_of(self, partition: PartitionId) -> Sequence[ReplicaId]:
        """Return the replicas that vote in a partition. Call it only for a partition that this node serves."""
        return self._voters[partition].voters

    def can_spare(self, replica: ReplicaId, *, include_suspect: bool = False) -> bool:
        """Return whether every partition keeps a quorum of usable voters without the given replica.

        With `include_suspect`, voters whose drives stalled recently but respond again count as usable.
        """
        others = (self._responding() if include_suspect else self._usable()) - {replica}
        return all(
            2 * sum(v in others and self._trust.votes(v, partition) for v in voters) > len(voters)
            for partition in self.voted_by(replica)
            if (voters := self._voters[partition].voters)
        )

    @property
    def stores(self) -> Sequence[ReplicaStore]:
        return tuple(self._stores.values())

    # --- serving

    def at(self, partition: PartitionId) -> ReplicaStore:
        """Return the replica store that holds the partition's serving leader. Raises `DriveUnavailable` if there is none."""
        store = self._serving.get(partition)
        if store is None:
            raise DriveUnavailable("the partition currently has no leader", partition=partition)
        return store

    def is_serving(self, partition: PartitionId) -> bool:
        return partition in self._serving

    def refusal(self, partition: PartitionId) -> StorageFull | None:
        """Return `StorageFull` if a partition rejects all writes because its drives are full, otherwise None."""
        is_stuck = partition in self._stuck
        return StorageFull("the catalog's drives are full") if is_stuck else None

    def scans(self) -> Iterable[tuple[CatalogReader, PartitionId]]:
        """Yield each partition that has a serving leader here, with the reader of that leader's catalog file."""
        for partition, store in sorted(self._serving.items(), key=itemgetter(0)):
            yield store.reader, partition

    async def wait_for_change(self, timeout_s: float) -> None:
        """Wait until any partition starts serving, or until the timeout."""
        self._wake.set()
        await wait_for_event(self._changed, max(0.0, timeout_s))

    def unaligned(self) -> list[PartitionId]:
        """Return the partitions whose current members differ from those that the metadata ring assigns."""
        return self._members.unaligned()

    def statistics(
        self, remote: Collection[ReplicaId] | None = None, *, hung: Collection[ReplicaId] = ()
    ) -> ReplicaStatistics:
        """Return the replica counts for metrics and readiness.

        A cluster node passes the in-service replicas of other nodes as `remote`. It then counts only the partitions that it
        leads, so the sum over all nodes counts each replica once. The `hung` replicas accept no writes.
        """
        leaders = {partition: store.replica for partition, store in self._serving.items()}
        members, unaligned = self._voters, self.unaligned()
        if remote is not None:
            members = {partition: members[partition] for partition in leaders}
            unaligned = [partition for partition in unaligned if partition in leaders]
        usable = {store.replica for store in self.stores if store.is_usable}
        in_service = {store.replica for store in self.stores if store.failure is None}
        in_service.difference_update(hung)
        counted = replica_statistics(
            members,
            leaders,
            usable.union(remote or ()),
            in_service=in_service.union(remote or ()),
            unreadable_count=self._trust.unreadable_count,
        )
        return counted._replace(
            leads={replica: led for replica, led in counted.leads.items() if replica in usable},
            unaligned=len(unaligned),
            image_rows=sum(store.copies.copied_rows for store in self.stores),
            copy_problems=[text for store in self.stores for text in store.copies.problems()],
        )

    # --- reports from the stores

    def on_report(self, store: ReplicaStore, reports: Sequence[Report]) -> None:
        """Pass each state change that a replica store reports, such as `Serving`, to its handler. Runs on the event loop."""
        for report in reports:
            getattr(self, self._reports[type(report)])(store, report)

    def on_failure(self, store: ReplicaStore, failure: Exception) -> None:
        """Stop serving the partitions whose leaders are in a replica store that has failed."""
        _log.error("replica_store_failed", drive=store.replica, cause=str(failure))
        self._stop_serving_from(store)
        self._wake.set()

    def _on_serving(self, store: ReplicaStore, report: Serving) -> None:
        self._members.hear(report.partition, report.membership)
        name = self._assignments[report.partition]
        if (name.epoch, name.leader) != (report.epoch, store.replica) or not store.is_usable:
            return
        self._serving[report.partition] = store
        self._publish_serving(report.partition, store)
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def _on_stepped_down(self, store: ReplicaStore, report: SteppedDown) -> None:
        name = self._assignments[report.partition]
        if name.leader == store.replica and report.epoch >= name.epoch:
            self._stop_serving([report.partition])
            self._mark_epoch_used(report.partition, report.epoch)

    def _on_transfer_ready(self, store: ReplicaStore, report: TransferReady) -> None:
        name = self._assignments[report.partition]
        if (name.epoch, name.leader) == (report.epoch, store.replica):
            self._ready_transfers[report.partition] = report.target
            self._wake.set()

    def _on_cannot_lead(self, store: ReplicaStore, report: CannotLead) -> None:
        name = self._assignments[report.partition]
        if (name.epoch, name.leader) == (report.epoch, store.replica):
            self._stop_serving([report.partition])
            self._mark_epoch_used(report.partition, report.promised)

    def _on_reconciled(self, _store: ReplicaStore, report: Reconciled) -> None:
        self._members.hear(report.partition, report.membership)

    def _on_reconfigured(self, _store: ReplicaStore, report: Reconfigured) -> None:
        """Ignore a membership change that a follower reports.

        On a standalone node, the partition's leader runs in this process too, and reports the same change.
        """

    def _on_damaged(self, store: ReplicaStore, report: Damaged) -> None:
        _log.error(
            "replica_damaged", drive=store.replica, partition=report.partition, cause=report.cause
        )
        self._trust.note_damaged(store.replica, report.partition)
        if self._serving.get(report.partition) is store:
            self._stop_serving([report.partition])
        self._assigned_at.pop(report.partition, None)
        self._wake.set()

    def _on_resumed(self, store: ReplicaStore, report: Resumed) -> None:
        _log.info("replica_resumed", drive=store.replica, partition=report.partition)
        self._trust.note_resumed(store.replica, report.partition)
        name = self._assignments[report.partition]
        if name.leader == store.replica:  # It cannot lead the same epoch again.
            self._mark_epoch_used(report.partition, name.epoch)
        self._announce(store)
        self._wake.set()

    def _on_unreadable(self, store: ReplicaStore, report: Unreadable) -> None:
        if is_unreadable(report.cause) and self._serving.get(report.partition) is store:
            self._mark_unreadable(store, report.partition, report.cause)

    def _mark_epoch_used(self, partition: PartitionId, epoch: Epoch) -> None:
        self._used_epochs[partition] = max(epoch, self._used_epochs.get(partition, Epoch(0)))
        self._assigned_at.pop(partition, None)
        self._wake.set()

    def _stop_serving_from(self, store: ReplicaStore) -> None:
        self._stop_serving([p for p, serving in self._serving.items() if serving is store])

    def _stop_serving(self, partitions: Iterable[PartitionId]) -> None:
        for partition in partitions:
            self._serving.pop(partition, None)
            self._publish_serving(partition, None)
            self._assigned_at.pop(partition, None)

    _reports: Final[Mapping[type[object], str]] = {
        Serving: "_on_serving",
        SteppedDown: "_on_stepped_down",
        TransferReady: "_on_transfer_ready",
        CannotLead: "_on_cannot_lead",
        Reconciled: "_on_reconciled",
        Reconfigured: "_on_reconfigured",
        Damaged: "_on_damaged",
        Resumed: "_on_resumed",
        Unreadable: "_on_unreadable",
    }
    """The name of the handler method for each `Report` type. Names are used so that subclasses can override the methods."""

    # --- suspicion

    def _suspect_stalled(self) -> None:
        for store in self._stalled():
            self._stall(store)
        before = monotonic() - self.retry_timeout_s
        for store in self.stores:
            store.fail_waiting(since=before)

    def _stalled(self) -> set[ReplicaStore]:
        """Return the replica stores whose drives are stalled, because a read hangs or the writer makes no progress.

        If most drives are slow, the machine is assumed to be overloaded. A slow write then marks a drive as stalled only if that
        drive had already stalled recently, or the drive judge avoids it.
        """
        now = monotonic()
        limit_s = timeouts.current.stall_s + self._scheduling_lag.allowance_s(now)
        slow = {store for store in self.stores if store.stalled_s(now) > limit_s}
        known = {s for s in self.stores if now < self._suspect_until.get(s.replica, 0.0)}
        are_many = 2 * len(slow | known) > len(self._stores)
        known |= {store for store in slow if store.replica in self._avoided}
        return self._hanging | (slow & known if are_many else slow)

    def _reject_if_full(self) -> None:
        """Reject writes to partitions in which most voters' drives are full, instead of letting those writes time out."""
        before = monotonic() - FULL_S
        full = {s.replica for s in self.stores if (s.full_since or before) < before}
        if not (full or self._unassigned or self._stuck):
            return
        stuck = with_majority_in(self._voters, full).union(
            filter(self._lacks_leader, self._unassigned)
        )
        if stuck != self._stuck:
            _log.warning("replicas_full", drives=sorted(full), partitions=len(stuck))
            if self._publish_full is not None:
                self._publish_full(stuck)
        self._stuck = stuck
        for store in self.stores:
            store.stuck = stuck
            if any(self._serving.get(partition) is store for partition in stuck):
                store.fail_waiting(since=before)

    def _lacks_leader(self, partition: PartitionId) -> bool:
        store = self._serving.get(partition)
        return store is None or not store.is_usable

    def _stall(self, store: ReplicaStore) -> None:
        """Bar a replica store on a stalled drive from leading for `suspect_s`, and fail its pending commands."""
        now = monotonic()
        if now >= self._suspect_until.get(store.replica, 0.0):
            _log.warning("replica_store_stalled", drive=store.replica)
        self._suspect_until[store.replica] = now + timeouts.current.suspect_s
        self._stop_serving_from(store)
        store.fail_waiting()

    def _may_lead(self) -> set[ReplicaId]:
        return {
            replica for replica in self._usable() - self._avoided if not self._is_condemned(replica)
        }

    def _usable(self) -> set[ReplicaId]:
        now = monotonic()
        return {
            store.replica
            for store in self.stores
            if store.is_usable and now >= self._suspect_until.get(store.replica, 0.0)
        }

    def _responding(self) -> set[ReplicaId]:
        """Return the local replicas that are usable and whose drives are not stalled at this moment.

        This includes replicas whose drives stalled recently and respond again. Those are chosen as leaders only as a last resort.
        """
        stalled = self._stalled()
        return {s.replica for s in self.stores if s.is_usable and s not in stalled}
