"""Backpressure from a follower whose drive cannot apply entries as fast as the leader sends them. This module does no I/O.

While the file's backlog is overdue, a follower stores new entries, but acknowledges them only after it has applied more commands
than they have. If the quorum needs that follower, writes slow down and the backlog shrinks. They never stop for a whole backlog.
To the protocol, a withheld response is a delayed message. It is released entry by entry, so that the leader sees progress.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from objstore.consensus import Message, Ready, Role
from objstore.consensus.messages import AppendReply
from objstore.metadata.replicas.partition import PartitionReplica, commands_in
from objstore.model.names import PartitionId

__all__ = ["ReplyThrottle"]

APPLIED_PER_COMMAND: Final = 1.25


@dataclass(slots=True)
class _Debt:
    """The commands that a throttled follower must apply, and has applied, since it began to withhold its responses."""

    due: float = 0
    paid: float = 0
    entries: deque[tuple[float, int]] = field(default_factory=deque)
    """For each new entry, the value of `paid` from which it is acknowledged, and its index."""
    reply: AppendReply | None = None
    """The latest response, with the highest index of all."""


class ReplyThrottle:
    """Withholds the acknowledgements of a catalog file's followers."""

    def __init__(self) -> None:
        self.owed: dict[PartitionId, _Debt] = {}

    def record_ready(self, replica: PartitionReplica, ready: Ready, *, is_overdue: bool) -> None:
        partition = replica.partition
        if ready.hard_state or not replica.behind or replica.log.role is not Role.FOLLOWER:
            self.forget(partition)  # A new leader must not wait. Any other one resends.
        elif is_overdue:
            debt = self.owed.setdefault(partition, _Debt())
            for entry in ready.entries:
                debt.due += APPLIED_PER_COMMAND * commands_in(entry)
                debt.entries.append((debt.due, entry.index))

    def withholds(self, partition: PartitionId, message: Message) -> bool:
        debt = self.owed.get(partition)
        if debt is None or not (isinstance(message, AppendReply) and message.accepted):
            return False
        debt.reply = replace(message, index=max(message.index, (debt.reply or message).index))
        return True

    def record_applied(self, replica: PartitionReplica, commands_count: int) -> None:
        if debt := self.owed.get(replica.partition):
            debt.paid = debt.paid + commands_count if replica.behind else debt.due

    def release(self, *, is_overdue: bool) -> list[tuple[PartitionId, AppendReply]]:
        """Return the responses that may be sent now."""
        replies = []
        for partition, debt in list(self.owed.items()):
            index = 0
            while debt.entries and debt.entries[0][0] <= debt.paid:
                _, index = debt.entries.popleft()
            if not (is_overdue and debt.entries):
                self.forget(partition)
                index = debt.reply.index if debt.reply else 0
            if debt.reply and index:
                replies.append((partition, replace(debt.reply, index=min(index, debt.reply.index))))
        return replies

    def forget(self, partition: PartitionId) -> None:
        self.owed.pop(partition, None)
