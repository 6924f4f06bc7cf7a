"""Log retention on disk, so that lagging replicas can catch up without an image of the partition.

The in-memory log keeps few entries. The catalog file normally drops entries soon after the in-memory log does. It keeps them,
up to a size limit, for three kinds of replica:

* one that was recently offline, on all other replicas;
* a follower that is slow or stalled, on the leader;
* one that receives an image, on the leader, from the log index of that image on. If another replica may be the sender, the
  leader does not know that index, and keeps the entries of the last minute.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from objstore.consensus import EntriesWanted, ReplicaId
from objstore.consensus.progress import IMAGE
from objstore.metadata.replicas.log import ReplicaLog
from objstore.metadata.replicas.partition import PartitionReplica
from objstore.model.instant import Instant
from objstore.model.limits import MIB
from objstore.model.names import PartitionId

__all__ = ["LogHistory"]

RETAINED_BYTES_MAX: Final = 1024 * MIB
"""The total size of the retained entries in one catalog file, above which they are kept only for the targets of images.

Those may use as much again, because without their entries the whole image would be sent once more.
"""
LOW_DRIVE_BYTES_MAX: Final = 16 * MIB
"""The same limit for a drive that is at its reserve."""
SILENT_MS_MAX: Final = 600_000
"""How long a leader retains entries for a follower that does not respond."""
RECENT_MS: Final = 60_000
"""How long a leader retains entries for a follower that has not responded yet, or awaits an image from another sender."""


class _Span(NamedTuple):
    """Log entries that the in-memory log has dropped, but the file has not."""

    last_index: int
    size_bytes: int
    dropped_at: Instant


class LogHistory:
    """Decides which log entries a catalog file retains. Used only on the store's writer thread."""

    def __init__(self, replica: ReplicaId, log: ReplicaLog) -> None:
        self.retained_for: frozenset[ReplicaId] = frozenset()
        """The recently offline replicas for which log entries are retained. Other threads update it by assigning a new set."""
        self.is_drive_low = False
        self.image_indexes: dict[tuple[PartitionId, ReplicaId], int] = {}
        """For each target of an image transfer, the earliest log index at which that image can end."""
        self._replica = replica
        self._log = log
        self._surplus: dict[PartitionId, tuple[PartitionReplica, deque[_Span]]] = {}
        self._surplus_bytes = 0

    def compact(self, replica: PartitionReplica, now: Instant) -> None:
        """Compact a replica's log in the open transaction, as far as no other replica needs its entries."""
        _, spans = self._surplus.get(replica.partition, (replica, deque()))
        spans.append(_Span(replica.compact_to, replica.added_bytes, now))
        self._surplus[replica.partition] = (replica, spans)
        self._surplus_bytes += replica.added_bytes
        self._shorten(replica.partition, now)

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

    def has_surplus(self, now: Instant) -> bool:
        """Return whether the catalog file has retained log entries that can now be deleted."""
        return self._next(now) is not None

    def shorten(self, now: Instant) -> None:
        """Delete one batch of the retained log entries that no replica needs any more, in the open transaction."""
        partition = self._next(now)
        if partition is not None:
            self._shorten(partition, now)

    def _next(self, now: Instant) -> PartitionId | None:
        return next((p for p in self._surplus if self._is_oldest_span_free(p, now)), None)

    def _is_oldest_span_free(self, partition: PartitionId, now: Instant) -> bool:
        replica, spans = self._surplus[partition]
        bytes_max = LOW_DRIVE_BYTES_MAX if self.is_drive_low else RETAINED_BYTES_MAX
        if self._surplus_bytes > 2 * bytes_max:
            return True
        has_space, last_index = self._surplus_bytes <= bytes_max, spans[0].last_index
        is_recent = now - spans[0].dropped_at < RECENT_MS
        peers = replica.log.membership.peers_of(self._replica)
        if has_space and not self.retained_for.isdisjoint(peers):
            return False
        for peer, progress in replica.log.followers():
            image_index = self.image_indexes.get((partition, peer))
            is_responsive = progress.heard_at and now - progress.heard_at < SILENT_MS_MAX
            if image_index is not None:
                is_needed = is_responsive and image_index < last_index
            elif progress.state is IMAGE or not progress.heard_at:
                is_needed = has_space and is_recent
            else:
                is_needed = has_space and is_responsive
            if is_needed and progress.match < last_index:
                return False
        return True

    def _shorten(self, partition: PartitionId, now: Instant) -> None:
        _, spans = self._surplus[partition]
        is_free = self._is_oldest_span_free(partition, now)
        if is_free and not self._log.compact(partition, spans[0].last_index):
            self._surplus_bytes -= spans.popleft().size_bytes
            if not spans:
                del self._surplus[partition]
