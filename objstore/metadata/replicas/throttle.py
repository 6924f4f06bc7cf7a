"""Backpressure from a follower whose drive cannot apply entries as fast as the leader sends them. This module does no I/O.

While the file's backlog is overdue, a follower stores new entries, but acknowledges them only after it has applied more commands
than they have. If the quorum needs that follower, writes slow down and the backlog shrinks. They never stop for a whole backlog.
To the protocol, a withheld response is a delayed message, and one that a later response replaces is a lost one.
"""

from __future__ import annotations

from typing import Final

from objstore.consensus import Message, Ready, Role
from objstore.consensus.messages import AppendReply
from objstore.metadata.replicas.partition import PartitionReplica, commands_in
from objstore.model.names import PartitionId

__all__ = ["ReplyThrottle"]

APPLIED_PER_COMMAND: Final = 1.25


class ReplyThrottle:
    """Withholds the acknowledgements of a catalog file's followers."""

    def __init__(self) -> None:
        self.owed: dict[PartitionId, float] = {}
        """For each throttled follower, the number of commands that it must apply before it responds."""
        self._withheld: dict[PartitionId, AppendReply] = {}

    def record_ready(self, replica: PartitionReplica, ready: Ready, *, is_overdue: bool) -> None:
        partition = replica.partition
        if ready.hard_state or not replica.behind or replica.log.role is not Role.FOLLOWER:
            self.forget(partition)  # A new leader must not wait. Any other one resends.
        elif is_overdue:
            added_count = APPLIED_PER_COMMAND * sum(map(commands_in, ready.entries))
            self.owed[partition] = self.owed.get(partition, 0) + added_count

    def withholds(self, partition: PartitionId, message: Message) -> bool:
        if partition in self.owed and isinstance(message, AppendReply) and message.accepted:
            self._withheld[partition] = message
            return True
        return False

    def record_applied(self, replica: PartitionReplica, commands_count: int) -> None:
        if replica.partition in self.owed:
            left_count = self.owed[replica.partition] - commands_count
            self.owed[replica.partition] = left_count if replica.behind else 0

    def release(self, *, is_overdue: bool) -> list[tuple[PartitionId, AppendReply]]:
        """Return the responses that may be sent now."""
        free = [p for p, count in self.owed.items() if count <= 0 or not is_overdue]
        replies = [(p, self._withheld[p]) for p in free if p in self._withheld]
        for partition in free:
            self.forget(partition)
        return replies

    def forget(self, partition: PartitionId) -> None:
        self.owed.pop(partition, None)
        self._withheld.pop(partition, None)
