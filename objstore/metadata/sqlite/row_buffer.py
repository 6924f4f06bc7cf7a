"""A read-ahead and write-behind buffer for the `objects`, `inline` and `changes` rows that the open transaction changes.

The writer releases the GIL for every SQLite step and has to reacquire it from a busy event loop. With one statement per row,
that is the largest cost of a small write. With one statement per 64 rows, it is negligible.

Guarantees
    * Reads through the buffer see the changes made through it.
    * `write` leaves the file exactly as unbuffered statements would have. Until then the file has the old rows, so code that
      reads these tables directly must call `write` first.
    * The buffer is empty after `write` and after `clear`, so a rolled-back transaction leaves nothing behind.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, TypeVar

import apsw
import xxhash

from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.packed_records import RecordPacker
from objstore.metadata.state_machine.records import ChangeRow, VersionRow

__all__ = ["InlineIds", "RowBuffer", "run_rows"]

_RowKey = tuple[int, bytes]
"""The primary key of a row in the table `objects`: the row ID of the bucket partition, and the object key."""
_UNREAD: Final = object()
_T = TypeVar("_T")


class InlineIds:
    """Allocates row IDs for inline data. The IDs ascend across the whole catalog file, so inserts always append to the B-tree."""

    __slots__ = ("last",)

    def __init__(self, connection: apsw.Connection) -> None:
        self.last: int = connection.execute(sql.MAX_INLINE).get

    def next(self) -> int:
        """Return a new row ID for inline data. IDs that a rolled-back transaction allocated are not reused."""
        self.last += 1
        return self.last


class RowBuffer:
    """Buffers the rows that one transaction reads and changes in one partition."""

    __slots__ = ("_added", "_changed", "_changes", "_execute", "_known", "_packer", "_removed")

    def __init__(self, connection: apsw.Connection, packer: RecordPacker) -> None:
        self._execute = connection.execute
        self._packer = packer
        self._known: dict[_RowKey, VersionRow | None] = {}
        self._changed: dict[_RowKey, VersionRow | None] = {}
        self._added: dict[int, bytes] = {}
        self._removed: list[int] = []
        self._changes: list[tuple[Any, ...]] = []

    def clear(self) -> None:
        self._known.clear()
        self._changed.clear()
        self._added.clear()
        self._removed.clear()
        self._changes.clear()

    def select(self, query: str, terms: tuple[Any, ...]) -> list[VersionRow]:
        """Run a query for object version rows. Invalid UTF-8 is read as U+FFFD, so that a damaged version can be deleted."""
        try:
            return list(map(VersionRow._make, self._execute(query, terms)))
        except UnicodeDecodeError:
            rows = map(VersionRow._make, self._execute(sql.with_text_as_bytes(query), terms))
            return [_with_text(row) for row in rows]

    # --- `objects`

    def read_ahead(self, bucket: int, keys: Iterable[bytes]) -> None:
        known = self._known
        missing = [key for key in dict.fromkeys(keys) if (bucket, key) not in known]
        for chunk in _chunks(missing):
            for key in chunk:
                known[bucket, key] = None
            for row in self.select(sql.SELECT_CURRENT_ROWS[len(chunk)], (bucket, *chunk)):
                known[bucket, row.key] = row

    def current(self, bucket: int, key: bytes) -> VersionRow | None:
        row_key = (bucket, key)
        known: Any = self._known.get(row_key, _UNREAD)
        if known is not _UNREAD:
            row: VersionRow | None = known
            return row
        found = self.select(sql.SELECT_CURRENT, row_key)
        row = self._known[row_key] = found[0] if found else None
        return row

    def put_current(self, bucket: int, row: VersionRow) -> None:
        self._known[bucket, row.key] = self._changed[bucket, row.key] = row

    def remove_current(self, bucket: int, key: bytes) -> None:
        self._known[bucket, key] = self._changed[bucket, key] = None

    # --- `inline`

    def add_inline(self, inline_id: int, data: bytes) -> None:
        self._added[inline_id] = data

    def remove_inline(self, inline_id: int) -> None:
        """Buffer the deletion of an object's or part's inline data. If its insertion is still buffered, cancel that instead."""
        if self._added.pop(inline_id, None) is None:
            self._removed.append(inline_id)

    # --- `changes`

    def add_change(self, bucket: int, row: ChangeRow) -> None:
        self._changes.append((bucket, *row))

    def write_changes(self) -> None:
        run_rows(
            self._execute, sql.ADD_CHANGE_ROWS, (), self._packer.pack("changes", self._changes)
        )
        self._changes.clear()

    # --- flushing

    def write(self) -> None:
        """Write all buffered changes to the database and empty the buffer. Raises `apsw.Error`."""
        if self._removed:
            run_rows(self._execute, sql.REMOVE_INLINE_ROWS, (), [(each,) for each in self._removed])
        if self._added:
            digest = xxhash.xxh3_64_digest
            rows = [(each, digest(data), data) for each, data in self._added.items()]
            run_rows(self._execute, sql.ADD_INLINE_ROWS, (), rows)
        if self._changed:
            self._write_current(self._changed)
        if self._changes:
            self.write_changes()
        self.clear()

    def _write_current(self, changed: Mapping[_RowKey, VersionRow | None]) -> None:
        removed: dict[int, list[tuple[bytes]]] = {}
        rows = []
        for (bucket, key), row in changed.items():
            if row is None:
                removed.setdefault(bucket, []).append((key,))
            else:
                rows.append((bucket, *row))
        for bucket, keys in removed.items():
            run_rows(self._execute, sql.REMOVE_CURRENT_ROWS, (bucket,), keys)
        run_rows(self._execute, sql.PUT_CURRENT_ROWS, (), self._packer.pack("objects", rows))


def run_rows(
    execute: Callable[[str, list[Any]], object],
    texts: Mapping[int, str],
    first: tuple[int, ...],
    rows: Sequence[tuple[Any, ...]],
) -> None:
    """Run the fewest multi-row statements that cover `rows`. `first` has the values that precede the rows in each."""
    for chunk in _chunks(rows):
        values = [*first]
        for row in chunk:
            values += row
        execute(texts[len(chunk)], values)


def _with_text(row: VersionRow) -> VersionRow:
    values = ((name, getattr(row, name)) for name in sql.VERSION_TEXT)
    return row._replace(
        **{name: text.decode(errors="replace") for name, text in values if text is not None}
    )


def _chunks(items: Sequence[_T]) -> Iterator[Sequence[_T]]:
    """Split rows into batches whose sizes match the predefined multi-row SQL statements."""
    start = 0
    while left := len(items) - start:
        size = sql.ROWS_MANY if left >= sql.ROWS_MANY else min(left, sql.ROWS_FEW)
        yield items[start : start + size]
        start += size
