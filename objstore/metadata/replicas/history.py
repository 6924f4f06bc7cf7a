"""Log retention on disk, so that offline replicas can catch up.

The in-memory log keeps few entries. The catalog file normally drops entries soon after the in-memory log does. While a replica of
the partition is offline, the file keeps them until that replica returns or the retention limit is reached. The replica then needs
only the entries that it missed instead of a partition snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from objstore.consensus import EntriesWanted, ReplicaId
from objstore.metadata.replicas.log import ReplicaLog
from objstore.metadata.replicas.partition import PartitionReplica
from objstore.model.instant import Instant
from objstore.model.names import PartitionId

__all__ = ["LogHistory"]

RETAINED_BYTES_MAX: Final = 1024 * 1024 * 1024
"""The maximum total size of the log entries that one catalog file retains for offline replicas."""


class LogHistory:
    """Decides which log entries a catalog file retains. Used only on the store's writer thread."""

    def __init__(self, replica: ReplicaId, log: ReplicaLog) -> None:
        self.retained_for: frozenset[ReplicaId] = frozenset()
        """The recently offline replicas for which log entries are retained. Other threads update it by assigning a new set."""
        self._replica = replica
        self._log = log
        self._surplus: dict[PartitionId, tuple[PartitionReplica, int, int]] = {}
        """For each partition with deferred log compaction: (its replica, the index to compact up to, the retained bytes)."""

    def compact(self, replica: PartitionReplica) -> None:
        """Compact a replica's log in the open transaction, unless its entries are retained for an offline replica."""
        _, _, retained_bytes = self._surplus.get(replica.partition, (replica, 0, 0))
        retained = (replica, replica.compact_to, retained_bytes + replica.added_bytes)
        self._surplus[replica.partition] = retained
        if not self._is_retained(replica):
            self._shorten(replica.partition)

    def send(
        self, replica: PartitionReplica, wanted: Sequence[EntriesWanted], now: Instant
    ) -> None:
        """Read from the catalog file the log entries that lagging followers need, and have the leader's log send them."""
        log = replica.log
        for want in wanted:
            epoch, entries = self._log.entries_after(
                replica.partition, want.after, upto=log.applied_index
            )
            log.send_entries(want, epoch, entries, now)

    @property
    def has_surplus(self) -> bool:
        """Whether the catalog file has log entries that were retained for offline replicas and can now be deleted."""
        return self._next() is not None

    def shorten(self) -> None:
        """Delete one batch of the retained log entries that no offline replica needs any more, in the open transaction."""
        partition = self._next()
        if partition is not None:
            self._shorten(partition)

    def _next(self) -> PartitionId | None:
        retained = self._surplus.items()
        return next((p for p, (replica, _, _) in retained if not self._is_retained(replica)), None)

    def _is_retained(self, replica: PartitionReplica) -> bool:
        if self.retained_for.isdisjoint(replica.log.membership.peers_of(self._replica)):
            return False
        return sum(size for _, _, size in self._surplus.values()) <= RETAINED_BYTES_MAX

    def _shorten(self, partition: PartitionId) -> None:
        if not self._log.compact(partition, self._surplus[partition][1]):
            del self._surplus[partition]
