"""Backpressure from the hard disks of a partition whose catalog drives form a quorum. This module does no I/O.

Such a quorum commits faster than a follower on a hard disk applies. If a catalog drive then failed, the partition could commit
nothing until that follower had caught up, which could take hours. So a leader keeps its log within `LAG_ENTRIES` of each voter on
a data drive. A longer lag, as after an outage, shrinks while writes continue. A voter that makes no progress is ignored.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import Final

from objstore.consensus import PartitionLog, ReplicaId, Role
from objstore.metadata.replicas.events import Proposal
from objstore.metadata.replicas.partition import PartitionReplica
from objstore.metadata.replicas.writer.apply_speed import GROUP_COMMANDS, SEEKING_GROUP_COMMANDS
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.instant import Instant
from objstore.model.names import PartitionId

__all__ = ["LagLimit"]

LAG_ENTRIES: Final = 8
ADDED_PER_ACKNOWLEDGED: Final = 0.8
"""The entries by which the log may grow for each one that a voter with a longer lag acknowledges."""
SILENT_MS: Final = 2_000
"""The longest wait for a voter's next acknowledgement. The leader's retransmission timer wakes the writer meanwhile."""


@dataclass(slots=True)
class _Voter:
    match: int
    ceiling: float
    """The log index up to which the leader may propose."""
    moved_at: float = -inf

    def room(self, match: int, last: int, now: Instant) -> float:
        """Return how many entries may follow the index `last`, now that the voter has acknowledged `match`."""
        if now - self.moved_at > SILENT_MS:
            self.ceiling = last
        if match > self.match or match == last:
            self.moved_at = now
        ceiling = self.ceiling + ADDED_PER_ACKNOWLEDGED * max(0, match - self.match)
        self.match, self.ceiling = match, min(max(ceiling, match + LAG_ENTRIES), last + LAG_ENTRIES)
        return inf if now - self.moved_at > SILENT_MS else max(0, self.ceiling - last)


class LagLimit:
    """Limits the proposals of the leaders in one catalog file."""

    def __init__(self, replica: ReplicaId) -> None:
        self._is_active = is_catalog_drive(replica)
        self._voters: dict[tuple[PartitionId, ReplicaId], _Voter] = {}

    def split(
        self, replica: PartitionReplica, batch: list[Proposal], now: Instant
    ) -> tuple[list[list[Proposal]], list[Proposal]]:
        """Return the proposals of each entry that a replica may append now, and those that must wait.

        Entries are small, because a follower applies and acknowledges each as a whole.
        """
        log, size, end = replica.log, GROUP_COMMANDS, len(batch)
        for name in self._slow_voters(log):
            match, last = log.known_durable(name), log.last_index
            voter = self._voters.setdefault((replica.partition, name), _Voter(match, last))
            size = SEEKING_GROUP_COMMANDS
            end = min(end, size * int(min(voter.room(match, last, now), end)))
        return [batch[start : start + size] for start in range(0, end, size)], batch[end:]

    def _slow_voters(self, log: PartitionLog) -> Sequence[ReplicaId]:
        if not self._is_active or log.role is not Role.LEADER:
            return ()
        voters = log.membership.voters
        slow = [voter for voter in voters if not is_catalog_drive(voter)]
        return slow if 2 * len(slow) < len(voters) else ()
