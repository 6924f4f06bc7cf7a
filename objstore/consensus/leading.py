"""The leader role: propose, replicate, commit, confirm reads and transfer leadership.

Entries are packed into messages only when the caller takes the next batch of work (`Ready`), so all proposals since the previous
batch are sent together. To confirm leadership for reads, the leader sends one empty append to every follower on behalf of all
pending reads, like ReadIndex in Raft. When every follower has all entries and the commit index, the leader sends nothing and has
no timer.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence

from objstore.consensus.following import Follower
from objstore.consensus.membership import NO_REPLICA, ReplicaId
from objstore.consensus.messages import (
    AppendReply,
    AppendRequest,
    Entry,
    EpochRefused,
    InstallImage,
    ReplicaImage,
    StateHash,
)
from objstore.consensus.progress import IMAGE, REPLICATE, Progress
from objstore.consensus.quorum import has_majority, majority_index
from objstore.consensus.ready import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    EntriesWanted,
    LogConfig,
    LogState,
    ReadState,
)
from objstore.model.errors import InvariantError, NotLeader, OperationAborted, SlowDown, check
from objstore.model.instant import Instant

__all__ = ["Leader", "Rejection"]

Rejection = NotLeader | SlowDown | OperationAborted
"""The reason why a proposal was rejected. It is returned, not raised. The proposal had no effect, so a retry is safe."""


class Leader(Follower):
    """The leader side of a replica: replication, commit and linearizable reads."""

    __slots__ = (
        "_durable",
        "_inflight_bytes",
        "_led_epoch",
        "_may_send",
        "_no_op_index",
        "_now",
        "_progress",
        "_reads_waiting",
        "_resend_at",
        "_round",
        "_rounds",
        "_transfer_announced",
        "_transfer_deadline",
        "_transfer_ready",
        "_transfer_target",
        "first_followers",
    )

    def __init__(self, config: LogConfig, state: LogState) -> None:
        super().__init__(config, state)
        self._durable = self._log.last_index
        self._no_op_index = self._led_epoch = 0
        self._progress: dict[ReplicaId, Progress] = {}
        self._inflight_bytes = 0
        self._may_send = False
        """Whether the leader has had input since it last built append requests. If not, it has no new request to send."""
        self._round = 0
        self._reads_waiting: list[object] = []
        self._rounds: deque[tuple[int, int, list[object]]] = deque()
        self._transfer_target = NO_REPLICA
        self._transfer_deadline = Instant(0)
        self._transfer_ready = NO_REPLICA
        self._transfer_announced = False
        self._resend_at: Instant | None = None
        self._now = Instant(0)
        self.first_followers: Sequence[ReplicaId] = ()
        """Voters that form a quorum with the leader. The driver may set them, and appends to the others then `can_wait`."""

    def followers(self) -> Iterable[tuple[ReplicaId, Progress]]:
        return sorted(self._progress.items())

    def known_durable(self, replica: ReplicaId) -> int:
        """Return the highest index up to which a replica's log is known to be durable and to match the leader's."""
        return self._match_of(replica)

    # --- proposing

    def propose(self, payloads: Sequence[object], now: Instant) -> int | Rejection:
        """Append one log entry for each payload. Return the index of the first entry, or the reason for rejecting the proposal.

        The proposal has succeeded once an entry with that index and the current epoch is applied. If this replica loses
        leadership before then, the outcome is unknown, because the next leader may still commit the proposal.
        """
        if self._role is not LEADER or self._transfer_target:
            return self._not_leader()
        first = self._log.last_index + 1
        size_bytes = 0
        for payload in payloads:
            if isinstance(payload, bytes):
                size_bytes += len(payload)
        if self._is_overloaded(len(payloads), size_bytes):
            return SlowDown()
        check(payloads, "a proposal needs a payload")
        epoch = self._epoch
        self._log.append(
            [Entry(epoch, index, payload) for index, payload in enumerate(payloads, first)]
        )
        self._inflight_bytes += size_bytes
        self._wake_for_request(now)
        return first

    def _not_leader(self) -> NotLeader:
        if self._transfer_target:
            return NotLeader("a leadership transfer is in progress", leader=self._transfer_target)
        if self._role is CANDIDATE:
            return NotLeader("the new leader is still taking over", leader=self.replica)
        return NotLeader(leader=self.leader)

    def _is_overloaded(self, entries: int, size_bytes: int) -> bool:
        """Return whether a proposal would exceed the limits on the number and total size of unapplied log entries.

        The size limit is ignored while the unapplied entries total 0 bytes, so that one oversized proposal can still be accepted.
        """
        waiting = self._log.last_index - self._applied
        return waiting + entries > self.config.inflight_entries_max or (
            self._inflight_bytes > 0
            and self._inflight_bytes + size_bytes > self.config.inflight_bytes_max
        )

    # --- rule 5: commit

    def _match_of(self, replica: ReplicaId) -> int:
        """Return the highest log index known to be durable on a replica, which may be the leader itself."""
        if replica == self.replica:
            return self._durable
        progress = self._progress.get(replica)
        return 0 if progress is None else progress.match

    def _try_commit(self) -> None:
        index = majority_index(self._membership.voters, self._match_of)
        if index > self._commit and self._may_commit(index):
            self._commit_to(index)

    def _may_commit(self, index: int) -> bool:
        """Return whether the entry at `index` is from the current epoch.

        As in Raft, only such an entry may be committed on the grounds that a majority has stored it.
        """
        return self._log.epoch_at(index) == self._epoch

    @property
    def _has_committed_no_op(self) -> bool:
        """Whether this replica is leader and has committed the no-op entry that starts its epoch (`DESIGN.md` rule 3)."""
        return self._role is LEADER and self._commit >= self._no_op_index

    @property
    def _is_commit_known(self) -> bool:
        """Whether a majority of the voters is known to have learned the leader's current commit index."""
        knowing = [
            peer for peer, each in self._progress.items() if each.commit_known >= self._commit
        ]
        return has_majority(self._membership.voters, (self.replica, *knowing))

    def send_commit_index(self, now: Instant) -> None:
        """Send the commit index to followers now, instead of waiting to include it in the next append or retransmission."""
        for progress in self._progress.values():
            if progress.state is REPLICATE and progress.commit_known < self._commit:
                progress.needs_heartbeat = True
                self._wake(now)

    # --- replication

    def _reset_progress(self, *, probe_next: int) -> None:
        """Start tracking the replication progress of replicas that joined the partition, and stop for those that left.

        `probe_next` is the log index of the first entry to send to a new replica.
        """
        peers = self.membership.peers_of(self.replica)
        self._progress = {
            peer: self._progress.get(peer) or Progress(next_index=probe_next) for peer in peers
        }

    def _has_something_to_send(self) -> bool:
        last, window, current = self._log.last_index, self.config.window_entries, self._round
        for progress in self._progress.values():
            if progress.needs_heartbeat or progress.round_sent < current:
                return True
            if progress.next <= last and progress.capacity(window) > 0:
                return True
        return False

    def _fill_appends(self) -> None:
        """Queue an append request for each follower that needs new entries, a heartbeat, or a leadership check for reads."""
        last, current = self._log.last_index, self._round
        first = self.first_followers if self._can_commit_with_first_followers() else ()
        for peer, progress in self._progress.items():
            if progress.next <= last or progress.round_sent < current or progress.needs_heartbeat:
                is_spare = bool(first) and peer not in first and progress.state is REPLICATE
                self._fill_append(peer, progress, can_wait=is_spare)

    def _can_commit_with_first_followers(self) -> bool:
        """Return whether they have acknowledged everything that they were sent. A slow one thus delays only one entry."""
        for peer in self.first_followers:
            progress = self._progress.get(peer)
            if (
                progress is None
                or progress.state is not REPLICATE
                or progress.match + 1 < progress.next
            ):
                return False
        return not self._rounds

    def _needed_after(self) -> int:
        """Return the highest log index that the leader has applied and that every in-sync follower has stored.

        The entries up to that index can be dropped from memory.
        """
        needed, held = self._applied, self._log.compacted_index
        for progress in self._progress.values():
            if progress.state is REPLICATE and held <= progress.match < needed:
                needed = progress.match
        return needed

    def _fill_append(self, peer: ReplicaId, progress: Progress, *, can_wait: bool) -> None:
        log, window = self._log, self.config.window_entries
        while progress.next <= log.last_index:
            capacity = progress.capacity(window)
            if capacity <= 0:
                break
            if progress.next <= log.compacted_index:
                self._request_older(peer, progress)
                break
            self._send_append(peer, progress, capacity, can_wait=can_wait)
        if progress.needs_heartbeat or progress.round_sent < self._round:
            self._send_append(peer, progress, 0)

    def _send_append(
        self, peer: ReplicaId, progress: Progress, entries_max: int, *, can_wait: bool = False
    ) -> None:
        """Send a follower an append request with up to `entries_max` entries. A request without entries is a heartbeat."""
        log, config = self._log, self.config
        previous = progress.next - 1
        if previous < log.compacted_index:  # noqa: PLR1730 the hot path
            previous = log.compacted_index
        entries: tuple[Entry, ...] = ()
        if entries_max:
            if entries_max > config.message_entries_max:  # noqa: PLR1730 the hot path
                entries_max = config.message_entries_max
            entries = log.batch_after(previous, entries_max, config.message_bytes_max)
        epoch = log.epoch_at(previous)
        if epoch is None:
            raise InvariantError("the entry before an append is not in the log")
        self._messages.append(
            AppendRequest(
                self.replica,
                peer,
                self._epoch,
                previous,
                epoch,
                self._commit,
                self._round,
                entries,
                can_wait,
            )
        )
        progress.round_sent = self._round
        progress.needs_heartbeat = False
        if entries:
            progress.sent(entries[-1].index)

    def _on_append_reply(self, message: AppendReply, now: Instant) -> None:
        progress = self._progress.get(message.source)
        if self._role is not LEADER or message.epoch != self._epoch or progress is None:
            return
        progress.heard_at = now
        if message.round > progress.round_acked:  # noqa: PLR1730 the hot path
            progress.round_acked = message.round
        if message.commit > progress.commit_known:  # noqa: PLR1730 the hot path
            progress.commit_known = message.commit
        if message.accepted:
            self._on_accepted(message, progress)
        elif message.index >= progress.match:
            self._on_conflict(message, progress)
        elif self.config.expects_rollback:  # The follower lacks entries that it acknowledged.
            self.peer_restarted(message.source, now)
        if self._rounds:
            self._confirm_reads()
        if self._transfer_target:
            self._announce_transfer()
        self._wake(now)

    def _on_accepted(self, message: AppendReply, progress: Progress) -> None:
        if message.index > self._log.last_index:
            raise InvariantError("a follower acknowledged what was never sent")
        if progress.accepted(message.index) and progress.match > self._commit:
            self._try_commit()

    def _on_conflict(self, message: AppendReply, progress: Progress) -> None:
        """Handle a rejected append by moving the follower's next index back to where the logs may match.

        If that position is before the leader's first entry in memory, the leader cannot compare the logs. It then resends
        everything after the follower's commit index if it keeps older entries on disk, or else sends a replica image.
        """
        found = self._log.find_conflict(index=message.index, epoch=message.hint_epoch)
        if found is not None:
            probe_next = found[0] + 1
        else:
            probe_next = (
                message.commit + 1 if self.config.has_history else self._log.compacted_index
            )
        progress.rejected(probe_next=probe_next)

    def peer_restarted(self, peer: ReplicaId, now: Instant) -> None:
        """Forget how much of the log a restarted follower has, and query its log position again.

        The follower may have lost entries that it acknowledged, because a failing filesystem can report success for its last
        sync. Even so, the leader's commit index does not move back. Call this after delivering all messages that the follower
        sent before its restart.
        """
        if peer in self._progress:
            progress = self._progress[peer] = Progress(next_index=self._log.last_index + 1)
            progress.needs_heartbeat = True
            self._wake(now)

    def _on_epoch_refused(self, message: EpochRefused, now: Instant) -> None:  # noqa: ARG002 common handler signature
        """Step down because a peer has voted for a leader in a higher epoch (`DESIGN.md` rule 1)."""
        if message.epoch > self._epoch and self._role is not FOLLOWER:
            self._hint = (message.epoch, message.leader)
            self._become_follower("a replica has promised a higher epoch")

    # --- timers

    def _wake(self, now: Instant) -> None:
        """Note that the leader may have append requests to send, and start or stop the retransmission timer as needed."""
        self._now = now
        self._may_send = True
        self._arm_timer()

    def _arm_timer(self) -> None:
        """Start the retransmission timer if the leader awaits a response from a follower, and otherwise stop it."""
        if not self._awaits_responses():
            self._resend_at = None
        elif self._resend_at is None:
            self._resend_at = Instant(self._now + self.config.resend_ms)

    def _wake_for_request(self, now: Instant) -> None:
        """After a new proposal or read, note that append requests must be sent, and start the retransmission timer."""
        self._now = now
        self._may_send = True
        if self._resend_at is None and self._progress:
            self._resend_at = Instant(now + self.config.resend_ms)

    def _awaits_responses(self) -> bool:
        if not self._progress:
            return False
        if self._rounds or self._reads_waiting or self._transfer_target:
            return True
        last, commit = self._log.last_index, self._commit
        for progress in self._progress.values():  # noqa: SIM110 the hot path
            if progress.match < last or progress.commit_known < commit:
                return True
        return False

    def _resend(self, now: Instant) -> None:
        """Handle a retransmission timeout by resending to lagging followers.

        This also aborts any leadership transfer, or transfer of a replica image, that has passed its deadline.
        """
        armed_at = (self._resend_at or now) - self.config.resend_ms
        for progress in self._progress.values():
            if progress.state is IMAGE and now >= progress.image_deadline:
                progress.end_image()
            behind = progress.match < self._log.last_index
            is_silent = progress.heard_at <= armed_at
            if behind and is_silent:  # a responding follower is only slow
                progress.timed_out()
            # While writes continue, the next append carries the commit index.
            lacks_commit = is_silent and progress.commit_known < self._commit
            progress.needs_heartbeat = behind or lacks_commit or progress.round_acked < self._round
        self._resend_at = None
        self._expire_transfer(now)
        self._wake(now)

    # --- rule 6: reads

    def request_read(self, context: object, now: Instant) -> NotLeader | SlowDown | None:
        """Ask a majority to confirm that this replica is still the leader, so that it can serve a linearizable read.

        `context` identifies the read. A later batch of work (`Ready`) returns it in `reads` on success, or in `reads_dropped` if
        leadership was lost.
        """
        if self._role is not LEADER:
            return self._not_leader()
        if self._is_only_voter:
            self._reads.append(ReadState(context, self._read_index()))
            return None
        if len(self._reads_waiting) >= self.config.pending_reads_max:
            return SlowDown()
        self._reads_waiting.append(context)
        self._wake_for_request(now)
        return None

    def _read_index(self) -> int:
        """Return the log index that must be applied before a read is served, like ReadIndex in Raft.

        This is the commit index, or the index of the no-op entry that started this leader's epoch, whichever is higher.
        """
        return max(self._commit, self._no_op_index)

    def _open_round(self) -> None:
        """Start one round of heartbeats that confirms leadership for all waiting reads, unless a round is already in flight."""
        if self._reads_waiting and not self._rounds:
            self._round += 1
            self._rounds.append((self._round, self._read_index(), self._reads_waiting))
            self._reads_waiting = []

    def _confirm_reads(self) -> None:
        while self._rounds and self._is_confirmed(self._rounds[0][0]):
            _, index, contexts = self._rounds.popleft()
            self._reads.extend(ReadState(context, index) for context in contexts)

    def _confirm_reads_locally(self) -> None:
        """Confirm all pending reads without asking peers. Only for a replica that is the sole voter (`DESIGN.md` rule 6)."""
        self._confirm_reads()
        self._open_round()
        self._confirm_reads()

    def _is_confirmed(self, round_number: int) -> bool:
        """Return whether a majority has answered this round of heartbeats, which confirms leadership (`DESIGN.md` rule 6)."""
        agreed = [self.replica]
        for peer, progress in self._progress.items():
            if progress.round_acked >= round_number:
                agreed.append(peer)
        return has_majority(self._membership.voters, agreed)

    # --- rule 7: old entries and images

    def _request_older(self, peer: ReplicaId, progress: Progress) -> None:
        """Arrange for a follower to catch up when the log entries that it needs are no longer in memory.

        If old entries are kept on disk, ask the caller to read them, unless the follower is unresponsive. If old entries are not
        kept, ask the caller for an image of the partition.
        """
        if not self.config.has_history:
            self._request_image(peer, progress)
            return
        progress.wait_for_entries()
        if not progress.is_unresponsive:
            self._entries_wanted.append(EntriesWanted(peer, progress.next - 1))
            self._may_have_rare_output = True

    def send_entries(
        self, wanted: EntriesWanted, epoch: int, entries: Sequence[Entry], now: Instant
    ) -> None:
        """Send a lagging follower the old log entries that the caller has read from disk, as the leader requested in `wanted`.

        `epoch` is the epoch of the entry just before `entries`. The entries must already be applied, because only such entries
        are certain to be the same on every replica. If `entries` is empty, the leader asks the caller for a replica image to
        send instead.
        """
        progress = self._progress.get(wanted.target)
        if progress is None or progress.state is IMAGE:
            return
        self._now = now
        if not entries:
            self._request_image(wanted.target, progress)
            return
        check(entries[0].index == wanted.after + 1, "other entries than those that were wanted")
        check(entries[-1].index <= self._applied, "entries were read that are not applied")
        self._send(
            AppendRequest(
                self.replica,
                wanted.target,
                self._epoch,
                wanted.after,
                epoch,
                self._commit,
                self._round,
                tuple(entries),
            )
        )
        progress.round_sent = self._round

    def _request_image(self, peer: ReplicaId, progress: Progress) -> None:
        deadline = Instant(self._now + self.config.image_ms)
        progress.needs_image(index=self._log.compacted_index, deadline=deadline)
        self._images_wanted.append(peer)
        self._trace("image_wanted", peer=peer, first_held=self._log.compacted_index + 1)

    def send_image(self, target: ReplicaId, image: ReplicaImage, now: Instant) -> None:
        """Send a lagging replica the image that the caller has created in response to `Ready.images_wanted`.

        `image` must come from the `image_point` method. A replica that is not the leader, for example after stepping down,
        drops the image unless `target` is the candidate that it voted for.
        """
        progress = self._progress.get(target)
        if progress is not None:
            deadline = Instant(now + self.config.image_ms)
            progress.needs_image(index=image.index, deadline=deadline)
        elif target != self._leader or target == self.replica:
            self._trace("image_dropped", target=target, index=image.index)
            return
        self._send(InstallImage(self.replica, target, self._epoch, image))

    def report_image_failed(self, target: ReplicaId, now: Instant) -> None:
        """Report that a replica image could not be sent to a follower. The leader then probes that follower's log again."""
        progress = self._progress.get(target)
        if progress is not None and progress.state is IMAGE:
            progress.end_image()
            self._wake(now)

    # --- leadership transfer

    def transfer_leadership(self, target: ReplicaId, now: Instant) -> Rejection | None:
        """Start a leadership transfer to `target`, and reject new proposals until the transfer ends.

        Once `target` has the whole log, this replica asks the caller to assign `target` as leader (`Ready.transfer_to`). If the
        transfer times out, this replica accepts proposals again.
        """
        if self._role is not LEADER or self._transfer_target:
            return self._not_leader()
        if target == self.replica or not self.membership.is_voter(target):
            return OperationAborted(
                "leadership can only be transferred to another voter", replica=target
            )
        self._transfer_target = target
        self._transfer_deadline = Instant(now + self.config.transfer_ms)
        self._transfer_announced = False
        self._announce_transfer()
        self._wake(now)
        return None

    def _announce_transfer(self) -> None:
        """Tell the caller, in `Ready.transfer_to`, that the target of a leadership transfer can take over.

        This happens once per transfer, as soon as the whole log is committed and the target has stored all of it.
        """
        progress = self._progress.get(self._transfer_target)
        if progress is None or self._transfer_announced:
            return
        if progress.match == self._log.last_index == self._commit:
            self._transfer_ready = self._transfer_target
            self._may_have_rare_output = True
            self._transfer_announced = True

    def _expire_transfer(self, now: Instant) -> None:
        if self._transfer_target and now >= self._transfer_deadline:
            self._trace("hand_over_ended", target=self._transfer_target)
            self._transfer_target = self._transfer_ready = NO_REPLICA

    # --- state digests

    def report_state_hash(self, index: int, digest: bytes) -> None:
        """Record the checksum of this replica's applied state at a log index. A leader also sends it to followers to check."""
        self._store_state_hash(index, digest)
        if self._role is LEADER:
            for peer in self._progress:
                self._send(StateHash(self.replica, peer, self._epoch, index, digest))

    # --- stepping down

    def _clear_role_state(self) -> None:
        self._reads_dropped.extend(self._reads_waiting)
        for _, _, contexts in self._rounds:
            self._reads_dropped.extend(contexts)
        self._reads_waiting = []
        self._rounds.clear()
        self._progress = {}
        self._inflight_bytes = 0
        self._transfer_target = self._transfer_ready = NO_REPLICA
        self._resend_at = None
