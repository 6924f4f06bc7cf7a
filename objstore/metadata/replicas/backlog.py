"""The apply backlog of a catalog file: decides when its replicas apply their committed log entries."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final
from zlib import crc32

from objstore.consensus import Ready, ReplicaId, Role
from objstore.metadata.replicas.partition import PartitionReplica
from objstore.model.names import PartitionId

__all__ = ["ApplyBacklog"]

BEHIND_BYTES_MAX: Final = 8 * 1024 * 1024
BEHIND_PARTITIONS: Final = 64
"""The maximum number of partitions in one catalog file that may have a backlog of committed but unapplied log entries.

Followers normally delay applying entries, so that they can batch them. Above this limit, or if the backlogs total more than
`BEHIND_BYTES_MAX`, the oldest backlogs are applied. Both limits bound memory use and failover time.
"""
CATCH_UP_BYTES: Final = 256 * 1024
"""The size up to which the backlogs of several partitions share a transaction."""


class ApplyBacklog:
    """Tracks the replicas with committed but unapplied entries in `lagging`, oldest backlog first."""

    def __init__(self, replica: ReplicaId) -> None:
        self.lagging: dict[PartitionId, PartitionReplica] = {}
        self._behind_bytes = 0
        self.applying: dict[PartitionId, PartitionReplica] = {}
        """The replicas that will apply their committed log entries in the next transaction."""
        self._scale = 1.0 + crc32(replica.encode()) % 64 / 64
        """A multiplier from 1 to 2 for the backlog size at which a follower applies its committed log entries.

        It differs per drive, so that the followers of a partition do not all pause to apply entries at the same time.
        """

    def catch_up(self, partition: PartitionId | None = None) -> None:
        """Make the next transaction apply a partition's committed but unapplied log entries.

        If `partition` is None, choose the oldest backlogs.
        """
        if partition is None:
            self.choose_first(self.lagging.values())
        elif partition in self.lagging:
            self.applying[partition] = self.lagging[partition]

    def choose_first(self, replicas: Iterable[PartitionReplica]) -> None:
        left_bytes = CATCH_UP_BYTES
        for replica in replicas:
            self.applying[replica.partition] = replica
            if (left_bytes := left_bytes - replica.behind_bytes) <= 0:
                return

    def choose_due(self, readies: Iterable[tuple[PartitionReplica, Ready]]) -> None:
        """Select the replicas that apply their committed log entries in the next transaction.

        A follower waits until its backlog is large. A leader applies at once, as does a replica that must send a replica image.
        """
        if self._behind_bytes > BEHIND_BYTES_MAX or len(self.lagging) > BEHIND_PARTITIONS:
            self.catch_up()
        for replica, ready in readies:
            if replica.behind and (
                replica.log.role is not Role.FOLLOWER
                or ready.images_wanted
                or replica.is_far_behind(self._scale)
            ):
                self.applying[replica.partition] = replica

    def record_ready(self, replica: PartitionReplica, ready: Ready) -> None:
        before_bytes = replica.behind_bytes
        replica.note(ready)
        self._behind_bytes += replica.behind_bytes - before_bytes
        if replica.behind:
            self.lagging[replica.partition] = replica
        else:
            self.lagging.pop(replica.partition, None)

    def record_applied(self, replica: PartitionReplica) -> None:
        self._behind_bytes -= replica.behind_bytes
        replica.note_applied()
        self.lagging.pop(replica.partition, None)

    def forget(self, partition: PartitionId) -> None:
        lagging = self.lagging.pop(partition, None)
        self._behind_bytes -= 0 if lagging is None else lagging.behind_bytes
        self.applying.pop(partition, None)
