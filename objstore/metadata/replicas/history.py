"""Log retention on disk, so that offline replicas can catch up.

The in-memory log keeps few entries. The file normally keeps entries only until the log has advanced. While a replica of the
partition is offline, it keeps them until that replica returns or the retention limit is reached. The replica then needs only the
entries that it missed instead of a full snapshot.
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

KEPT_BYTES_MAX: Final = 1024 * 1024 * 1024
"""Of entries that a file keeps for replicas that are missed."""


class LogHistory:
    """What the file of a machine keeps of its logs. Used on the machine's thread."""

    def __init__(self, replica: ReplicaId, log: ReplicaLog) -> None:
        self.missed: frozenset[ReplicaId] = frozenset()
        """Replicas that were away lately; others replace it."""
        self._replica = replica
        self._log = log
        self._surplus: dict[PartitionId, tuple[PartitionReplica, int, int]] = {}
        """Logs that are longer in the file than they have to be: up to where, and how many bytes that is."""

    def compact(self, replica: PartitionReplica) -> None:
        """Remove what the log has moved past, in the open transaction, unless it is kept."""
        _, _, kept_bytes = self._surplus.get(replica.partition, (replica, 0, 0))
        kept = (replica, replica.compact_to, kept_bytes + replica.added_bytes)
        self._surplus[replica.partition] = kept
        if not self._is_kept(replica):
            self._shorten(replica.partition)

    def send(
        self, replica: PartitionReplica, wanted: Sequence[EntriesWanted], now: Instant
    ) -> None:
        """Give the log what followers lack."""
        log = replica.log
        for want in wanted:
            epoch, entries = self._log.entries_after(
                replica.partition, want.after, upto=log.applied_index
            )
            log.send_entries(want, epoch, entries, now)

    @property
    def has_surplus(self) -> bool:
        """Tell whether `shorten` has something to do."""
        return self._next() is not None

    def shorten(self) -> None:
        """Remove a slice of what nobody needs any more, in the open transaction."""
        partition = self._next()
        if partition is not None:
            self._shorten(partition)

    def _next(self) -> PartitionId | None:
        kept = self._surplus.items()
        return next((p for p, (replica, _, _) in kept if not self._is_kept(replica)), None)

    def _is_kept(self, replica: PartitionReplica) -> bool:
        if self.missed.isdisjoint(replica.log.membership.peers_of(self._replica)):
            return False
        return sum(size for _, _, size in self._surplus.values()) <= KEPT_BYTES_MAX

    def _shorten(self, partition: PartitionId) -> None:
        if not self._log.compact(partition, self._surplus[partition][1]):
            del self._surplus[partition]
