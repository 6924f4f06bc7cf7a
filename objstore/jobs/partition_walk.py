"""A resumable walk over the extents of all catalog partitions, for rebuild and rebalance.

A retry reads only the ranges in which something failed, so its cost follows the failures and not the size of the partition.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

import msgspec

from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.reference_walk import Reference, ReferencePosition
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId
from objstore.model.objects import Extent
from objstore.model.restore_window import RESERVED

__all__ = ["SLICE_ROWS", "PartitionWalk", "ReferenceWalk", "Slice"]

SLICE_ROWS: Final = 256
RANGES_BYTES_MAX: Final = 64 * 1024
"""The encoded size of the failed ranges, beyond which the last range of a partition extends to its end."""

_Fields: TypeAlias = tuple[Any, ...]
"""The fields of a `ReferencePosition`; an empty tuple is the start of the partition."""
_Range: TypeAlias = tuple[_Fields, _Fields | None]
"""The start and the end of a range. None is the end of the partition."""


class ReferenceWalk(Protocol):
    """The catalog operation that lists extents."""

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        """Return a slice of references and the next position, which is None at the end."""
        ...


class Slice(NamedTuple):
    """The references of one catalog read, and the positions at which it started and ended."""

    partition: PartitionId
    start: ReferencePosition | None
    end: ReferencePosition | None
    references: Sequence[Reference]

    async def look_up(self, catalog: ReferenceWalk, extent: Extent) -> Reference | None:
        """Read the key range of the slice again, and return the current reference to one of its extents."""
        position, name = self.start, (extent.data_id, extent.part)
        while True:
            references, position = await catalog.readable(
                self.partition, position, limit=SLICE_ROWS
            )
            for reference in references:
                if (reference.extent.data_id, reference.extent.part) == name:
                    return reference
            if position is None or (self.end is not None and _order(position) > _order(self.end)):
                return None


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
        return PartitionWalk(dict(self.failed), pending_ranges=dict(self.failed_ranges))

    async def read(self, catalog: ReferenceWalk, partition: PartitionId) -> Slice:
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

    def _finish(self, partition: PartitionId) -> None:
        del self.pending[partition]
        self.pending_ranges.pop(partition, None)

    def _fail(self, partition: PartitionId, failed: _Range) -> None:
        rest: list[_Range] = [(self.failed[partition], None)] if partition in self.failed else []
        ranges = _merged([*self.failed_ranges.get(partition, rest), failed])
        self.failed[partition], self.failed_ranges[partition] = ranges[0][0], ranges
        if len(msgspec.msgpack.encode(self.failed_ranges)) > RANGES_BYTES_MAX:
            if len(ranges) == 1:
                del self.failed_ranges[partition]
            else:
                ranges[-2:] = [(ranges[-2][0], None)]
