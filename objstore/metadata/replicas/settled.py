"""The settled replicas of one catalog file: those whose whole log is known to be committed."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from objstore.metadata.replicas.partition import PartitionReplica
from objstore.model.names import PartitionId

__all__ = ["Settled", "SettledReplicas"]


class Settled(NamedTuple):
    """The state of a settled voter."""

    log_index: int
    """The index of its last log entry."""
    voters_count: int
    is_applied: bool
    """Whether the catalog tables contain the whole log. A follower applies entries with a delay."""


class SettledReplicas:
    """Tracks which replicas of a catalog file are settled. The writer thread updates it, and any thread may read it."""

    def __init__(self) -> None:
        self._settled: dict[PartitionId, Settled] = {}
        self.get = self._settled.get
        self.on_change: Callable[[PartitionId], None] = lambda _partition: None
        """Called on the writer thread."""

    def withdraw(self, partition: PartitionId) -> None:
        """Mark a replica as not settled. Call this before its log changes on disk."""
        if self._settled.pop(partition, None) is not None:
            self.on_change(partition)

    def update(self, replica: PartitionReplica) -> None:
        """Record a replica's state after a committed transaction."""
        log = replica.log
        if not log.is_settled:
            self.withdraw(replica.partition)
            return
        settled = Settled(log.last_index, len(log.membership.voters), not replica.behind)
        if settled != self._settled.get(replica.partition):
            self._settled[replica.partition] = settled
            self.on_change(replica.partition)
