"""Reading ahead in the order of the disk, for code that needs the versions of a bucket partition in key order.

With unordered keys, such a walk seeks for each page of rows, and for the inline data of each row. So for a *window* of up to a
million keys, this module

    1. scans the window's pages (`objstore.sqlite.tree_scan`) for the IDs of their inline data;
    2. reads that data in the order of its IDs, and sorts it into runs of neighboring keys in a `Spool`;
    3. reads the pages of the next keys again just before the walk needs them, as many as fit its share of the page cache.

All this is only a hint. The caller still reads each row with a query, and any inline data that `inline` does not have. Spooled
data cannot be out of date, because an ID is not used again while the catalog's writer stays open.
"""

from __future__ import annotations

import struct
from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

import apsw
import xxhash

from objstore.metadata.sqlite.partition_tables import TABLES
from objstore.metadata.sqlite.spool import Spool, scratch_space
from objstore.model.limits import KIB, MIB
from objstore.operating_system.cgroup_limits import spare_memory_bytes
from objstore.sqlite.btree_pages import Row
from objstore.sqlite.direct_page_reads import SEEK_BYTES, STEP_BYTES, PageFile
from objstore.sqlite.tree_scan import LAST_KEY, Found, Gap, Key, Subtree, TreeScan, Wanted

__all__ = ["ReadAhead"]

T = TypeVar("T")

FILE_BYTES_MIN: Final = 4 * MIB
ROWS_MIN: Final = 100
"""A smaller file or bucket partition is not read ahead."""
BUFFER_BYTES_MIN: Final = MIB
BUFFER_BYTES_MAX: Final = 8 * MIB
"""The size of the IDs of a window, of the spool's buffers, and of one run. Two of the three are in memory at a time."""
_CHUNK_BYTES_MIN: Final = 32 * KIB
_WINDOWS_MAX: Final = 256
"""With more, the pages of one window would lie too far apart to save seeks."""
_COARSE_SUBTREES: Final = 64
_FINE_SUBTREES: Final = 512
_STEP_PAGES_MAX: Final = 1024
_QUERY_IDS: Final = 24
_SUBTREE_BITS: Final = 20
_ID_REGION_BITS: Final = 15
_ITEM: Final = struct.Struct(">q8sI")
"""The ID, the digest and the length of spooled data."""
_ITEM_OVERHEAD_BYTES: Final = 200

_SIZE, _INLINE_ID = map(TABLES["objects"].columns.index, ("size", "inline_id"))
_ROWS: Final = {
    "objects": "SELECT CAST(objects AS INTEGER) FROM shards WHERE number=?",
    "versions": "SELECT CAST(versions + delete_markers - objects AS INTEGER) FROM shards WHERE number=?",
}
_INLINE: Final = (
    "SELECT id, CAST(digest AS BLOB), CAST(data AS BLOB) FROM inline "  # noqa: S608 - constants
    f"WHERE id IN ({','.join('?' * _QUERY_IDS)})"
)


class ReadAhead:
    """Follows one walk at a time. Its calls block. Between them, it has no transaction, and the connection may change."""

    def __init__(self, readers: int = 1, folder: Path | None = None) -> None:
        """`readers` is how many may share the memory. `folder` is for the spool; see `scratch_space`."""
        self._readers = readers
        self._folder = folder
        self._window: _Window | None = None

    @staticmethod
    def covers(table: str) -> bool:
        return table in _ROWS

    def prepare(self, connection: apsw.Connection, table: str, number: int, key: object) -> bool:
        """Return True if the rows of a bucket partition from `key` on are prepared. Otherwise do one bounded step toward that."""
        if not self.covers(table) or not isinstance(key, bytes):
            return True
        window = self._window
        if window is None or not window.has(table, number, key):
            rows_count = connection.execute(_ROWS[table], (number,)).get or 0
            file_bytes = connection.pragma("page_count") * connection.pragma("page_size")
            if rows_count < ROWS_MIN or file_bytes < FILE_BYTES_MIN:
                return True
            limits = _Limits.of(self._readers, self._folder, window.row_bytes if window else KIB)
            if rows_count > _WINDOWS_MAX * limits.rows_count:
                return True
            window = self._window = _Window(connection, table, (number, key), rows_count, limits)
        return window.prepare(connection, key)

    def inline(self, key: object, inline_id: object) -> tuple[bytes, bytes] | None:
        """Return the digest and the bytes of a row's inline data, if they were read ahead and match each other."""
        if self._window is None or not isinstance(key, bytes):
            return None
        return self._window.inline(key).get(inline_id)

    def close(self) -> None:
        """Free the memory and the spool now. A window that is still being read would wait for the garbage collector."""
        if self._window is not None:
            self._window.stop()
            self._window = None


class _Limits(NamedTuple):
    """What one window may use."""

    cache_bytes: int
    buffer_bytes: int
    folder: Path | None
    runs_count: int
    rows_count: int

    @classmethod
    def of(cls, readers: int, folder: Path | None, row_bytes: int) -> _Limits:
        """`row_bytes` is the expected inline data of a row. One run needs no scratch space."""
        cache_bytes = max(BUFFER_BYTES_MIN, spare_memory_bytes() // (2 * readers))
        # With the overhead of Python's objects, a window takes about three times this size.
        buffer_bytes = min(BUFFER_BYTES_MAX, max(BUFFER_BYTES_MIN, cache_bytes // 4))
        folder, space_bytes = scratch_space(folder)
        runs_count = max(1, min(space_bytes // buffer_bytes, buffer_bytes // _CHUNK_BYTES_MIN))
        rows_count = min(buffer_bytes // 8, runs_count * buffer_bytes // max(1, row_bytes))
        return cls(cache_bytes, buffer_bytes, folder, runs_count, max(1, rows_count))


class _Window:
    """The keys of one bucket partition from `start` on, in subtrees of about the same size."""

    def __init__(
        self, connection: apsw.Connection, table: str, start: Key, rows_count: int, limits: _Limits
    ) -> None:
        self._table, self._start, self._end = table, start, LAST_KEY
        self._limits = limits
        self.row_bytes = KIB
        """The mean size of the inline data of a row."""
        self._file = PageFile()
        self._connection = connection
        self._tree = TreeScan(
            connection,
            self._file,
            table,
            Wanted[Row](
                overlaps=lambda low, high: low[0] <= start[0] <= high[0],
                selects=lambda layout: layout.types[_INLINE_ID] > 0,
                decode=lambda row: row,
            ),
        )
        self._steps: Iterator[object] | None = self._read_window(rows_count)
        self._subtrees: list[Subtree] = []
        self._bounds: list[Key] = []
        """The keys between the subtrees."""
        self._subtree_bytes = 1
        self._cached = 0
        """The subtrees before this index were read into the page cache."""
        self._runs: list[int] = []
        """The run of each subtree."""
        self._spool = Spool(None, 0)
        self._loaded: tuple[int, dict[object, tuple[bytes, bytes]]] = -1, {}

    def has(self, table: str, number: int, key: bytes) -> bool:
        return (table, number) == (self._table, self._start[0]) and (
            self._start <= (number, key) < self._end
        )

    def prepare(self, connection: apsw.Connection, key: bytes) -> bool:
        index = self._index(key)
        if self._steps is None and self._cached <= index < len(self._subtrees):
            self._cached = index + max(1, self._limits.cache_bytes // self._subtree_bytes)
            self._steps = self._tree.scan(self._subtrees[index : self._cached])
        if self._steps is None:
            return True
        if not self._file.attach(connection):
            self._steps, self._subtrees, self._end = None, [], LAST_KEY
            return True
        self._connection, limit = connection, self._file.cost_bytes + STEP_BYTES
        for count, _ in enumerate(self._steps):
            if count >= _STEP_PAGES_MAX or self._file.cost_bytes >= limit:
                return False
        self._steps = None
        return self.prepare(connection, key)

    def stop(self) -> None:
        self._steps = None

    def inline(self, key: bytes) -> dict[object, tuple[bytes, bytes]]:
        """Return the spooled data of the keys around `key`, by ID."""
        index = self._index(key)
        if index >= len(self._runs):
            return {}
        if self._loaded[0] != self._runs[index]:
            self._loaded = -1, {}
            self._loaded = self._runs[index], dict(_items(self._spool.read(self._runs[index])))
        return self._loaded[1]

    def _index(self, key: bytes) -> int:
        return bisect_right(self._bounds, (self._start[0], key))

    def _read_window(self, rows_count: int) -> Iterator[object]:
        limits, upper = self._limits, list[Row]()
        count = max(_COARSE_SUBTREES, rows_count // limits.rows_count)
        coarse = yield from _keeping(self._tree.split([self._tree.root], count), upper)
        subtree_rows = 1 + rows_count // max(1, len(coarse))
        coarse = [one for one in coarse if one.high > self._start]
        del coarse[max(1, limits.rows_count // subtree_rows) :]
        fine = yield from _keeping(self._tree.split(coarse, _FINE_SUBTREES), upper)
        subtrees = [one for one in fine if one.high > self._start]
        self._bounds = [one.high for one in subtrees]
        claims, pages_count = _Claims(len(subtrees)), 0
        self._claim(upper, claims)
        for found in self._tree.scan(subtrees):
            pages_count += 1
            self._claim(() if isinstance(found, Gap) else found, claims)
            yield None
        self._subtree_bytes += pages_count * self._file.page_bytes // max(1, len(subtrees))
        self.row_bytes = sum(claims.sizes) // max(1, len(coarse) * subtree_rows)
        runs = claims.runs(limits.buffer_bytes, limits.runs_count)
        self._spool = Spool(limits.folder, limits.buffer_bytes // (1 + max(runs, default=0)))
        yield from self._spool_inline(claims, runs)
        self._subtrees, self._runs = subtrees[: len(runs)], runs
        self._end = self._subtrees[-1].high if self._subtrees else LAST_KEY
        self._file.merged_gap_bytes = 0

    def _claim(self, rows: Iterable[Row], claims: _Claims) -> None:
        for row in rows:
            with suppress(ValueError, TypeError, OverflowError, IndexError):
                if row.value(0) == self._start[0] and (key := row.value(1)) >= self._start[1]:
                    claims.add(self._index(key), row.value(_INLINE_ID), row.value(_SIZE))

    def _spool_inline(self, claims: _Claims, runs: Sequence[int]) -> Iterator[object]:
        """Damaged data is left out, so that the walk finds it by itself."""
        room: dict[int, int] = defaultdict(lambda: self._limits.buffer_bytes)
        for batch in claims.batches(len(runs)):
            ids = [*batch, *[None] * (_QUERY_IDS - len(batch))]
            with suppress(apsw.Error):
                rows: list[Any] = self._connection.execute(_INLINE, ids).fetchall()
                for inline_id, digest, data in rows:
                    run = runs[batch[inline_id]] if inline_id in batch else -1
                    is_intact = data is not None and xxhash.xxh3_64_digest(data) == digest
                    if is_intact and run >= 0 and len(data) + _ITEM.size <= room[run]:
                        room[run] -= len(data) + _ITEM.size
                        self._spool.add(run, _ITEM.pack(inline_id, digest, len(data)) + data)
                        self._file.cost_bytes += len(data)
            self._file.cost_bytes += min(len(batch) * SEEK_BYTES, (max(batch) - min(batch)) * KIB)
            yield None


class _Claims:
    """The IDs of the inline data of a window, each with the index of its row's subtree."""

    def __init__(self, subtrees_count: int) -> None:
        self.sizes = [0] * subtrees_count
        self._by_region: dict[int, array[int]] = defaultdict(lambda: array("Q"))

    def add(self, index: int, inline_id: int, size: int) -> None:
        self.sizes[index] += size + _ITEM_OVERHEAD_BYTES
        self._by_region[inline_id >> _ID_REGION_BITS].append(inline_id << _SUBTREE_BITS | index)

    def runs(self, run_bytes: int, count_max: int) -> list[int]:
        """Return the run of each subtree, for as many subtrees as the runs can hold."""
        runs, run, size = list[int](), 0, 0
        for more in self.sizes:
            if size and size + more > run_bytes:
                run, size = run + 1, 0
                if run >= count_max:
                    break
            runs.append(run)
            size += more
        return runs

    def batches(self, subtrees_count: int) -> Iterator[dict[int, int]]:
        """Yield the IDs of the first subtrees in ascending order, each with its subtree, and forget them."""
        for region in sorted(self._by_region):
            pairs = (divmod(one, 1 << _SUBTREE_BITS) for one in sorted(self._by_region.pop(region)))
            wanted = [pair for pair in pairs if pair[1] < subtrees_count]
            for start in range(0, len(wanted), _QUERY_IDS):
                yield dict(wanted[start : start + _QUERY_IDS])


def _keeping(steps: Generator[Found[Row], None, T], rows: list[Row]) -> Generator[None, None, T]:
    """Run the steps of a tree scan, and append the rows that it finds."""
    while True:
        try:
            found = next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
        rows += () if isinstance(found, Gap) else found
        yield None


def _items(chunks: Iterable[bytes]) -> Iterator[tuple[int, tuple[bytes, bytes]]]:
    for chunk in chunks:
        at = 0
        while at < len(chunk):
            inline_id, digest, length = _ITEM.unpack_from(chunk, at)
            at += _ITEM.size + length
            yield inline_id, (digest, chunk[at - length : at])
