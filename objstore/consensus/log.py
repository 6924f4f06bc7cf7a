"""The in-memory log of one replica, which also tracks the entries that were handed to the caller for persisting.

The log is one contiguous run of entries after a compaction point. Once the caller has persisted every batch of work (`Ready`),
the disk holds the same entries, and with `LogConfig.has_history` also older ones. Invariants:

    compacted <= applied <= commit <= last      (`ReplicaState` holds commit and applied)
    entries[i].index == compacted + 1 + i
    emitted <= last                         (entries after `emitted` have not been in a Ready yet)

`truncate_from` is the lowest index truncated since the last Ready. Rows from that index on must be deleted before the entries
of the next Ready are written.
"""

from __future__ import annotations

from collections.abc import Sequence

from objstore.consensus.messages import Entry, ReplicaImage, entries_size, payload_size
from objstore.model.errors import InvariantError, check

__all__ = ["ReplicaLog"]


class ReplicaLog:
    """The log entries that one replica holds in memory: a contiguous run that starts after the last compacted entry."""

    __slots__ = (
        "_compacted_epoch",
        "_emitted",
        "_entries",
        "_truncated",
        "compacted_index",
        "has_unemitted",
        "last_index",
        "size_bytes",
    )

    def __init__(
        self, *, compacted_index: int, compacted_epoch: int, entries: Sequence[Entry]
    ) -> None:
        self.compacted_index = compacted_index
        """Index of the last entry that was dropped from memory; the in-memory log starts after it. Callers must not modify it."""
        self.last_index = compacted_index
        """Index of the last entry. Read-only for callers."""
        self.size_bytes = 0
        self.has_unemitted = False
        """Whether the log has changes (new entries or a truncation) that `emit` has not yet returned for writing to disk."""
        self._compacted_epoch = compacted_epoch
        self._entries: list[Entry] = []
        self._truncated = 0
        if entries:
            self.append(entries)
        self._emitted = self.last_index
        self.has_unemitted = False

    @property
    def last_epoch(self) -> int:
        return self._entries[-1].epoch if self._entries else self._compacted_epoch

    def epoch_at(self, index: int) -> int | None:
        """Return the epoch of the entry at an index, or None if the index is outside the log."""
        offset = index - self.compacted_index
        if offset > 0:
            return self._entries[offset - 1].epoch if index <= self.last_index else None
        return None if offset else self._compacted_epoch

    def between(self, after: int, upto: int) -> list[Entry]:
        """Return the entries with after < index <= upto. All of them must be in memory."""
        compacted = self.compacted_index
        if not compacted <= after <= upto <= self.last_index:
            check(compacted <= after, "the requested entries are compacted")
            check(upto <= self.last_index, "the requested entries are beyond the end of the log")
        return self._entries[after - compacted : upto - compacted]

    def batch_after(self, after: int, entries_max: int, bytes_max: int) -> tuple[Entry, ...]:
        """Return the entries after an index, within a count and a byte limit. The first entry may exceed the byte limit."""
        if entries_max <= 0 or after == self.last_index:
            return ()
        begin = after - self.compacted_index
        if begin < 0:
            raise InvariantError("the requested entries are compacted")
        candidates = self._entries[begin : begin + entries_max]
        if self.size_bytes <= bytes_max:
            return tuple(candidates)
        total = 0
        for count, entry in enumerate(candidates):
            total += payload_size(entry.payload)
            if total > bytes_max and count:
                return tuple(candidates[:count])
        return tuple(candidates)

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries, which must follow the last one without a gap (`DESIGN.md` rule 4)."""
        if entries[0].index != self.last_index + 1:
            raise InvariantError("entries must be contiguous")
        self._entries.extend(entries)
        self.last_index += len(entries)
        self.has_unemitted = True
        self.size_bytes += entries_size(entries)

    def truncate_from(self, index: int) -> None:
        check(index > self.compacted_index, "compacted entries cannot be truncated")
        removed = self._entries[index - self.compacted_index - 1 :]
        del self._entries[index - self.compacted_index - 1 :]
        self.last_index = self.compacted_index + len(self._entries)
        self.size_bytes -= entries_size(removed)
        if index <= self._emitted:
            self._emitted = index - 1
            self._truncated = min(self._truncated or index, index)
        self.has_unemitted = self._emitted < self.last_index or self._truncated > 0

    def restore(self, image: ReplicaImage) -> None:
        """Discard all entries because a replica image replaces them. The log resumes at the image's index and epoch."""
        self._entries.clear()
        self.size_bytes = 0
        self._truncated = 0
        self.has_unemitted = False
        self.compacted_index = self.last_index = self._emitted = image.index
        self._compacted_epoch = image.epoch

    def compact_to(self, index: int) -> None:
        """Drop the entries up to `index` from memory. The `emit` method must already have returned them for writing to disk."""
        count = index - self.compacted_index
        if count == 0:
            return
        epoch = self.epoch_at(index)
        if epoch is None:
            raise InvariantError("compaction point is not in the log")
        check(index <= self._emitted, "entries cannot be compacted before they were handed out")
        if count == len(self._entries):
            self.size_bytes = 0
        else:
            self.size_bytes -= entries_size(self._entries[:count])
        del self._entries[:count]
        self.compacted_index, self._compacted_epoch = index, epoch

    def emit(self) -> tuple[int, list[Entry]]:
        """Return the log changes since the previous call, which the caller must write to disk.

        The result is the index from which to delete stored entries (0 for none), and the entries to append.
        """
        truncated, self._truncated = self._truncated, 0
        self.has_unemitted = False
        entries = self._entries[self._emitted - self.compacted_index :]
        self._emitted = self.last_index
        return truncated, entries

    def retention_point(self, *, upto: int, entries_max: int, bytes_max: int) -> int:
        """Return the index of the last log entry to drop from memory in order to meet the count and size limits.

        The result is never above `upto`.
        """
        point = upto - entries_max
        if point < self.compacted_index:  # noqa: PLR1730 the hot path
            point = self.compacted_index
        size_bytes = self.size_bytes
        if size_bytes <= bytes_max:
            return point
        for entry in self.between(self.compacted_index, upto):
            if entry.index > point:
                if size_bytes <= bytes_max:
                    break
                point = entry.index
            size_bytes -= payload_size(entry.payload)
        return point

    def find_conflict(self, *, index: int, epoch: int) -> tuple[int, int] | None:
        """Find the last entry at which this log may match a peer's log, whose entry at `index` has the given epoch.

        Return the (index, epoch) of the last local entry whose index and epoch are at most the given ones, or None if that entry
        is compacted. Leader and follower both use this to skip a whole epoch of conflicting entries in one round trip.
        """
        index = min(index, self.last_index)
        while index >= self.compacted_index:
            here = self.epoch_at(index) or 0
            if here <= epoch:
                return index, here
            index -= 1
        return None
