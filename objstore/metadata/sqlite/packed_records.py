"""Packed records: the compact form in which a catalog file stores the `record` column of a long row.

A row of a `WITHOUT ROWID` table that exceeds 1,002 bytes gets an overflow page of 4 KiB to itself. A packed record avoids that.
It omits the object key, which the row already has. If the row is still long, the rest moves to *pieces* that share their pages.

    offset  bytes  content
    0       2      FF FF; a plain record starts with its format version
    2       16     the ID of the pieces in decimal, or zeros if there are none
    18      3      the length n of the head, in decimal
    21      n      the head: the bytes of the record before the key
    21+n    rest   the bytes of the record after the key, unless they are in pieces

The form is local to one file. Queries select `unpacked(...)`, which returns the plain record of either form, so no other code
sees it, and the record's checksum covers all its parts. Triggers delete the pieces when their row is deleted or replaced.

The pieces are rows of the table `log`, which has no other use. It exists in every catalog format, so one query reads all formats.
"""

# ruff: noqa: S608 - text is put together from constants of this module only

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias

import apsw
import xxhash

from objstore.metadata.sqlite.file import FORMAT, PACKED_FORMAT
from objstore.sqlite.format_versions import extend

__all__ = ["PACKED_TABLES", "PackingPermit", "RecordPacker", "triggers", "unpack", "unpacked"]

Row: TypeAlias = tuple[Any, ...]

_KEYED_TABLES: Final = ("objects", "versions", "uploads", "tombstones", "snapshot_entries")
PACKED_TABLES: Final = (*_KEYED_TABLES, "changes", "finished")
"""The tables whose records grow with keys and metadata. `record` is their last column."""

PLAIN_BYTES_MAX: Final = 600
"""A record stays plain if its size plus twice that of its row's key is at most this. Packing gains most from a long key."""
_ROW_BYTES_MAX: Final = 800
"""The size above which a row's record moves to pieces. Five such rows fit a page."""
_LOCAL_BYTES_MAX: Final = 1_002
_OVERFLOWED_BYTES_MAX: Final = 489 + 4_092
"""The largest rows that SQLite stores with no overflow page, and with one (https://sqlite.org/fileformat2.html#cellformat)."""
_PIECE_BYTES_MAX: Final = 480
_PIECES_PER_INSERT: Final = 16
_HEAD_BYTES_MAX: Final = 999
_PREFIX: Final = b"\xff\xff%016d%03d"
_PREFIX_BYTES: Final = len(_PREFIX % (0, 0))
_CHECK_RANGE: Final = 10_000
"""An ID is a counter followed by four digits of a hash, so that a damaged ID does not lead to the pieces of another row."""

_IS_PACKED: Final = "{}record>=x'ffff'"
_PIECES: Final = "FROM log WHERE partition=CAST(substr({}record,3,16) AS INTEGER)"
_READ_PIECES: Final = "SELECT payload FROM log WHERE partition=? ORDER BY [index]"
_LAST_ID: Final = "SELECT coalesce(max(partition), 0) FROM log"


def unpacked(table: str, alias: str = "") -> str:
    """Return the SQL expression for the plain record of a row of `table`. `alias` is the table's name in the query."""
    row = f"{alias}." if alias else ""
    if table not in PACKED_TABLES:
        return f"{row}record"
    length = f"CAST(substr({row}record,19,3) AS INTEGER)"
    key = f"||{row}key" if table in _KEYED_TABLES else ""
    pieces = f"SELECT group_concat(payload,'' ORDER BY [index]) {_PIECES.format(row)}"
    return (
        f"CASE WHEN {_IS_PACKED.format(row)} THEN CAST(substr({row}record,22,{length}){key}"
        f"||substr({row}record,22+{length})"
        f"||coalesce(({pieces}),'') AS BLOB) "
        f"ELSE {row}record END"
    )


def unpack(connection: apsw.Connection, record: bytes, key: bytes) -> bytes:
    """Like `unpacked`, for a stored record that was read without SQL. Raises `ValueError` if its prefix is damaged."""
    if record < b"\xff\xff":
        return record
    pieces_id, head_end = int(record[2:18]), _PREFIX_BYTES + int(record[18:_PREFIX_BYTES])
    pieces: list[Any] = (
        connection.execute(_READ_PIECES, (pieces_id,)).fetchall() if pieces_id else []
    )
    return b"".join(
        [record[_PREFIX_BYTES:head_end], key, record[head_end:], *(row[0] for row in pieces)]
    )


def triggers() -> str:
    """Return the SQL script of `PACKED_FORMAT`. `INSERT OR REPLACE` fires its triggers only with `PRAGMA recursive_triggers`."""
    events = (
        ("deleted", "DELETE", ""),
        ("updated", "UPDATE OF record", " AND substr(new.record,1,18)!=substr(old.record,1,18)"),
    )
    return "".join(
        f"CREATE TRIGGER {table}_{name} AFTER {event} ON {table} WHEN {_IS_PACKED.format('old.')}{condition}\n"
        f"BEGIN DELETE {_PIECES.format('old.')}; END;\n"
        for table in PACKED_TABLES
        for name, event, condition in events
    )


class PackingPermit:
    """Whether the catalog files of a node may store packed records, which older releases cannot read. Any thread may use it."""

    def __init__(self, *, is_granted: bool, request: Callable[[], object] | None = None) -> None:
        self.is_granted = is_granted
        self.request = request
        """Called when a file stores long records in the plain form, for lack of the permit. None if nothing would grant it."""


class RecordPacker:
    """Prepares rows for storage in a catalog file, within the writer's open transaction. Without a permit, they stay plain."""

    __slots__ = ("_connection", "_permit")

    def __init__(self, connection: apsw.Connection, permit: PackingPermit | None = None) -> None:
        self._connection = connection
        self._permit = permit or PackingPermit(is_granted=False)

    def pack(self, table: str, rows: Sequence[Row]) -> Sequence[Row]:
        """Return rows of `table` with their long records packed, and store the pieces. The caller must then write every row.

        The record is the last value of a row. If the table has the column `key`, that is the second value.
        """
        if table not in PACKED_TABLES:
            return rows
        has_key = table in _KEYED_TABLES
        keys = [row[1] if has_key else b"" for row in rows]
        long = [
            at for at, row in enumerate(rows) if len(row[-1]) + 2 * len(keys[at]) > PLAIN_BYTES_MAX
        ]
        if not long:
            return rows
        if not self._permit.is_granted:
            if self._permit.request is not None:
                self._permit.request()
            return rows
        extend(self._connection, FORMAT, PACKED_FORMAT)
        counter = self._connection.execute(_LAST_ID).get // _CHECK_RANGE
        stored, pieces = list(rows), []
        for number, at in enumerate(long, counter + 1):
            record, own_pieces = _packed(rows[at], keys[at], number)
            stored[at] = (*rows[at][:-1], record)
            pieces += own_pieces
        self._insert(pieces)
        return stored

    def pack_one(self, table: str, *row: Any) -> Row:
        """Like `pack`, for one row with all its columns."""
        return self.pack(table, (row,))[0]

    def _insert(self, pieces: Sequence[Row]) -> None:
        for start in range(0, len(pieces), _PIECES_PER_INSERT):
            chunk = pieces[start : start + _PIECES_PER_INSERT]
            self._connection.execute(
                f"INSERT INTO log VALUES {','.join(['(?,?,0,?)'] * len(chunk))}",
                [value for piece in chunk for value in piece],
            )


def _packed(row: Row, key: bytes, number: int) -> tuple[bytes, list[Row]]:
    """Return what to store in a row's `record` column, and the pieces as (ID, index, bytes). `number` makes the ID unique."""
    record: bytes = row[-1]
    at = record.find(key)
    if not 0 <= at <= _HEAD_BYTES_MAX:
        return record, []  # The record is damaged, and is only being moved.
    head, rest = record[:at], record[at + len(key) :]
    least_bytes = _row_bytes(row[:-1]) + _PREFIX_BYTES + len(head)
    # If the key alone needs an overflow page, the record can use the remainder of that page.
    room = _OVERFLOWED_BYTES_MAX if least_bytes > _LOCAL_BYTES_MAX else _ROW_BYTES_MAX
    if least_bytes + len(rest) <= room or not rest:
        return (_PREFIX % (0, at) + head + rest if len(key) > _PREFIX_BYTES else record), []
    pieces_id = number * _CHECK_RANGE + xxhash.xxh32_intdigest(record, number) % _CHECK_RANGE
    count = -(-len(rest) // _PIECE_BYTES_MAX)
    size = -(-len(rest) // count)
    pieces: list[Row] = [(pieces_id, n, rest[n * size : (n + 1) * size]) for n in range(count)]
    return _PREFIX % (pieces_id, at) + head, pieces


def _row_bytes(values: Row) -> int:
    """Estimate SQLite's size of a row with these values and an empty record, to within a few bytes."""
    return 5 + sum(
        1 + (value.bit_length() + 8) // 8 if isinstance(value, int) else 1 + len(value or "")
        for value in values
    )
