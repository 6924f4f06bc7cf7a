"""The partition log: one replica's state machine for a replicated log, without any I/O.

The inputs are messages, proposals and timers, with the time as an argument. The output is a `Ready` with everything to
persist, send and apply. See `objstore.consensus.ready` for the contract, and `objstore/consensus/DESIGN.md` for the rules and
why they hold.

Guarantee: an entry that was ever in `Ready.committed` on any replica stays at its index on all replicas, provided that fewer than
a majority of the replicas lose their stored state and every caller follows the contract. No guarantee depends on a clock. The
`now` argument only schedules retransmissions, and must be monotonic.

The log does not choose leaders (the control store assigns them), detect failures, encode or persist.
"""

from __future__ import annotations

from collections.abc import Sequence

from objstore.consensus.log_positions import LogPosition
from objstore.consensus.membership import NO_REPLICA, ReplicaId
from objstore.consensus.messages import (
    AppendReply,
    AppendRequest,
    Entry,
    Epoch,
    EpochRefused,
    FetchReply,
    FetchRequest,
    InstallImage,
    Message,
    PromiseReply,
    PromiseRequest,
    StateHash,
    entries_size,
)
from objstore.consensus.ready import (
    CANDIDATE,
    LEADER,
    HardState,
    LogConfig,
    LogState,
    ReadState,
    Ready,
    SoftState,
)
from objstore.consensus.takeover import Candidate
from objstore.model.errors import InvariantError
from objstore.model.instant import Instant

__all__ = ["PartitionLog"]

_NO_EPOCH = Epoch(0)

_RESPONSES = frozenset((PromiseReply, FetchReply, AppendReply, EpochRefused, StateHash))
"""The response message types. A response from an old epoch is ignored, whereas a request from an old epoch gets a rejection."""

_HANDLERS: dict[type[object], str] = {
    PromiseRequest: "_on_promise_request",
    PromiseReply: "_on_promise_reply",
    FetchRequest: "_on_fetch_request",
    FetchReply: "_on_fetch_reply",
    InstallImage: "_on_install_image",
    EpochRefused: "_on_epoch_refused",
    StateHash: "_on_state_hash",
}
"""The name of the handler method for each message type. Storing bound methods would create a reference cycle in every replica.

Append requests and replies, which are nearly all messages, are dispatched without this table.
"""


class PartitionLog(Candidate):
    """One replica of a partition's replicated log, comparable to `RawNode` in etcd's Raft library."""

    __slots__ = ("_compacted_to", "_held_max", "_out", "_out_leads")

    def __init__(self, config: LogConfig, state: LogState) -> None:
        super().__init__(config, state)
        self._out: Ready | None = None
        self._out_leads = _NO_EPOCH
        self._compacted_to = self._log.compacted_index
        self._held_max = config.retained_entries * 5 // 4

    # --- input

    def receive(self, message: Message, now: Instant) -> None:
        """Process a message from a peer. Stale and duplicate messages are harmless.

        Raises `InvariantError` if the logs of two replicas contradict each other. This replica must then be taken out of
        service.
        """
        if message.target != self.replica:
            raise InvariantError("a message reached a replica that it was not meant for")
        if type(message) is AppendReply:
            self._on_append_reply(message, now)
            return
        kind = type(message)
        if kind not in _RESPONSES and self._is_stale_epoch(message.epoch):
            self._reject_epoch(message)
        elif type(message) is AppendRequest:
            self._on_append_request(message, now)
        else:
            getattr(self, _HANDLERS[kind])(message, now)

    def observe_leader(self, epoch: Epoch, leader: ReplicaId) -> None:
        """Record a leader assignment from the control store. If it names another replica in a higher epoch, become a follower.

        This replica then reports `leader` as the leader for routing requests. That does not count as a vote for `leader`.
        """
        if epoch > self._epoch and leader != self.replica:
            self._hint = (epoch, leader)
            self._become_follower("another leader was assigned")

    # --- timers

    def next_deadline(self) -> Instant | None:
        """Return the time at which the caller must next call `handle_timer`, or None if nothing awaits a response."""
        if self._role is CANDIDATE:
            return self._retry_at
        return self._resend_at

    def handle_timer(self, now: Instant) -> None:
        """Resend the messages that peers have not answered. Does nothing before the time that `next_deadline` returns."""
        deadline = self.next_deadline()
        if deadline is None or now < deadline:
            return
        if self._role is CANDIDATE:
            self._retry(now)
        else:
            self._resend(now)

    # --- output

    @property
    def has_ready(self) -> bool:
        """Whether there is work to persist, send or apply. Always False while the caller is processing the previous batch."""
        if self._out is not None:
            return False
        return self._has_effects() or (self._role is LEADER and self._has_something_to_send())

    @property
    def is_settled(self) -> bool:
        """Whether this replica is a voter whose whole log is committed and has been passed to the caller for applying.

        A restarted follower qualifies only after it has caught up with a leader, because its disk may have been rolled back. A
        leader qualifies only after a majority has learned its commit index, so that all replicas qualify at about the same time.
        """
        last = self._log.last_index
        if self._applied != last or self._out is not None or self._image is not None:
            return False
        if self._role is LEADER:
            return self._is_commit_known
        return not self._may_be_stale and self._membership.is_voter(self.replica)

    def position(self, *, can_read: bool) -> LogPosition | None:
        """Describe the log for a read without a leader. None if its disk may have been rolled back.

        `can_read` means that the caller's state contains everything up to the applied index.
        """
        if self._may_be_stale:
            return None
        log = self._log
        has_led = self._led_epoch == log.last_epoch > 0
        led_index = max(self._commit, self._no_op_index - 1) if has_led else None
        voters = (
            self._membership_at(self._applied).voters if can_read and self._image is None else ()
        )
        return LogPosition(
            self.replica, log.last_epoch, log.last_index, led_index, self._applied, voters
        )

    def _has_effects(self) -> bool:
        """Return whether there is work to persist, send or apply. Ignores append requests that the leader has not built yet."""
        if (
            self._messages
            or self._commit > self._applying
            or self._log.has_unemitted
            or self._reads
            or (self._reads_waiting and not self._rounds)
        ):
            return True
        return self._may_have_rare_output and self._has_rare_output()

    def _has_rare_output(self) -> bool:
        """Return whether any infrequent output is waiting for the caller, such as a role change or a replica image."""
        if (
            self._hard_state_changed
            or self._traces
            or self._reads_dropped
            or self._images_wanted
            or self._entries_wanted
            or self._transfer_ready
            or self._image is not None
        ):
            return True
        return self._has_new_soft_state()

    def next_ready(self) -> Ready | None:
        """Return the next batch of work to persist, send and apply, or None. Cheaper than `has_ready` plus `take_ready`."""
        if self._out is not None:
            return None
        if self._may_send and self._role is LEADER:
            self._prepare_to_lead()
        return self._build_ready() if self._has_effects() else None

    def take_ready(self) -> Ready:
        """Return the next batch of work to persist, send and apply. The caller must pass it to `advance` before taking more."""
        if self._out is not None:
            raise InvariantError("a Ready is out: advance over it first")
        if self._role is LEADER:
            self._prepare_to_lead()
        return self._build_ready()

    def _build_ready(self) -> Ready:
        log = self._log
        truncate_from = 0
        entries: Sequence[Entry] = ()
        if log.has_unemitted:
            truncate_from, entries = log.emit()
            self._out_leads = self._epoch if self._role is LEADER else _NO_EPOCH
        messages, self._messages = self._messages, []
        committed = self._take_committed(entries) if self._commit != self._applying else ()
        reads: Sequence[ReadState] = ()
        if self._reads:
            reads, self._reads = self._reads, []
        compact_to = self._take_compaction() if self._compacted_to != log.compacted_index else 0
        if self._may_have_rare_output:
            ready = Ready(
                self._take_hard_state() if self._hard_state_changed else None,
                self._image,
                truncate_from,
                entries,
                messages,
                committed,
                reads,
                self._reads_dropped,
                self._images_wanted,
                compact_to,
                self._transfer_ready,
                self._take_soft_state() if self._soft_state_touched else None,
                self._traces,
                self._entries_wanted,
            )
            self._clear_rare_output()
        else:
            ready = Ready(
                None, None, truncate_from, entries, messages, committed, reads, (), (), compact_to
            )
        self._out = ready
        return ready

    def _clear_rare_output(self) -> None:
        self._reads_dropped = []
        self._images_wanted = []
        self._entries_wanted = []
        self._traces = []
        self._image, self._transfer_ready = None, NO_REPLICA
        self._may_have_rare_output = False

    def advance(self, ready: Ready) -> None:
        """Record that the caller has persisted, sent and applied everything in the `Ready` that it took."""
        if ready is not self._out:
            raise InvariantError("only the Ready that is out can be advanced over")
        self._out = None
        if ready.committed:
            applied = ready.committed[-1].index
            if applied > self._applied:
                self._applied = applied
                self._forget_old_memberships()
        if self._role is LEADER:
            self._advance_leading(ready)
        log = self._log
        if not self._is_replicated:
            log.compact_to(self._applied)
        elif (
            self._applied - log.compacted_index > self._held_max
            or log.size_bytes > self.config.retained_bytes
        ):
            self._compact()

    def _advance_leading(self, ready: Ready) -> None:
        if ready.committed and self._inflight_bytes:
            self._inflight_bytes = max(0, self._inflight_bytes - entries_size(ready.committed))
        entries = ready.entries
        if entries and entries[-1].index > self._durable and self._out_leads == self._epoch:
            self._durable = entries[-1].index
            self._try_commit()
            if self._transfer_target:
                self._announce_transfer()
            self._arm_timer()

    # --- building a Ready

    def _prepare_to_lead(self) -> None:
        self._may_send = False
        if self._progress:
            if self._reads_waiting and not self._rounds:
                self._open_round()
            self._fill_appends()
        if self._is_only_voter:
            # Commit only after building the appends. The driver may send those before its fsync, and they must not allow a
            # learner to apply entries that the only voter has yet to persist.
            self._durable = self._log.last_index
            self._try_commit()
            self._confirm_reads_locally()

    def _take_hard_state(self) -> HardState:
        self._hard_state_changed = False
        return HardState(self._epoch, self._leader, self._commit)

    def _take_soft_state(self) -> SoftState | None:
        is_new, self._soft_state_touched = self._has_new_soft_state(), False
        if not is_new:
            return None
        self._soft_state = self._current_soft_state()
        return self._soft_state

    def _take_committed(self, entries: Sequence[Entry]) -> Sequence[Entry]:
        """Return the next batch of committed log entries to apply. Each entry is returned once, in log order.

        `entries` are the entries that are about to be persisted. If exactly those are to be applied, the same list is returned,
        which saves a copy.
        """
        after, upto = self._applying, self._commit
        if self._is_replicated:
            bound = after + self.config.apply_entries_max
            if upto > bound:  # noqa: PLR1730 the hot path
                upto = bound
        self._applying = upto
        if entries and entries[0].index == after + 1 and entries[-1].index == upto:
            return entries
        return self._log.between(after, upto)

    def _take_compaction(self) -> int:
        self._compacted_to = point = self._log.compacted_index
        return 0 if self._image is not None else point

    # --- compaction

    def _forget_old_memberships(self) -> None:
        memberships = self._memberships
        while len(memberships) > 1 and memberships[1][0] <= self._applied:
            del memberships[0]

    def _compact(self) -> None:
        """Drop old applied log entries from memory.

        Entries that an in-sync follower still needs are kept, unless the in-memory log exceeds `inflight_bytes_max`.
        """
        config = self.config
        upto = self._applied
        if self._log.size_bytes <= config.inflight_bytes_max:
            upto = self._needed_after()
        point = self._log.retention_point(
            upto=upto, entries_max=config.retained_entries, bytes_max=config.retained_bytes
        )
        self._log.compact_to(point)
