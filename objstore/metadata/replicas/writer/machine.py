"""The state machine for all replicas in one catalog file: processes a batch of events in one transaction.

Its outputs are consensus messages for other replicas, command results for the callers, and reports that notify `ReplicaHost` of a
change in a replica's state, such as gaining or losing leadership.

It drives the partition logs by the contract of `objstore.consensus.ready`: persist, send, apply, advance. A `Ready` is one log's
batch of pending work, as in etcd's Raft library. A round takes the `Ready` of every log in the file, and persists and applies
them in one transaction. The machine has no thread or clock of its own, so tests can interleave several machines freely.

Three optimizations go beyond the contract and are safe:

* A leader sends appends before its own COMMIT, unless the `Ready` carries a vote, a truncation or an image. Its own copy counts
  toward the quorum only after `advance`. If it crashes before the COMMIT, it lacks the entry and cannot propose in that epoch
  again. Appends also wait if the `Ready` has committed entries: a follower must not serve a read of those before the leader can.
* A follower acknowledges that an entry is durable, not that it is applied. Committed entries wait in a backlog
  (`PartitionReplica.behind`) until there are enough for one larger transaction or the file is idle, so rows that every entry
  changes are written once. A replica applies everything before it leads or sends a replica image.
* A transaction that only applies entries is committed without its own fsync. The entries are already durable earlier in the same
  WAL, and the applied index is stored in the same transaction as the state. After a power failure, WAL recovery keeps a prefix,
  so a lost transaction is applied again from the log. No durable transaction can follow a lost one, because an fsync covers
  everything written before it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import apsw

from objstore.consensus import Epoch, Message, PartitionLog, Ready, ReplicaId, ReplicaImage, Role
from objstore.consensus.log_positions import LogPosition
from objstore.consensus.messages import AppendRequest, InstallImage
from objstore.consensus.progress import IMAGE
from objstore.metadata.replicas.events import (
    Bootstrap,
    CannotLead,
    Damaged,
    Deliver,
    Event,
    Force,
    ImageRead,
    InspectLogs,
    Lead,
    LeaderChanged,
    MachineOutput,
    Proposal,
    Reconcile,
    Reconciled,
    Reconfigured,
    Rejoined,
    Resume,
    Resumed,
    Serving,
    Stage,
    SteppedDown,
    TransferLeadership,
    TransferReady,
    Unreadable,
)
from objstore.metadata.replicas.leaders_and_voters.partition_plan import keeps_quorum, next_change
from objstore.metadata.replicas.log import ReplicaLog, is_one_statement
from objstore.metadata.replicas.partition import (
    PartitionReplica,
    Pending,
    encode_commands,
    log_config,
)
from objstore.metadata.replicas.writer.apply_speed import ApplyPace
from objstore.metadata.replicas.writer.applying import DamagedError, EntryApplier, PoisonError
from objstore.metadata.replicas.writer.backlog import ApplyBacklog
from objstore.metadata.replicas.writer.image_installer import ImageInstaller
from objstore.metadata.replicas.writer.lag_limit import LagLimit
from objstore.metadata.replicas.writer.log_retention import LogHistory
from objstore.metadata.replicas.writer.settled import SettledReplicas
from objstore.metadata.replicas.writer.transaction import Transaction
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.model.errors import DriveUnavailable, InvariantError, ObjstoreError
from objstore.model.instant import Clock, Instant
from objstore.model.names import PartitionId
from objstore.sqlite.full_errors import FullErrorTranslator

__all__ = ["ReplicaMachine"]

_DIVERGED: Final = "its state differs from that of another replica"
READERS_MS: Final = 2_000


class ReplicaMachine:
    """Drives all partition replicas in one catalog file. Use it from one thread at a time."""

    def __init__(
        self,
        connection: apsw.Connection,
        replica: ReplicaId,
        outlet: MachineOutput,
        permit: PackingPermit | None = None,
    ) -> None:
        self.replica = replica
        self._full_errors = FullErrorTranslator(connection)
        self._transaction = Transaction(connection)
        self._outlet = outlet
        self._log = ReplicaLog(connection)
        self._log.create()
        self.promises = self._log.promises
        self.settled = SettledReplicas()
        self.history = LogHistory(replica, self._log)
        inline_ids = InlineIds(connection)
        self._applier = EntryApplier(connection, self._log, inline_ids, permit)
        self.installer = ImageInstaller(connection, self._log, inline_ids, permit)
        self._replicas: dict[PartitionId, PartitionReplica] = {}
        self._damaged: dict[PartitionId, str] = {}
        self._dirty: dict[PartitionId, None] = {}
        self._deadlines: dict[PartitionId, Instant] = {}
        self._proposals: dict[PartitionId, list[Proposal]] = {}
        self._lag_limit = LagLimit(replica)
        self._bootstraps: list[Bootstrap] = []
        self._staging: list[Stage] = []
        self._readies: list[tuple[PartitionReplica, Ready]] = []
        self.backlog = ApplyBacklog(replica, ApplyPace(connection))
        self._unannounced: dict[PartitionId, PartitionReplica] = {}
        """The leader replicas whose commit index has advanced. They send it to their followers when the writer is next idle."""
        self.read_at = Instant(0)
        self.clock: Clock | None = None
        """The clock with which a leader timestamps log entries. Only a cluster sets it, because its nodes' clocks differ."""
        self._handlers: dict[type[object], Callable[..., None]] = {
            Proposal: self._on_proposal,
            Deliver: self._on_deliver,
            Lead: self._on_lead,
            LeaderChanged: self._on_other_leader,
            Reconcile: self._on_reconcile,
            TransferLeadership: self._on_transfer,
            Rejoined: self._on_rejoined,
            Force: self._on_force,
            Resume: self._on_resume,
            Bootstrap: lambda event, _now: self._bootstraps.append(event),
            Stage: lambda event, _now: self._staging.append(event),
            ImageRead: self._on_image_read,
            InspectLogs: lambda event, _now: event.inspect(self.replicas()),
        }

    # --- inputs

    def take(self, event: Event, now: Instant) -> None:
        """Process an incoming event in memory. Later calls of `work` perform the resulting writes and send the messages."""
        self._handlers[type(event)](event, now)

    def next_deadline(self) -> Instant | None:
        """Return the time at which the next retransmission timer of a partition log expires."""
        return min(self._deadlines.values(), default=None)

    def handle_timers(self, now: Instant) -> None:
        """Fire the expired timers of the partition logs, so that the logs retransmit unacknowledged consensus messages."""
        for partition, deadline in list(self._deadlines.items()):
            if now >= deadline:
                self._replicas[partition].log.handle_timer(now)
                self._mark_dirty(self._replicas[partition])

    def replicas(self) -> dict[PartitionId, PartitionLog]:
        """Return the in-memory consensus log of each partition replica that has been loaded, for inspection."""
        return {partition: replica.log for partition, replica in self._replicas.items()}

    def image_point(self, partition: PartitionId) -> ReplicaImage | None:
        """Return the metadata for an image of a partition. None if its replica is not loaded or has an apply backlog."""
        replica = self._replicas.get(partition)
        return None if replica is None or replica.behind else replica.log.image_point()

    def position(self, partition: PartitionId, *, is_running: bool) -> LogPosition | None:
        replica = self._replicas.get(partition)
        if replica is None:
            return None
        return replica.log.position(can_read=is_running and not replica.behind)

    def log_of(self, partition: PartitionId) -> PartitionLog | None:
        replica = self._replicas.get(partition)
        return None if replica is None else replica.log

    def has_cleanup(self, now: Instant) -> bool:
        """Return whether `clean_up` has work: obsolete log entries, or the rows of a received replica image."""
        return self.installer.has_cleanup(now) or self.history.has_surplus(now)

    @property
    def is_behind(self) -> bool:
        """Whether any replica has committed entries that it has not applied yet."""
        return bool(self.backlog.lagging)

    @property
    def has_idle_work(self) -> bool:
        """Whether a replica has committed log entries left to apply, or a leader has yet to send its new commit index."""
        return bool(self.backlog.lagging or self._unannounced)

    def has_readers(self, now: Instant) -> bool:
        """Return whether idle work helps reads: a leader has served one lately, or a settled follower has a backlog."""
        return now < self.read_at + READERS_MS or any(map(self.settled.get, self.backlog.lagging))

    # --- one round

    def prepare(self, now: Instant) -> None:
        """Do the first step of `work`, which outputs the messages that need not wait for the transaction."""
        if not self._readies:
            self._propose(now)
            self._collect()

    def work(self, now: Instant) -> bool:
        """Do the pending work of all replicas in one transaction: propose, persist, apply and send. Return False if idle.

        Raises `apsw.FullError` if the drive is full. Nothing was written then, and the next call retries the same work. After any
        other `apsw.Error` the outcome is unknown, and the file must not be used again.
        """
        self.prepare(now)
        self.backlog.choose_due(self._readies)
        if not (self._readies or self._bootstraps or self._staging or self.backlog.applying):
            return False
        self._commit(now)
        self._finish(now)
        return True

    def use_idle_time(self, now: Instant, *, is_long: bool) -> None:
        """Do deferred work: leaders send their commit index, and the oldest backlogs are scheduled to be applied.

        Followers thus learn that their whole log is committed and apply it, which they need in order to serve local reads.
        Without reads, a short pause serves only the followers that have learned so. Otherwise each would set off further leaders.
        """
        if not (is_long or now < self.read_at + READERS_MS):
            self.backlog.choose_first(
                one for p, one in self.backlog.lagging.items() if self.settled.get(p)
            )
            return
        leaders, self._unannounced = self._unannounced, {}
        for replica in leaders.values():
            replica.log.send_commit_index(now)
            self._mark_dirty(replica)
        self.backlog.catch_up()

    def clean_up(self, now: Instant) -> None:
        """Delete one batch of obsolete log entries, and do one step of `ImageInstaller`. Raises the same errors as `work`."""
        try:
            with self._full_errors:
                self._transaction.begin(is_synced=bool(self.installer.installing))
                self.installer.clean_up()
                self.history.shorten(now)
                self._transaction.commit()
        except apsw.FullError:
            self._roll_back()
            raise
        if installed := self.installer.cleaned_up():
            self._acknowledge_install(*installed, now)

    def _acknowledge_install(
        self, partition: PartitionId, image: ReplicaImage, now: Instant
    ) -> None:
        """Reload a replica that has installed an image in steps, and let it respond to the leader's request at last."""
        self._outlet.report(Reconfigured(partition, image.membership))
        if replica := self._replica(partition):
            log = replica.log
            log.receive(InstallImage(log.leader, self.replica, log.epoch, image), now)
            self._mark_dirty(replica)

    def _propose(self, now: Instant) -> None:
        proposals, self._proposals = self._proposals, {}
        stamp = None if self.clock is None else self.clock.now()
        for partition, batch in proposals.items():
            replica = self._replica(partition)
            if replica is None:
                cause = DriveUnavailable("this replica is out of service", partition=partition)
                self._reject(batch, cause)
                continue
            if replica.ranked_for is not (membership := replica.log.membership):
                replica.ranked_for = membership
                replica.log.first_followers = self._outlet.first_followers(
                    partition, membership.voters
                )
            parts, waiting = self._lag_limit.split(replica, batch, now)
            if waiting:
                self._proposals[partition] = waiting
            for part in parts:
                commands: Any = tuple(item.command for item in part)
                index = replica.log.propose([encode_commands(commands, stamp)], now)
                if isinstance(index, int):
                    replica.pending[index] = Pending(replica.log.epoch, [p.ticket for p in part])
                    self._mark_dirty(replica)
                else:
                    self._reject(part, index)

    def _collect(self) -> None:
        dirty, self._dirty = self._dirty, {}
        for partition in dirty:
            replica = self._replicas.get(partition)
            if replica is None:
                continue
            ready = replica.log.next_ready()
            if ready is None:
                self.settled.update(replica)
            elif ready.image and self.installer.defer(partition, ready.image, ready.hard_state):
                self._unload(partition)
            else:
                if ready.must_persist:
                    self.settled.withdraw(partition)
                self.backlog.record_ready(replica, ready)
                self._readies.append((replica, ready))
                if ready.may_send_appends_early and not ready.committed:
                    for message in ready.messages:
                        if isinstance(message, AppendRequest):
                            self._outlet.send(partition, message)

    def _commit(self, now: Instant) -> None:
        """Persist and apply the pending work of all partition logs in one transaction.

        If a command fails unexpectedly or a replica is damaged, roll back and repeat without that command or replica.
        """
        while True:
            self._applier.results, self._applier.hashes = [], []
            try:
                with self._full_errors:
                    self._attempt(now)
            except PoisonError as poison:
                self._roll_back()
                self._applier.poisoned.add(poison.at)
            except DamagedError as damage:
                self._roll_back()
                self._stop_replica(damage.partition, str(damage))
            except apsw.FullError:
                self._roll_back()
                raise
            else:
                self._applier.poisoned.clear()
                return

    def _attempt(self, now: Instant) -> None:
        is_synced = bool(self._bootstraps) or any(ready.must_persist for _, ready in self._readies)
        if not (is_synced or self._staging or self.backlog.applying):
            return
        has_other_writes = bool(self._bootstraps or self._staging or self.backlog.applying)
        is_one = not has_other_writes and is_one_statement([ready for _, ready in self._readies])
        self._transaction.begin(is_synced=is_synced, is_one_statement=is_one)
        for found in self._bootstraps:
            self._log.bootstrap(found.memberships)
        for replica, ready in self._readies:
            if ready.image is not None:
                self.installer.install(replica.partition, ready.image)
                replica.applier = None
        self._log.persist_all((replica.partition, ready) for replica, ready in self._readies)
        for replica in self._applier.apply(self.backlog) if self.backlog.applying else ():
            if self.settled.on_applying is not None:
                self.settled.on_applying(replica.partition, replica.behind[: replica.applied_count])
            if replica.is_compaction_due:
                self.history.compact(replica, now)
        # Stage after installing, so that a new transfer cannot overwrite an image that is about to be installed.
        for stage in self._staging:
            self.installer.store(stage, now)
        self._transaction.commit()

    def _roll_back(self) -> None:
        for replica in self._replicas.values():
            replica.applier = None
        self._transaction.roll_back()

    def _finish(self, now: Instant) -> None:
        """Deliver command results, send consensus messages and advance the partition logs. Runs after the COMMIT."""
        readies, self._readies = self._readies, []
        applied = self.backlog.record_applied()
        bootstraps, self._bootstraps = self._bootstraps, []
        staging, self._staging = self._staging, []
        results, self._applier.results = self._applier.results, []
        for ticket, answer in results:
            self._outlet.answer(ticket, answer)
        for found in bootstraps:
            found.done()
        for stage in staging:
            self.installer.confirm(stage, now)
        for replica, ready in readies:
            self._finish_ready(replica, ready, now)
        for replica in applied:
            self.settled.update(replica)
        for reply in self.backlog.release_replies():
            self._outlet.send(*reply)
        self._compare_hashes()
        for replica, _ in readies:
            if replica.log.is_diverged:
                self._stop_replica(replica.partition, _DIVERGED)

    def _finish_ready(self, replica: PartitionReplica, ready: Ready, now: Instant) -> None:
        partition, log = replica.partition, replica.log
        is_early = ready.may_send_appends_early and not ready.committed
        for message in ready.messages:
            is_sent = is_early and isinstance(message, AppendRequest)
            if not (is_sent or self.backlog.throttle.withholds(partition, message)):
                self._outlet.send(partition, message)
        log.advance(ready)
        if ready.committed and log.role is Role.LEADER:
            self._unannounced[partition] = replica
        if log.membership is not replica.membership:
            replica.membership = log.membership
            self._outlet.report(Reconfigured(partition, log.membership))
        if ready.soft_state is not None:
            self._on_role(replica, now)
        self._on_reads(replica, ready)
        if ready.transfer_to:
            self._outlet.report(TransferReady(partition, log.epoch, ready.transfer_to))
        for target in ready.images_wanted:
            self._outlet.copy(partition, target)
        self.history.send(replica, ready.entries_wanted, now)
        self._mark_dirty(replica)

    def _compare_hashes(self) -> None:
        """Give each partition log the hash of its newly applied state, and stop any replica whose hash differs from a peer's."""
        hashes, self._applier.hashes = self._applier.hashes, []
        for replica, index, digest in hashes:
            replica.log.report_state_hash(index, digest)
            if replica.log.is_diverged:
                self._stop_replica(replica.partition, _DIVERGED)
            else:
                self._mark_dirty(replica)

    def _on_role(self, replica: PartitionReplica, now: Instant) -> None:
        log = replica.log
        if log.role is Role.LEADER:
            log.request_read(int(log.epoch), now)
            return
        replica.opening = None
        if log.role is Role.FOLLOWER:
            self._drop_pending(replica)
            self._outlet.report(SteppedDown(replica.partition, log.epoch))

    def _on_reads(self, replica: PartitionReplica, ready: Ready) -> None:
        """Report that a new leader can serve requests, once it has applied every write that earlier leaders acknowledged."""
        for read in ready.reads:
            if isinstance(read.context, int):
                replica.opening = (Epoch(read.context), read.index)
        if replica.opening is not None and replica.log.applied_index >= replica.opening[1]:
            epoch, _ = replica.opening
            replica.opening = None
            self._outlet.report(Serving(replica.partition, epoch, replica.log.membership))

    def _drop_pending(self, replica: PartitionReplica) -> None:
        """Fail a replica's pending commands with an "outcome unknown" error, because the next leader may still commit them."""
        for pending in replica.pending.values():
            for ticket in pending.tickets:
                self._outlet.answer(ticket, DriveUnavailable("the outcome is unknown"))
        replica.pending.clear()

    # --- events

    def _on_proposal(self, event: Proposal, _now: Instant) -> None:
        self._proposals.setdefault(event.partition, []).append(event)

    def _on_deliver(self, event: Deliver, now: Instant) -> None:
        for partition, message in event.messages:
            replica = self._replica(partition)
            if replica is None or self._is_stale_image(partition, message):
                continue
            try:
                replica.log.receive(message, now)
            except InvariantError as error:
                self._stop_replica(partition, str(error))
                continue
            self._mark_dirty(replica)

    def _is_stale_image(self, partition: PartitionId, message: Message) -> bool:
        """Return whether a message asks to install a replica image whose rows are missing. If so, the caller drops the message.

        The rows arrive before the message, so they are missing if a newer transfer has replaced them in between.
        """
        return isinstance(message, InstallImage) and not self.installer.has_staged(
            partition, message.snapshot.index
        )

    def _on_lead(self, event: Lead, now: Instant) -> None:
        replica = self._replica(event.partition)
        if replica is None:
            self._outlet.report(CannotLead(event.partition, event.epoch, Epoch(0)))
            return
        log = replica.log
        if log.become_leader(event.epoch, now) is not None:
            self._outlet.report(CannotLead(event.partition, event.epoch, log.epoch))
        self._mark_dirty(replica)

    def _on_force(self, event: Force, _now: Instant) -> None:
        replica = self._replica(event.partition)
        if replica is not None:
            replica.log.force_membership(event.epoch)
            self._mark_dirty(replica)

    def _on_resume(self, event: Resume, _now: Instant) -> None:
        if self._damaged.pop(event.partition, None) is not None:
            self._outlet.report(Resumed(event.partition))

    def _on_other_leader(self, event: LeaderChanged, _now: Instant) -> None:
        replica = self._replicas.get(event.partition)
        if replica is not None:
            replica.log.observe_leader(event.epoch, event.leader)
            self._mark_dirty(replica)

    def _on_reconcile(self, event: Reconcile, now: Instant) -> None:
        replica = self._replica(event.partition)
        if replica is None or replica.log.role is not Role.LEADER:
            return
        log = replica.log
        change = next_change(
            log.membership,
            event.wanted,
            self.replica,
            has_caught_up=lambda peer: log.known_durable(peer) >= log.commit_index,
            gone=event.gone,
            offline=event.offline,
            demoted=event.demoted,
        )
        if change is not None and keeps_quorum(log.membership, change, event.offline):
            log.propose_change(change, now)
            self._mark_dirty(replica)
        self._outlet.report(Reconciled(event.partition, log.membership))

    def _on_transfer(self, event: TransferLeadership, now: Instant) -> None:
        replica = self._replicas.get(event.partition)
        progress = None if replica is None else dict(replica.log.followers()).get(event.target)
        # A target that awaits an image cannot catch up in time, and the attempt would block writes.
        if replica is None or (progress is not None and progress.state is IMAGE):
            return
        if replica.log.transfer_leadership(event.target, now) is None:
            self._mark_dirty(replica)

    def _on_rejoined(self, event: Rejoined, now: Instant) -> None:
        replica = self._replicas.get(event.partition)
        if replica is not None:
            replica.log.peer_restarted(event.replica, now)
            self._mark_dirty(replica)

    def _on_image_read(self, event: ImageRead, now: Instant) -> None:
        if event.damage is not None:
            self._outlet.report(Unreadable(event.partition, event.damage))
        replica = self._replicas.get(event.partition)
        if replica is None:
            return
        epoch, leader = self.promises.get(event.partition, (Epoch(0), self.replica))
        if event.image is None:
            replica.log.report_image_failed(event.target, now)
        elif leader not in {self.replica, event.target}:
            # An image is committed state, so a former leader can deliver it for the current one, which gets the response.
            request = InstallImage(leader, event.target, epoch, event.image)
            self._outlet.send(event.partition, request)
        else:
            replica.log.send_image(event.target, event.image, now)
        self._mark_dirty(replica)

    # --- replicas

    def _replica(self, partition: PartitionId) -> PartitionReplica | None:
        """Return the replica of a partition, opening it if necessary, or None if it is damaged or is installing an image."""
        replica = self._replicas.get(partition)
        if (
            replica is not None
            or partition in self._damaged
            or partition in self.installer.installing
        ):
            return replica
        try:
            log = PartitionLog(log_config(self.replica), self._log.load(partition))
        except ObjstoreError as error:
            self._stop_replica(partition, str(error))
            return None
        replica = self._replicas[partition] = PartitionReplica(partition, log, log.membership)
        return replica

    def _stop_replica(self, partition: PartitionId, cause: str) -> None:
        self._damaged[partition] = cause
        self._unload(partition)
        self._outlet.report(Damaged(partition, cause))

    def _unload(self, partition: PartitionId) -> None:
        self.settled.forget(partition)
        self._unannounced.pop(partition, None)
        self._deadlines.pop(partition, None)
        replica = self._replicas.pop(partition, None)
        self._readies = [item for item in self._readies if item[0].partition != partition]
        self.backlog.forget(partition)
        if replica is not None:
            self._drop_pending(replica)

    def _mark_dirty(self, replica: PartitionReplica) -> None:
        partition, log = replica.partition, replica.log
        self._dirty[partition] = None
        deadline = log.next_deadline()
        if deadline is None:
            self._deadlines.pop(partition, None)
        else:
            self._deadlines[partition] = deadline

    def _reject(self, batch: Sequence[Proposal], error: ObjstoreError) -> None:
        for item in batch:
            self._outlet.answer(item.ticket, error)
