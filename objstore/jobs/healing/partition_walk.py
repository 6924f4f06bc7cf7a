"""A resumable walk over the extents of all catalog partitions, for rebuild, rebalance and scrub.

Whole partitions are read in the order of the disk (`metadata/reference_scan.py`).
A retry reads only the ranges in which something failed, so its cost follows the failures and not the size of the partition.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from objstore.jobs.healing.reference_lookup import range_of
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.reference_scan import (
    ATTEMPTS_MAX,
    ReferenceScan,
    ScannedCatalog,
    ScanProgress,
)
from objstore.metadata.sqlite.reference_scan_by_key import Reference, ReferencePosition
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId
from objstore.model.restore_window import RESERVED

__all__ = ["SLICE_ROWS", "PartitionWalk", "Slice", "WalkReader"]

SLICE_ROWS: Final = 256
RANGES_BYTES_MAX: Final = 64 * 1024
"""The encoded size of the failed ranges, beyond which the last range of a partition extends to its end."""

_Fields: TypeAlias = tuple[Any, ...]
"""The fields of a `ReferencePosition`; an empty tuple is the start of the partition."""
_Range: TypeAlias = tuple[_Fields, _Fields | None]
"""The start and the end of a range. None is the end of the partition."""


class Slice(NamedTuple):
    """The references of one catalog read, and the positions at which it started and ended."""

    partition: PartitionId
    start: ReferencePosition | None
    end: ReferencePosition | None
    references: Sequence[Reference]


def _order(position: ReferencePosition) -> tuple[bytes, int, bytes | str]:
    return position.bucket_id, position.table, position.key


def _rank(fields: _Fields) -> tuple[Any, ...]:
    """Like `_order`, but also within a key: versions are read newest first, and parts by ascending number."""
    position = ReferencePosition(*fields)
    return *_order(position), -position.sub if isinstance(position.key, bytes) else position.sub


def _next_in(ranges: Sequence[_Range], position: ReferencePosition) -> ReferencePosition | None:
    """Return the first position from `position` on that a retry of these ranges has to read, or None if there is none.

    A failed version that is retired moves to the reserved keys of its bucket. Those are therefore read too.
    """
    here = _rank(position)
    starts = [start for start, end in ranges if end is None or here < _rank(end)][:1]
    reserved = ReferencePosition(bucket_id=position.bucket_id, key=RESERVED)
    if any(end and _rank(end)[:2] == here[:2] == _rank(reserved)[:2] for _, end in ranges):
        starts.append(reserved)
    if not starts:
        return None
    return max(position, ReferencePosition(*min(starts, key=_rank)), key=_rank)


def _merged(ranges: Sequence[_Range]) -> list[_Range]:
    """Sort ranges, and join those that touch."""
    result: list[_Range] = []
    for start, end in sorted(ranges, key=lambda one: _rank(one[0])):
        first, last = result[-1] if result else ((), ())
        if not result or (last is not None and _rank(last) < _rank(start)):
            result.append((start, end))
        else:
            result[-1] = first, None if last is None or end is None else max(last, end, key=_rank)
    return result


class PartitionWalk(msgspec.Struct, array_like=True):
    """The remaining work of a walk. A job can store it and continue on another node.

    A partition without ranges is read to its end. That is also what older releases do, which drop the ranges.
    """

    pending: dict[PartitionId, _Fields]
    """What the walk has yet to read."""
    failed: dict[PartitionId, _Fields] = {}
    """What a retry reads again, from the first failed slice of each partition."""
    pending_ranges: dict[PartitionId, list[_Range]] = {}
    """The only parts of the pending partitions that a retry reads."""
    failed_ranges: dict[PartitionId, list[_Range]] = {}
    attempts: dict[PartitionId, int] = {}
    """See `ScanProgress.attempts`."""

    @classmethod
    def start(cls) -> PartitionWalk:
        return cls({PartitionId(number): () for number in range(PARTITIONS_COUNT)})

    @property
    def partitions_left(self) -> int:
        return len(self.pending | self.failed)

    def copy(self) -> PartitionWalk:
        return PartitionWalk(*map(dict, msgspec.structs.astuple(self)))

    def retry(self) -> PartitionWalk:
        """Return the walk over what failed in this one."""
        ranges = {p: some for p, some in self.failed_ranges.items() if some != [((), None)]}
        return PartitionWalk(dict(self.failed), pending_ranges=ranges)

    async def read(self, catalog: ScannedCatalog, partition: PartitionId) -> Slice:
        """Return the next slice of a pending partition. After a catalog error, it counts as failed and blocks no others."""
        fields, ranges = self.pending[partition], self.pending_ranges.get(partition)
        start = ReferencePosition(*fields) if fields else None
        try:
            references, end = await catalog.readable(partition, start, limit=SLICE_ROWS)
        except ObjstoreError:
            self._finish(partition)
            self._fail(partition, (fields, None))
            raise
        following = end if end is None or not ranges else _next_in(ranges, end)
        if following is None:
            self._finish(partition)
        else:
            self.pending[partition] = tuple(following)
        return Slice(partition, start, end, references)

    def retry_later(self, slices: Sequence[Slice]) -> None:
        """Make a retry read slices again."""
        for partition, start, end in dict.fromkeys(piece[:3] for piece in slices):
            self._fail(partition, (tuple(start or ()), None if end is None else tuple(end)))

    def retry_extent(self, partition: PartitionId, reference: Reference) -> None:
        """Make a retry read the rows that can have an extent."""
        start, end = range_of(reference)
        self._fail(partition, (tuple(start), tuple(end)))

    def by_key(self) -> None:
        """Read the pending partitions in key order, so that the position covers exactly what was read."""
        self.attempts = dict.fromkeys(self.pending, ATTEMPTS_MAX)

    def follow(self, reader: WalkReader) -> None:
        """Move to the position of a reader, and add its failures."""
        read = reader.walk.copy()
        self.pending, self.pending_ranges = read.pending, read.pending_ranges
        self.attempts = read.attempts
        self.add_failures(reader)

    def add_failures(self, reader: WalkReader) -> None:
        for partition, start in reader.walk.failed.items():
            self._fail(partition, (start, None))

    def _finish(self, partition: PartitionId) -> None:
        del self.pending[partition]
        self.pending_ranges.pop(partition, None)

    def _fail(self, partition: PartitionId, failed: _Range) -> None:
        rest: list[_Range] = [(self.failed[partition], None)] if partition in self.failed else []
        ranges = self.failed_ranges.get(partition, rest)
        if ranges and ranges[-1][1] is None and _rank(ranges[-1][0]) <= _rank(failed[0]):
            return
        ranges = _merged([*ranges, failed])
        self.failed[partition], self.failed_ranges[partition] = ranges[0][0], ranges
        if len(msgspec.msgpack.encode(self.failed_ranges)) > RANGES_BYTES_MAX:
            if len(ranges) == 1:
                del self.failed_ranges[partition]
            else:
                ranges[-2:] = [(ranges[-2][0], None)]


class WalkReader:
    """Reads what a walk has pending, in any order. `walk` is its own position, and has only its own failures."""

    def __init__(self, catalog: ScannedCatalog, start: PartitionWalk) -> None:
        self._catalog = catalog
        walk = self.walk = start.copy()
        walk.failed, walk.failed_ranges = {}, {}
        whole = {p: at for p, at in walk.pending.items() if p not in walk.pending_ranges}
        self._progress = ScanProgress(whole, walk.attempts)
        self._scan = ReferenceScan(catalog, self._progress, slice_rows=SLICE_ROWS)
        self.error: ObjstoreError | None = None
        """The last error. The partition that it concerns counts as failed, and blocks no others."""

    async def read(self) -> Sequence[tuple[PartitionId, Reference]]:
        """Do one bounded step. The walk must have a pending partition."""
        walk = self.walk
        try:
            if self._scan.has_work:
                return await self._scan.read()
            piece = await walk.read(self._catalog, next(iter(walk.pending)))
            return [(piece.partition, reference) for reference in piece.references]
        except ObjstoreError as error:
            self.error = error
            return ()
        finally:
            self._note_progress()

    def _note_progress(self) -> None:
        walk, left = self.walk, self._progress.pending
        if not self._scan.has_work:
            walk.failed |= left
            left.clear()
        walk.pending = {p: at for p, at in walk.pending.items() if p in walk.pending_ranges} | left
