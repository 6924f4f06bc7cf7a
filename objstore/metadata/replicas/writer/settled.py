"""Tracking of the *settled* replicas of one catalog file: the voters whose whole log is known to be committed.

Reads that bypass the leader rely on this (`metadata.cluster_catalog.local_reads`). `PartitionLog.is_settled` has the exact
conditions. A standalone store needs only to know what each replica has applied (`metadata.replicas.reads.follower_board`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from objstore.consensus import Entry
from objstore.metadata.replicas.partition import PartitionReplica
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import PartitionId

__all__ = ["Settled", "SettledReplicas"]


class Settled(NamedTuple):
    """The state of a settled replica, which is a voter whose whole log is known to be committed."""

    log_index: int
    """The index of the replica's last log entry, which is known to be committed."""
    voters_count: int
    is_applied: bool
    """Whether the replica has also applied its whole log to the catalog tables. A follower does so only after a delay."""
    is_preferred: bool
    """False for a replica on a data drive if another voter is on a catalog drive, which then serves all reads."""


class SettledReplicas:
    """Tracks which replicas in a catalog file are settled, meaning that their whole log is known to be committed.

    The file's writer thread updates this object, and any thread may read it.
    """

    def __init__(self) -> None:
        self._settled: dict[PartitionId, Settled] = {}
        self.get = self._settled.get
        self.on_change: Callable[[PartitionId], None] | None = None
        """Called on the writer thread when a replica's whole log becomes known to be committed, or stops being so.

        It is also called when any field of the replica's `Settled` record changes. It is None until a cluster node's
        `SettledBoard` shows this file, and always on a standalone node. The board then begins with the current records.
        """
        self.applied: dict[PartitionId, int] = {}
        """The log index up to which the tables show each running replica."""
        self.on_applying: Callable[[PartitionId, Sequence[Entry]], None] | None = None
        """Called on the writer thread before the effects of log entries become visible to readers.

        It is None until a standalone node's `FollowerBoard` follows this file, and always in a cluster. That board then sends no
        reads to the file.
        """
        self.on_applied: Callable[[PartitionId], None] | None = None
        """Called on the writer thread after `applied` has changed. It is None for as long as `on_applying` is."""

    def forget(self, partition: PartitionId) -> None:
        """Record that a replica has stopped, and must not be read."""
        self.withdraw(partition)
        applied = self.applied.pop(partition, None)
        if applied is not None and self.on_applied is not None:
            self.on_applied(partition)

    def withdraw(self, partition: PartitionId) -> None:
        """Mark a replica as not settled: its log may have uncommitted entries. Call this before the log changes on disk."""
        settled = self._settled.pop(partition, None)
        if settled is not None and self.on_change is not None:
            self.on_change(partition)

    def update(self, replica: PartitionReplica) -> None:
        """Record whether a replica is now settled (its whole log is known to be committed). Call this after a transaction."""
        log = replica.log
        applied = replica.behind[0].index - 1 if replica.behind else log.applied_index
        if applied != self.applied.get(replica.partition):
            self.applied[replica.partition] = applied
            if self.on_applied is not None:
                self.on_applied(replica.partition)
        if not log.is_settled:
            self.withdraw(replica.partition)
            return
        voters = log.membership.voters
        is_preferred = is_catalog_drive(log.replica) or not any(map(is_catalog_drive, voters))
        settled = Settled(log.last_index, len(voters), not replica.behind, is_preferred)
        if settled != self._settled.get(replica.partition):
            self._settled[replica.partition] = settled
            if self.on_change is not None:
                self.on_change(replica.partition)
