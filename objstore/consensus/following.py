"""The follower role: votes, appends and truncates log entries, installs replica images and sends entries to candidates.

A message from a lower epoch is rejected (`DESIGN.md` rule 1). A message from a higher epoch makes the replica vote for the sender
(a *promise*), because only the leader that the control store assigned sends requests in that epoch. A response is sent only after
the state that it reports has been persisted, so an acknowledgement always implies an fsync (rule 4).
"""

from __future__ import annotations

from collections.abc import Sequence

from objstore.consensus.membership import NO_MEMBERSHIP
from objstore.consensus.messages import (
    Addressed,
    AppendReply,
    AppendRequest,
    Entry,
    EpochRefused,
    FetchReply,
    FetchRequest,
    InstallImage,
    PromiseReply,
    PromiseRequest,
    StateHash,
)
from objstore.consensus.ready import CANDIDATE, LogConfig, LogState
from objstore.consensus.replica import ReplicaState
from objstore.model.errors import check
from objstore.model.instant import Instant

__all__ = ["Follower"]

STATE_HASHES_MAX = 8
"""The maximum number of state checksums that a replica keeps. Each covers the replica's applied state at one log index.

Several are kept because the leader's checksum for an index can arrive after the replica has applied later entries.
"""


class Follower(ReplicaState):
    """The follower side of a replica: handles vote, append and fetch requests, and installs replica images."""

    __slots__ = ("_may_be_stale", "_state_hashes", "is_diverged")

    def __init__(self, config: LogConfig, state: LogState) -> None:
        super().__init__(config, state)
        self._state_hashes: dict[int, bytes] = {}
        self._may_be_stale = config.expects_rollback and state.hard_state.epoch > 0
        """Whether this replica's disk may have lost recent writes. True from a restart until it has caught up with a leader."""
        self.is_diverged = False
        """Whether this replica and a peer ever had different state checksums at one log index. An operator must investigate."""

    # --- rule 1: promise

    def _may_promise(self) -> bool:
        """Return whether this replica may vote. A replica without stored state may not, because it may have forgotten a vote."""
        return self.membership != NO_MEMBERSHIP

    def _on_promise_request(self, message: PromiseRequest, now: Instant) -> None:  # noqa: ARG002 common handler signature
        granted = self._may_promise() and self._accept_leader(message)
        head = (self.replica, message.source, message.epoch)
        end = (self._log.last_epoch, self._log.last_index)
        if granted and self._may_be_stale:
            # Send a denial before the vote, so that the candidate waits for the other voters. Older releases ignore the denial.
            self._send(PromiseReply(*head, False, *end))
        self._send(PromiseReply(*head, granted, *end))

    def _accept_leader(self, message: Addressed) -> bool:
        """Accept the sender as the leader of the message's epoch. If the epoch is new, record a vote for the sender.

        Return False if this replica has already voted for a different leader in that epoch. That happens only if the control
        store assigns the same epoch to two leaders. Even then, only one of them can get a majority.
        """
        if message.epoch == self._epoch:
            if self._leader == message.source:
                return True
            self._trace("second_leader", epoch=message.epoch, source=message.source)
            return False
        if message.epoch > self._epoch:
            self._become_follower("a higher epoch was promised")
            self._promise(message.epoch, message.source)
            self._trace("promised", epoch=message.epoch, leader=message.source)
        return True

    def _reject_epoch(self, message: Addressed) -> None:
        """Reject a message from an old epoch, and tell its sender the current epoch and leader."""
        self._send(EpochRefused(self.replica, message.source, self._epoch, self._leader))

    # --- rule 4: append

    def _on_append_request(self, message: AppendRequest, now: Instant) -> None:  # noqa: ARG002 common handler signature
        if not self._accept_leader(message):
            return
        previous, entries = message.previous_index, message.entries
        if previous < self._commit:
            self._append_overlapping(message)
        elif self._matches_at(previous, message.previous_epoch):
            if entries:
                self._accept_entries(entries)
            self._acknowledge(message, previous + len(entries))
        else:
            self._reject_append(message)

    def _append_overlapping(self, message: AppendRequest) -> None:
        """Handle an append request that overlaps committed entries: check that those match, and append only the newer entries."""
        for entry in message.entries:
            held = self._log.epoch_at(entry.index) if entry.index <= self._commit else None
            check(held in {None, entry.epoch}, "a leader contradicts a committed entry")
        fresh = [entry for entry in message.entries if entry.index > self._commit]
        if fresh:
            self._accept_entries(fresh)
        self._acknowledge(message, max(self._commit, message.previous_index + len(message.entries)))

    def _matches_at(self, index: int, epoch: int) -> bool:
        """Log matching check (`DESIGN.md` rule 4): return whether the local entry at `index` has this epoch."""
        return self._log.epoch_at(index) == epoch

    def _accept_entries(self, entries: Sequence[Entry]) -> None:
        """Append a peer's entries to the local log. Skip duplicates, and truncate the log at the first conflicting entry."""
        last_index = self._log.last_index
        for position, entry in enumerate(entries):
            if entry.index > last_index or not self._has_entry(entry):
                if entry.index <= last_index:
                    self._truncate_from(entry.index)
                self._append(entries[position:] if position else entries)
                return

    def _has_entry(self, entry: Entry) -> bool:
        """Return whether the log already has this entry. Entries with the same index and epoch are always identical."""
        return self._log.epoch_at(entry.index) == entry.epoch

    def _acknowledge(self, message: AppendRequest, index: int) -> None:
        """Acknowledge that the log matches the leader's up to `index`, and update the commit index."""
        self._learn_commit(message.commit, agreed=index)
        if self._may_be_stale and index >= message.commit:
            self._may_be_stale = False
        self._messages.append(
            AppendReply(
                self.replica,
                message.source,
                message.epoch,
                True,
                index,
                0,
                message.round,
                self._commit,
                message.can_wait,
            )
        )

    def _learn_commit(self, commit: int, *, agreed: int) -> None:
        """Adopt the leader's commit index, capped at `agreed`, the last index at which the local log is known to match."""
        self._commit_to(commit if commit < agreed else agreed)  # noqa: FURB136 the hot path

    def _reject_append(self, message: AppendRequest) -> None:
        index, epoch = self._conflict_hint(message.previous_index, message.previous_epoch)
        self._send(
            AppendReply(
                self.replica,
                message.source,
                message.epoch,
                accepted=False,
                index=index,
                hint_epoch=epoch,
                round=message.round,
                commit=self._commit,
            )
        )

    def _conflict_hint(self, index: int, epoch: int) -> tuple[int, int]:
        """After a log mismatch, return the (index, epoch) from which the peer should retry.

        This is the last entry at which both logs may agree. It is never below the commit index.
        """
        found = self._log.find_conflict(index=index, epoch=epoch)
        if found is None or found[0] < self._commit:
            return self._commit, self._log.epoch_at(self._commit) or 0
        return found

    # --- rule 7: images

    def _on_install_image(self, message: InstallImage, now: Instant) -> None:  # noqa: ARG002 common handler signature
        """Install a replica image, unless it is outdated. Leaders send these to followers, and voters to candidates."""
        image = message.snapshot
        if message.epoch == self._epoch and self._leader == self.replica:
            if self._role is CANDIDATE:
                self._install_image(message)
            return
        if not self._accept_leader(message):
            return
        self._install_image(message)
        self._send(
            AppendReply(
                self.replica,
                message.source,
                message.epoch,
                accepted=True,
                index=max(image.index, self._commit),
                hint_epoch=0,
                round=0,
                commit=self._commit,
            )
        )

    def _install_image(self, message: InstallImage) -> None:
        image = message.snapshot
        if image.index <= self._commit:
            return
        if self._log.epoch_at(image.index) == image.epoch:
            self._commit_to(image.index)
        else:
            self._restore(image)

    # --- serving fetches during a takeover

    def _on_fetch_request(self, message: FetchRequest, now: Instant) -> None:  # noqa: ARG002 common handler signature
        """Send log entries to the candidate that this replica voted for, so that the candidate can catch up before it leads."""
        if message.epoch != self._epoch or message.source != self._leader:
            return
        index, epoch = message.previous_index, message.previous_epoch
        reply_to = (self.replica, message.source, message.epoch)
        if self._matches_at(index, epoch):
            entries = self._log.batch_after(
                index,
                entries_max=self.config.message_entries_max,
                bytes_max=self.config.message_bytes_max,
            )
            self._send(FetchReply(*reply_to, True, index, epoch, entries))
            return
        found = self._log.find_conflict(index=index, epoch=epoch)
        if found is not None:
            self._send(FetchReply(*reply_to, False, *found))
            return
        self._images_wanted.append(message.source)
        self._may_have_rare_output = True
        self._send(FetchReply(*reply_to, False, index, epoch, snapshot_follows=True))

    # --- state digests

    def _store_state_hash(self, index: int, digest: bytes) -> None:
        self._state_hashes[index] = digest
        while len(self._state_hashes) > STATE_HASHES_MAX:
            del self._state_hashes[min(self._state_hashes)]

    def _on_state_hash(self, message: StateHash, now: Instant) -> None:  # noqa: ARG002 common handler signature
        """Compare a peer's state checksum with the local one at the same index. On a mismatch, a follower notifies the leader."""
        own = self._state_hashes.get(message.index)
        if own is None or own == message.digest:
            return
        self.is_diverged = True
        self._trace(
            "state_diverged",
            index=message.index,
            peer=message.source,
            own=own.hex(),
            other=message.digest.hex(),
        )
        if self._leader == message.source:
            self._send(StateHash(self.replica, message.source, self._epoch, message.index, own))
