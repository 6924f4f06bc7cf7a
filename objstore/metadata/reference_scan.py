"""The reference scan: all extents that the catalog refers to, in the order of the disk. Background jobs share it.

Like the reference walk, it returns each reference that exists during the whole scan at least once. Unlike it, it has no order,
and a record can be as old as the scan.

The leader reads the pages of a catalog file for all partitions that the file leads (`sqlite/reference_scan_by_page.py`), and
leaves some key ranges to the walk. The walk also reads the GC queue, which comes last, and whole partitions that the leader
declines.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from secrets import token_bytes
from typing import Any, Final, Protocol, TypeAlias

import msgspec

from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.reference_scan_by_key import (
    GARBAGE,
    PARTS,
    VERSIONS,
    Reference,
    ReferencePosition,
)
from objstore.metadata.sqlite.reference_scan_by_page import KeyRange, ScanRequest, ScanStep
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId
from objstore.model.objects import Extent

__all__ = ["ReferenceScan", "ScanProgress", "ScannedCatalog"]

SLICE_ROWS: Final = 250
"""The rows of one read by key."""
_FIRST_SLICE_ROWS: Final = 16
"""Most ranges have the rows of one page."""
ATTEMPTS_MAX: Final = 3

_Found: TypeAlias = list[tuple[PartitionId, Reference]]
_Extents: TypeAlias = Callable[..., Awaitable[tuple[Sequence[Extent], ReferencePosition | None]]]


class ScannedCatalog(Protocol):
    """The methods of `Catalog` that a scan needs."""

    async def scan(self, request: ScanRequest) -> ScanStep: ...

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]: ...


class ScanProgress(msgspec.Struct, array_like=True):
    """The remaining work of a scan. A job can store it and continue on another node."""

    pending: dict[PartitionId, tuple[Any, ...]]
    """The fields of the `ReferencePosition` from which each partition is still to be read; empty for all of it."""
    attempts: dict[PartitionId, int] = {}
    """How often the pages of a pending partition were begun. After `ATTEMPTS_MAX`, it is walked by key, which can resume."""

    @classmethod
    def start(cls, partitions: Iterable[int] | None = None) -> ScanProgress:
        numbers = range(PARTITIONS_COUNT) if partitions is None else partitions
        return cls({PartitionId(number): () for number in numbers})

    @property
    def is_at_end(self) -> bool:
        return not self.pending


class ReferenceScan:
    """Reads references in bounded steps, and keeps `progress` up to date with what it has returned."""

    def __init__(
        self,
        catalog: ScannedCatalog,
        progress: ScanProgress,
        *,
        all_extents: _Extents | None = None,
        slice_rows: int = SLICE_ROWS,
    ) -> None:
        """With `Catalog.references` as `all_extents`, the scan has its guarantees, but references may lack their owners."""
        self._catalog = catalog
        self._progress = progress
        self._all_extents = all_extents
        self._slice_rows = slice_rows
        self._failed: set[PartitionId] = set()
        self._declined: set[PartitionId] = set()
        self._request: ScanRequest | None = None
        """The next step of the file that is being read."""
        self._covered: list[PartitionId] = []
        self._ranges: deque[KeyRange] = deque()
        self._in_range: ReferencePosition | None = None

    @property
    def has_work(self) -> bool:
        return len(self._progress.pending) > len(self._failed)

    async def read(self) -> _Found:
        """Do one step. After an `ObjstoreError`, one partition stays pending, and further steps read the others."""
        if self._ranges:
            partition, step = self._ranges[0].partition, self._read_range
        elif self._covered:
            partition, step = self._covered[0], self._read_pages
        else:
            partition = next(one for one in self._progress.pending if one not in self._failed)
            step = self._begin_pages if self._may_read_pages(partition) else self._walk
        try:
            return await step(partition)
        except ObjstoreError:
            self._failed.add(partition)
            self._covered = [one for one in self._covered if one != partition]
            self._ranges = deque(one for one in self._ranges if one.partition != partition)
            self._in_range = None
            raise

    def _may_read_pages(self, partition: PartitionId) -> bool:
        progress = self._progress
        return (
            not progress.pending[partition]
            and partition not in self._declined
            and partition not in self._failed
            and progress.attempts.get(partition, 0) < ATTEMPTS_MAX
        )

    async def _begin_pages(self, partition: PartitionId) -> _Found:
        progress, scan_id = self._progress, token_bytes(16)
        partitions = list(filter(self._may_read_pages, progress.pending))
        step = await self._catalog.scan(ScanRequest(scan_id, 0, partitions))
        self._declined.update(step.declined if step.partitions or step.declined else [partition])
        self._covered = list(step.partitions)
        self._request = ScanRequest(scan_id, 1, [])
        for one in self._covered:
            progress.attempts[one] = progress.attempts.get(one, 0) + 1
        return []

    async def _read_pages(self, partition: PartitionId) -> _Found:
        if (request := self._request) is None:
            for one in self._covered:
                self._advance(one, self._all_extents and ReferencePosition(GARBAGE, sub=-1))
            self._covered = []
            return []
        step = await self._catalog.scan(msgspec.structs.replace(request, partitions=[partition]))
        if not step.partitions:
            self._covered = []
        self._request = None if step.is_last else ScanRequest(request.scan_id, request.step + 1, [])
        ranges = dict.fromkeys(step.ranges)  # All pages of a key with many versions have the same.
        self._ranges += (one for one in ranges if one.partition not in self._failed)
        return step.references

    async def _read_range(self, partition: PartitionId) -> _Found:
        _, bucket_id, first, last = self._ranges[0]
        if self._in_range is not None:
            position, limit = self._in_range, self._slice_rows
        elif first is None:
            position, limit = ReferencePosition(PARTS, bucket_id, "", -1), _FIRST_SLICE_ROWS
        else:
            position, limit = ReferencePosition(VERSIONS, bucket_id, first), _FIRST_SLICE_ROWS
        found, after = await self._by_key(partition, position, limit)
        is_inside = after is not None and after.bucket_id == bucket_id
        if after is not None and is_inside and last is not None:
            is_inside = isinstance(after.key, bytes) and after.key <= last
        self._in_range = after if is_inside else None
        if not is_inside:
            self._ranges.popleft()
        return found

    async def _walk(self, partition: PartitionId) -> _Found:
        fields = self._progress.pending[partition]
        position = ReferencePosition(*fields) if fields else None
        found, after = await self._by_key(partition, position, self._slice_rows)
        self._advance(partition, after)
        return found

    async def _by_key(
        self, partition: PartitionId, position: ReferencePosition | None, limit: int
    ) -> tuple[_Found, ReferencePosition | None]:
        if self._all_extents is None:
            references, after = await self._catalog.readable(partition, position, limit=limit)
            return [(partition, reference) for reference in references], after
        extents, after = await self._all_extents(partition, position, limit=limit)
        return [(partition, Reference(extent)) for extent in extents], after

    def _advance(self, partition: PartitionId, position: ReferencePosition | None) -> None:
        self._progress.attempts.pop(partition, None)
        if position is None:
            del self._progress.pending[partition]
        else:
            self._progress.pending[partition] = tuple(position)
