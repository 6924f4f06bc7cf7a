"""The leader's side of a reference scan (`objstore.metadata.reference_scan`): reads the references in one file in page order.

It returns the references of the versions in the pages that have not changed since it began, and key ranges for everything else.
The caller reads those with the reference walk, in the order in which they come. The last ones are the reserved keys and the parts
of each bucket. A version that leaves a changed page is therefore found in its new place, as `reference_scan_by_key` explains.

Gaps in `versions` are queried here instead. That table is read first: if a version has become current before the query, its page
of `objects` has changed before the scan reaches it.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator
from contextlib import closing
from itertools import chain
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

import apsw
from msgspec import Struct

from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.packed_records import unpack
from objstore.metadata.sqlite.partition_tables import TABLES
from objstore.metadata.sqlite.reference_scan_by_key import KEYS_END, Reference
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.metadata.state_machine.records import VERSION_CODEC
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import BucketId, ObjectKey, PartitionId, VersionId
from objstore.model.restore_window import RESERVED
from objstore.sqlite.btree_pages import Row
from objstore.sqlite.direct_page_reads import SEEK_BYTES, STEP_BYTES, PageFile
from objstore.sqlite.page_watch import PageWatch
from objstore.sqlite.tree_scan import Found, Gap, Key, TreeScan, Wanted

__all__ = ["KeyRange", "ReferencePages", "ScanRequest", "ScanStep"]

ROWS_MIN: Final = 2_000
"""Fewer versions in a file are walked by key."""
PASS_ROWS_MAX: Final = 8_000_000
"""A larger table is read in several parts, so that its page numbers take about 10 MB."""
STEP_PAGES_MAX: Final = 512
STEP_ITEMS_MAX: Final = 500
_SUBTREES: Final = 256
_QUERY_ROWS: Final = 128

_COLUMNS: Final = TABLES["objects"].columns
_VERSION_ID, _INLINE_ID, _RECORD = map(_COLUMNS.index, ("version_id", "inline_id", "record"))
_BUCKETS: Final = "SELECT partition, number, bucket_id, versions + delete_markers FROM shards"
_BUCKET: Final = "SELECT partition, bucket_id FROM shards WHERE number=?"


class ScanRequest(Struct, frozen=True, array_like=True):
    """A request for one step of a scan. It goes to the leader of the first partition."""

    scan_id: bytes
    step: int
    partitions: list[PartitionId]
    """In step 0, the scan takes those that the same catalog file leads."""


class KeyRange(NamedTuple):
    """The versions of a bucket from one key to another, including both. If `last` is None, also the bucket's parts."""

    partition: PartitionId
    bucket_id: BucketId
    first: bytes | None
    """None for the parts alone."""
    last: bytes | None


class ScanStep(Struct, array_like=True):
    """The result of a step. The default means that the scan cannot begin or continue."""

    partitions: list[PartitionId] = []
    """The partitions that the scan covers."""
    declined: list[PartitionId] = []
    """Further partitions of the file, which are cheap to walk by key."""
    references: list[tuple[PartitionId, Reference]] = []
    ranges: list[KeyRange] = []
    is_last: bool = False


_Item: TypeAlias = tuple[PartitionId, Reference] | KeyRange


class ReferencePages:
    """One scan. Its steps block. Between them, it has no transaction and no open file."""

    def __init__(self, path: Path, partitions: Collection[PartitionId]) -> None:
        self._path = path
        self._requested = partitions
        self._partitions: list[PartitionId] = []
        self._buckets: dict[int, tuple[PartitionId, BucketId]] = {}
        self._numbers: list[int] = []
        self._with_gaps: set[int] = set()
        self._file = PageFile()
        self._connection: apsw.Connection
        self._pages: Iterator[Iterable[_Item]] | None = None

    def step(self) -> ScanStep:
        """Raises `apsw.Error` or `ObjstoreError` if the file cannot be opened."""
        self._connection = open_catalog_reader(self._path)
        with closing(self._connection):
            if self._pages is None:
                self._begin()
                declined = [one for one in self._requested if one not in self._partitions]
                return ScanStep(self._partitions, declined)
            return (
                self._continue(self._pages) if self._file.attach(self._connection) else ScanStep()
            )

    def _continue(self, pages: Iterator[Iterable[_Item]]) -> ScanStep:
        result, limit = ScanStep(self._partitions), self._file.cost_bytes + STEP_BYTES
        for count, items in enumerate(pages, 1):
            for item in items:
                if isinstance(item, KeyRange):
                    result.ranges.append(item)
                else:
                    result.references.append(item)
            is_full = len(result.references) + len(result.ranges) >= STEP_ITEMS_MAX
            if is_full or count >= STEP_PAGES_MAX or self._file.cost_bytes >= limit:
                return result
        result.is_last = True
        return result

    def _begin(self) -> None:
        rows_count, watch = 0, PageWatch.begin(self._connection)
        requested = set(self._requested)
        rows: list[Any] = self._connection.execute(_BUCKETS).fetchall()
        for partition, number, bucket_id, count in rows:
            if partition in requested:
                self._buckets[number] = partition, bucket_id
                rows_count += count
        self._file = PageFile(watch)
        if rows_count >= ROWS_MIN and watch is not None and self._file.attach(self._connection):
            self._numbers = sorted(self._buckets)
            self._partitions = sorted({partition for partition, _ in self._buckets.values()})
            self._pages = self._scan(1 + rows_count // PASS_ROWS_MAX)

    def _scan(self, passes: int) -> Iterator[Iterable[_Item]]:
        for table in ("versions", "objects"):
            for found in self._scan_table(table, passes):
                if not isinstance(found, Gap):
                    yield chain.from_iterable(found)
                    continue
                for number, keys in self._ranges(found):
                    yield from self._noncurrent(number, keys) if table == "versions" else [[keys]]
        for number, bucket in self._buckets.items():
            yield [KeyRange(*bucket, RESERVED if number in self._with_gaps else None, None)]

    def _scan_table(self, table: str, passes: int) -> Iterator[Found[list[_Item]]]:
        tree = TreeScan(
            self._connection,
            self._file,
            table,
            Wanted(
                overlaps=lambda low, high: bool(self._between(low, high)),
                selects=lambda layout: not layout.types[_INLINE_ID],
                decode=self._of_row,
            ),
        )
        subtrees = yield from tree.split([tree.root], _SUBTREES)
        size = max(1, -(-len(subtrees) // passes))
        for start in range(0, len(subtrees), size):
            yield from tree.scan(subtrees[start : start + size])

    def _between(self, low: Key, high: Key) -> range:
        """Return the indexes of the bucket partitions that overlap a range."""
        return range(bisect_left(self._numbers, low[0]), bisect_right(self._numbers, high[0]))

    def _ranges(self, gap: Gap) -> Iterator[tuple[int, KeyRange]]:
        for number in map(self._numbers.__getitem__, self._between(*gap)):
            self._with_gaps.add(number)
            first = gap.low[1] if number == gap.low[0] else b""
            last = gap.high[1] if number == gap.high[0] else KEYS_END
            yield number, KeyRange(*self._buckets[number], first, last)

    def _of_row(self, row: Row) -> list[_Item]:
        """A damaged row leaves its whole page to the walk, because a search by its key might not find it."""
        number, key = row.value(0), row.value(1)
        if number not in self._buckets:
            return []
        try:
            record = unpack(self._connection, row.value(_RECORD), key)
            return self._of_record(number, key, record, row.value(_VERSION_ID).decode())
        except (*READ_ERRORS, ObjstoreError, AttributeError) as error:
            raise ValueError("the row cannot be decoded") from error

    def _of_record(self, number: int, key: bytes, record: bytes, version_id: str) -> list[_Item]:
        partition, bucket_id = self._buckets[number]
        if (extent := VERSION_CODEC.decode(record).body.extent) is None:
            return []
        return [(partition, Reference(extent, bucket_id, ObjectKey(key), VersionId(version_id)))]

    def _noncurrent(self, number: int, keys: KeyRange) -> Iterator[Iterable[_Item]]:
        """Query a gap in `versions`. The walk would also read all current objects between its keys, which can be far more."""
        key, sequence = keys.first, 2**62
        while True:
            try:
                rows = self._versions_after(number, key, sequence, keys.last)
                items = [self._of_record(number, row[0], row[2], row[3]) for row in rows if row[2]]
            except (*READ_ERRORS, ObjstoreError):
                yield [keys]
                return
            self._file.cost_bytes += SEEK_BYTES * (1 + len(rows) // 8)
            yield chain.from_iterable(items)
            if len(rows) < _QUERY_ROWS:
                return
            key, sequence = rows[-1][:2]

    def _versions_after(
        self, number: int, key: bytes | None, sequence: int, last: bytes | None
    ) -> list[Any]:
        execute = self._connection.execute
        with self._connection:
            if execute(_BUCKET, (number,)).get != self._buckets[number]:
                raise DriveUnavailable("the bucket partition has left this file")
            rows = execute(
                sql.WALK_VERSIONS_OF_KEY, (number, key, sequence, _QUERY_ROWS)
            ).fetchall()
            terms = number, key, last, _QUERY_ROWS - len(rows)
            rows += execute(sql.WALK_VERSIONS_BETWEEN, terms).fetchall()
        return rows
