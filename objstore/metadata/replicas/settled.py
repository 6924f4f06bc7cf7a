"""Tracking of the *settled* replicas of one catalog file: the voters whose whole log is known to be committed.

Reads that bypass the leader rely on this (`metadata.nodes.local_reads`). `PartitionLog.is_settled` has the exact conditions.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from objstore.metadata.replicas.partition import PartitionReplica
from objstore.model.names import PartitionId

__all__ = ["Settled", "SettledReplicas"]


class Settled(NamedTuple):
    """The state of a settled replica, which is a voter whose whole log is known to be committed."""

    log_index: int
    """The index of the replica's last log entry, which is known to be committed."""
    voters_count: int
    is_applied: bool
    """Whether the replica has also applied its whole log to the catalog tables. A follower does so only after a delay."""


class SettledReplicas:
    """Tracks which replicas in a catalog file are settled, meaning that their whole log is known to be committed.

    The file's writer thread updates this object, and any thread may read it.
    """

    def __init__(self) -> None:
        self._settled: dict[PartitionId, Settled] = {}
        self.get = self._settled.get
        self.on_change: Callable[[PartitionId], None] = lambda _partition: None
        """Called on the writer thread when a replica's whole log becomes known to be committed, or stops being so.

        It is also called when any field of the replica's `Settled` record changes.
        """

    def withdraw(self, partition: PartitionId) -> None:
        """Mark a replica as not settled: its log may have uncommitted entries. Call this before the log changes on disk."""
        if self._settled.pop(partition, None) is not None:
            self.on_change(partition)

    def update(self, replica: PartitionReplica) -> None:
        """Record whether a replica is now settled (its whole log is known to be committed). Call this after a transaction."""
        log = replica.log
        if not log.is_settled:
            self.withdraw(replica.partition)
            return
        settled = Settled(log.last_index, len(log.membership.voters), not replica.behind)
        if settled != self._settled.get(replica.partition):
            self._settled[replica.partition] = settled
            self.on_change(replica.partition)
