"""Membership changes, which the leader makes one at a time through the log (`DESIGN.md` rule 7)."""

from __future__ import annotations

from objstore.consensus.leading import Leader, Rejection
from objstore.consensus.membership import (
    ChangeKind,
    Membership,
    MembershipChange,
    encode_membership,
)
from objstore.consensus.messages import Entry, EntryKind
from objstore.consensus.ready import LEADER
from objstore.model.errors import OperationAborted
from objstore.model.instant import Instant

__all__ = ["Reconfigurer"]


class Reconfigurer(Leader):
    """The part of a leader that validates and appends membership changes."""

    __slots__ = ()

    def propose_change(self, change: MembershipChange, now: Instant) -> int | Rejection:
        """Append a membership change to the log. It takes effect before it commits, and is undone if its entry is truncated."""
        if self._role is not LEADER or self._transfer_target:
            return self._not_leader()
        reason = self._change_error(change)
        if reason:
            return OperationAborted(reason, replica=change.replica)
        membership = change.applied_to(self.membership)
        if membership is None:
            return OperationAborted(
                "the change is not valid for the current membership", replica=change.replica
            )
        return self._append_membership(membership, now)

    def _append_membership(self, membership: Membership, now: Instant) -> int:
        index = self._log.last_index + 1
        payload = encode_membership(membership)
        self._append((Entry(self._epoch, index, payload, EntryKind.MEMBERSHIP),))
        self._inflight_bytes += len(payload)
        self._trace("membership", index=index, voters=",".join(membership.voters))
        self._reset_progress(probe_next=index)
        self._wake(now)
        return index

    def _change_error(self, change: MembershipChange) -> str:
        """Return why a membership change is not allowed now, or "" if it is (`DESIGN.md` rule 7)."""
        if not self.is_replicated and self._applied < self._log.last_index:
            return "entries of the single-replica log are not applied yet"
        if not self._has_committed_no_op:
            return "the epoch has not committed its first entry"
        if self._memberships[-1][0] > self._commit:
            return "another membership change is not committed yet"
        if change.replica == self.replica:
            return "a leader cannot change its own membership: transfer leadership first"
        if change.kind is ChangeKind.PROMOTE and self._match_of(change.replica) < self._commit:
            return "the learner has not caught up"
        return ""
