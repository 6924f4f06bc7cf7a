"""Replica state shared by all roles: its vote (*promise*), log, commit and applied indexes, membership and outbox.

Each rule of `DESIGN.md` is a small method, so a simulation can disable a single rule in a subclass and check that the
violation is detected. The rules are spread over this chain of classes, base class first:

    ReplicaState   promises (rule 1), current membership (rule 7), commit and applied indexes
    Follower       append, truncate, image, promise, serve fetches (rules 1, 4, 5)
    Leader         propose, replicate, commit, confirm reads, send images, transfer leadership (rules 5, 6, 7)
    Reconfigurer   change membership (rule 7)
    Candidate      collect promises, fetch the most up-to-date log, start to lead (rules 1, 2, 3)
    PartitionLog   the public interface: receive, timers, Ready

The classes use `__slots__` because CPython shares instance dictionary keys only up to 30 attributes. This chain has more, so each
attribute lookup would otherwise go through a per-instance dictionary.
"""

from __future__ import annotations

from collections.abc import Sequence

from objstore.consensus.log import ReplicaLog
from objstore.consensus.membership import NO_REPLICA, Membership, ReplicaId, decode_membership
from objstore.consensus.messages import MEMBERSHIP, Entry, Epoch, Message, ReplicaImage
from objstore.consensus.ready import (
    FOLLOWER,
    EntriesWanted,
    LogConfig,
    LogState,
    ReadState,
    Role,
    SoftState,
    Trace,
)
from objstore.model.errors import InvariantError, check

__all__ = ["ReplicaState"]


class ReplicaState:
    """The state that a replica has in every role. Subclasses add the protocol of the follower, leader and candidate roles."""

    __slots__ = (
        "_applied",
        "_applying",
        "_commit",
        "_entries_wanted",
        "_epoch",
        "_hard_state_changed",
        "_hint",
        "_image",
        "_images_wanted",
        "_is_only_voter",
        "_is_replicated",
        "_leader",
        "_log",
        "_may_have_rare_output",
        "_membership",
        "_memberships",
        "_messages",
        "_reads",
        "_reads_dropped",
        "_role",
        "_soft_state",
        "_soft_state_touched",
        "_traces",
        "config",
        "replica",
    )

    def __init__(self, config: LogConfig, state: LogState) -> None:
        check(state.compacted_index <= state.applied, "the log begins after the apply cursor")
        self.config = config
        self.replica = config.replica
        self._log = ReplicaLog(
            compacted_index=state.compacted_index,
            compacted_epoch=state.compacted_epoch,
            entries=state.entries,
        )
        check(
            state.applied <= self._log.last_index, "the apply cursor is beyond the end of the log"
        )
        self._epoch = state.hard_state.epoch
        self._leader = state.hard_state.leader
        self._hint = (Epoch(0), NO_REPLICA)
        self._role = FOLLOWER
        self._applied = state.applied
        self._applying = state.applied
        self._commit = min(max(state.hard_state.commit, state.applied), self._log.last_index)
        self._memberships: list[tuple[int, Membership]] = [(state.applied, state.membership)]
        self._cache_membership()
        self._learn_memberships(self._log.between(state.applied, self._log.last_index))
        self._hard_state_changed = False
        self._soft_state = self._current_soft_state()
        self._soft_state_touched = False
        """Whether the role, epoch or leader was set, even to the same value, since the caller last took a `Ready` batch."""
        self._image: ReplicaImage | None = None
        self._may_have_rare_output = False
        """Set by rare events such as a role change. While it is False, building a `Ready` batch skips the checks for them."""
        self._messages: list[Message] = []
        self._reads: list[ReadState] = []
        self._reads_dropped: list[object] = []
        self._images_wanted: list[ReplicaId] = []
        self._entries_wanted: list[EntriesWanted] = []
        self._traces: list[Trace] = []

    # --- public state

    @property
    def epoch(self) -> Epoch:
        """The highest epoch (leadership term) in which this replica has accepted a leader."""
        return self._epoch

    @property
    def leader(self) -> ReplicaId:
        """The partition's leader as far as this replica knows. It may be outdated, so use it only as a routing hint."""
        hinted_epoch, hinted = self._hint
        return hinted if hinted_epoch > self._epoch else self._leader

    @property
    def role(self) -> Role:
        return self._role

    @property
    def commit_index(self) -> int:
        """The highest index that this replica knows to be committed."""
        return self._commit

    @property
    def applied_index(self) -> int:
        """The highest log index that the caller has applied to the state machine and confirmed by calling `advance`."""
        return self._applied

    @property
    def last_index(self) -> int:
        return self._log.last_index

    @property
    def last_epoch(self) -> int:
        return self._log.last_epoch

    @property
    def membership(self) -> Membership:
        """The voters and learners in the log's latest membership entry, even if it is uncommitted (`DESIGN.md` rule 7)."""
        return self._membership

    @property
    def is_replicated(self) -> bool:
        """Whether the partition has more than one replica. If so, entry payloads must be `bytes`, so that they can be sent."""
        return self._is_replicated

    def image_point(self, data: object = None) -> ReplicaImage:
        """Return a `ReplicaImage` of the state at the applied index. `data` is the caller's handle to the contents."""
        epoch = self._log.epoch_at(self._applied)
        check(epoch is not None, "the applied entry is not in the log")
        return ReplicaImage(self._applied, epoch or 0, self._membership_at(self._applied), data)

    # --- rule 1: epochs

    def _is_stale_epoch(self, epoch: int) -> bool:
        """Return whether this replica has already voted in a higher epoch than the given one.

        Messages from such an outdated epoch must be rejected (`DESIGN.md` rule 1).
        """
        return epoch < self._epoch

    def _promise(self, epoch: Epoch, leader: ReplicaId) -> None:
        """Vote for a leader in an epoch and reject lower epochs from now on. The vote is persisted before any reply is sent."""
        check(epoch > self._epoch, "promises only rise")
        self._epoch, self._leader = epoch, leader
        self._hard_state_changed = self._soft_state_touched = self._may_have_rare_output = True

    def _take_role(self, role: Role) -> None:
        self._role = role
        self._soft_state_touched = self._may_have_rare_output = True

    def _has_new_soft_state(self) -> bool:
        return self._soft_state_touched and self._soft_state != self._current_soft_state()

    def _current_soft_state(self) -> SoftState:
        return SoftState(self._role, self.leader, self._epoch)

    # --- rule 7: current membership

    def _learn_memberships(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            if entry.kind is MEMBERSHIP:
                self._memberships.append((entry.index, decode_membership(entry.payload)))
        self._cache_membership()

    def _forget_memberships_from(self, index: int) -> None:
        while len(self._memberships) > 1 and self._memberships[-1][0] >= index:
            self._memberships.pop()
        self._cache_membership()

    def _cache_membership(self) -> None:
        self._membership = self._memberships[-1][1]
        self._is_replicated = len(self._membership.members) > 1
        self._is_only_voter = self._membership.voters == (self.replica,)

    def _membership_at(self, index: int) -> Membership:
        return [membership for since, membership in self._memberships if since <= index][-1]

    # --- log and commit index

    def _commit_to(self, index: int) -> None:
        if index > self._commit:
            if index > self._log.last_index:
                raise InvariantError("an entry cannot be committed that is not in the log")
            self._commit = index

    def _append(self, entries: Sequence[Entry]) -> None:
        self._log.append(entries)
        for entry in entries:
            if entry.kind is MEMBERSHIP:
                self._learn_memberships((entry,))

    def _truncate_from(self, index: int) -> None:
        check(index > self._commit, "a committed entry must not be truncated")
        self._trace("log_truncated", first=index, last=self._log.last_index)
        self._log.truncate_from(index)
        self._forget_memberships_from(index)

    def _restore(self, image: ReplicaImage) -> None:
        """Reset the log, the membership, and the commit and applied indexes to those of a replica image."""
        check(image.index > self._commit, "an image must not take anything back")
        self._log.restore(image)
        self._memberships = [(image.index, image.membership)]
        self._cache_membership()
        self._commit = self._applying = self._applied = image.index
        self._image = image
        self._trace("image_installed", index=image.index, epoch=image.epoch)

    # --- outbox

    def _send(self, message: Message) -> None:
        self._messages.append(message)

    def _trace(self, event: str, **detail: str | int) -> None:
        self._traces.append(Trace(event, detail))
        self._may_have_rare_output = True

    def _become_follower(self, reason: str) -> None:
        """Step down to follower. The outcome of pending proposals is unknown: the next leader may still commit them."""
        if self._role is not FOLLOWER:
            self._trace("stepped_down", epoch=self._epoch, reason=reason)
        self._take_role(FOLLOWER)
        self._clear_role_state()

    def _clear_role_state(self) -> None:
        """Hook in which subclasses clear their leader or candidate state."""
