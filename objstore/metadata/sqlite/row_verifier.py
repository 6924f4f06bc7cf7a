"""Verification of catalog rows, for the scrub and the commands `check`, `backup` and `restore`. Its calls block.

A row is intact if its `record` column, which encodes the whole item, matches its checksum, and if the other columns, the index
entry, the inline data and the parts match that record. Text is read as bytes, because damage can change a value's type or make
text undecodable.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw
import msgspec
import xxhash

from objstore.compression.frames import decompress_whole
from objstore.metadata.sqlite.packed_records import unpacked
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.snapshot_rows import SNAPSHOT_TABLES
from objstore.metadata.state_machine.records import (
    PART_CODEC,
    UPLOAD_CODEC,
    VERSION_CODEC,
    part_row,
    version_row,
)
from objstore.model.checksums.algorithms import ChecksumAlgorithm, ChecksumType
from objstore.model.checksums.digests import digest_of
from objstore.model.errors import Corrupt, CorruptRecord, UnreadableData
from objstore.model.objects import ObjectVersion, Part
from objstore.model.versioned import is_sealed, verified_payload

__all__ = [
    "OBJECT_TABLES",
    "READ_ERRORS",
    "TABLES",
    "WRONG_INLINE_ID",
    "RowVerifier",
    "ScannedRow",
    "Scope",
    "Verified",
    "intact_version",
    "name_of",
    "verify_counters",
    "verify_structure",
]

READ_ERRORS: Final = (Corrupt, apsw.Error, ValueError, TypeError)
WRONG_INLINE_ID: Final = ("the inline data is missing", "the inline data belongs to another object")
"""The error messages for a row whose `inline_id` column points to missing inline data, or to that of another object."""
OBJECT_TABLES: Final = ("parts", "uploads", "objects", "versions")
"""The tables that describe objects, in scan order. Parts come first, so that their damage can be reported with their object."""

_TEXT_COLUMNS: Final = (
    "SELECT t.name, c.name, c.type='TEXT' FROM sqlite_schema t, pragma_table_info(t.name) c "
    "WHERE t.type='table'"
)
_BUCKETS: Final = (
    "SELECT CAST(bucket_id AS BLOB), number FROM shards "
    "WHERE partition=?1 AND bucket_id BETWEEN ?2 AND ?3 ORDER BY bucket_id"
)
_ABOVE_ALL_IDS: Final = b"\xff" * 17
_APPLIED: Final = "SELECT CAST(applied AS INTEGER) FROM partitions WHERE partition=?"
_INLINE: Final = "SELECT CAST(digest AS BLOB), CAST(data AS BLOB) FROM inline WHERE id=?"
_BY_VERSION_ID: Final = "SELECT sequence FROM versions INDEXED BY versions_by_id WHERE shard=? AND key=? AND version_id=?"
_PARTS_COUNT: Final = "SELECT count(*) FROM parts WHERE shard=? AND upload_id=?"
_MISCOUNTED: Final = (
    "SELECT (SELECT count(*) FROM objects WHERE shard=s.number) "
    "+ (SELECT count(*) FROM versions WHERE shard=s.number AND key<x'ff') "
    "AS stored, s.versions + s.delete_markers AS counted FROM shards s WHERE partition>=0 "
    "AND partition=coalesce(?, partition) AND stored!=counted"
)


class Table(msgspec.Struct, frozen=True, array_like=True):
    """The name, columns and primary key of a catalog table."""

    name: str
    columns: tuple[str, ...]
    primary_key: tuple[str, ...]

    @property
    def is_of_bucket(self) -> bool:
        return self.primary_key[0] != "partition"

    @property
    def compared(self) -> list[str]:
        """The columns to compare between replicas.

        Two columns are left out, because they can differ between intact replicas. One is the first primary key column (the ID of
        the bucket's row or of the partition). The other is `epoch` in the table `partitions`.
        """
        local = {self.primary_key[0], "epoch" if self.name == "partitions" else ""}
        return [name for name in self.columns if name not in local]

    def key_of(self, row: Mapping[str, Any]) -> tuple[Any, ...]:
        """Return a row's sort key in scan order. In the table `versions`, the rows of one object sort newest first."""
        if self.name == "versions":
            return row["key"], -row["sequence"]
        return tuple(row[name] for name in self.primary_key[1:])

    def at(self, key: tuple[Any, ...]) -> tuple[str, tuple[Any, ...]]:
        """Return the SQL condition that selects the row with the sort key `key`, and the condition's parameter values."""
        condition = "".join(f' AND "{name}"=?' for name in self.primary_key[1:])
        return condition, (key[0], -key[1]) if self.name == "versions" else key

    def after(self, key: tuple[Any, ...]) -> Iterator[tuple[str, tuple[Any, ...]]]:
        """Yield the SQL conditions, each with its parameters, that together select the rows after `key` in scan order."""
        names = ", ".join(f'"{name}"' for name in self.primary_key[1:])
        if self.name == "versions":
            order = " ORDER BY key, sequence DESC"
            if key:
                yield f" AND key=? AND sequence<?{order}", (key[0], -key[1])
            yield (f" AND key>?{order}", key[:1]) if key else (order, ())
        elif key:
            yield f" AND ({names})>({','.join('?' * len(key))}) ORDER BY {names}", key
        else:
            yield f" ORDER BY {names}" if names else "", ()


TABLES: Final = sorted(
    (
        table
        for table in msgspec.json.decode(
            Path(__file__).with_name("tables.json").read_bytes(), type=list[Table]
        )
        if table.name != "inline"
    ),
    key=lambda table: (*OBJECT_TABLES, table.name).index(table.name),
)


class Scope(NamedTuple):
    """The rows of one table that belong to one bucket or partition."""

    table: Table
    owner: int
    """The ID that these rows have in their first primary key column: the row ID of a bucket partition, or a partition ID."""
    bucket_id: bytes


class Verified(NamedTuple):
    """The result of verifying an intact row. For an object version or a part, it holds the record and any inline data."""

    record: ObjectVersion | Part | None = None
    inline: bytes | None = None


class ScannedRow(NamedTuple):
    """A row with the result of its verification."""

    columns: dict[str, Any]
    key: tuple[Any, ...] | None
    """The row's sort key, or None if damage has put the row out of key order."""
    result: Verified | Exception


class RowVerifier:
    """Reads and verifies the catalog rows of one partition. The caller must hold a transaction."""

    def __init__(
        self, connection: apsw.Connection, partition: int, ahead: ReadAhead | None = None
    ) -> None:
        self._connection = connection
        self._ahead = ahead
        self.execute = connection.execute
        self.partition = partition
        self._text: dict[str, set[str]] = {}
        row: Any
        for row in self.execute(_TEXT_COLUMNS).fetchall():
            self._text.setdefault(row[0], set()).update([row[1]] if row[2] else [])
        self.applied: int = self.execute(_APPLIED, (partition,)).get or 0

    def buckets(self, first: bytes = b"", only: bytes = b"") -> Iterable[tuple[bytes, int]]:
        """Yield (bucket ID, row ID) for this partition's buckets with an ID of at least `first`, in ID order.

        If `only` is set, yield just the bucket with that ID. Rows are read on demand, so a caller can stop early.
        """
        span = max(first, only), only or _ABOVE_ALL_IDS
        found: Iterable[Any] = self.execute(_BUCKETS, (self.partition, *span))
        return found

    def prepare(self, scope: Scope, after: tuple[Any, ...]) -> bool:
        """Do a step of reading ahead, and return whether `scan` can now read the next rows with few seeks."""
        key = after[0] if after else b""
        return self._ahead is None or self._ahead.prepare(
            self._connection, scope.table.name, scope.owner, key
        )

    def scan(self, scope: Scope, after: tuple[Any, ...] = ()) -> Iterator[ScannedRow]:
        """Verify a table's rows that follow the sort key `after`. Raises one of `READ_ERRORS` if the table is unreadable."""
        last = after
        for condition, values in scope.table.after(after):
            for row in self.select(scope, condition, values):
                key = _key_after(scope.table, row, last)
                result: Verified | Exception
                try:
                    result = self.verify(scope, row)
                    if key is None:
                        raise CorruptRecord("the row is out of order")
                    last = key  # Damage can change a key, so only intact rows advance the position.
                except READ_ERRORS as error:
                    result = error
                yield ScannedRow(row, key, result)

    def select(self, scope: Scope, condition: str, values: tuple[Any, ...]) -> Iterator[Any]:
        """Yield the rows in `scope` that match an SQL condition, as dictionaries. A value with a corrupted type becomes -1."""
        table = scope.table
        if table.name not in self._text:
            return  # An older file format lacks this table, which must give the same result as an empty table.
        names, text = table.compared, self._text[table.name]
        values_of = {"record": unpacked(table.name)}
        columns = ", ".join(
            f"CASE typeof([{name}]) WHEN 'text' THEN CAST([{name}] AS BLOB) WHEN 'null' THEN NULL ELSE -1 END"
            if name in text
            else f"iif(typeof([{name}])='text', -1, {values_of.get(name, f'[{name}]')})"
            for name in names
        )
        query = f"SELECT {columns} FROM {table.name} WHERE {table.primary_key[0]}=?{condition}"  # noqa: S608 - constants
        for found in self.execute(query, (scope.owner, *values)):
            row: dict[str, Any] = dict(zip(names, found, strict=True))
            for name in text:
                if type(row[name]) is bytes:
                    row[name] = row[name].decode(errors="replace")
            yield row

    def find(self, scope: Scope, key: tuple[Any, ...]) -> dict[str, Any] | None:
        return next(iter(list(self.select(scope, *scope.table.at(key)))), None)

    def verify(self, scope: Scope, row: Mapping[str, Any]) -> Verified:
        """Raise one of `READ_ERRORS` unless a row is intact."""
        # The record of a deleted part moves to the GC queue even if it is damaged. Without replicas, the queue then drops it.
        if "record" not in row or (row.get("is_part") and "replicas" not in self._text):
            return Verified()
        if not isinstance(row["record"], bytes):
            raise CorruptRecord("the record has the wrong type")
        if scope.table.name == "uploads":
            upload = UPLOAD_CODEC.decode(row["record"])
            _require_columns(row, {"key": upload.key, "upload_id": upload.upload_id})
            return Verified()
        if scope.table.name in SNAPSHOT_TABLES and not is_sealed(row["record"]):
            _require_columns(
                row, SNAPSHOT_TABLES[scope.table.name].codec.decode(row["record"])._asdict()
            )
        if "inline_id" not in row:
            verified_payload(row["record"])
            return Verified()
        if scope.table.name == "parts":
            part = PART_CODEC.decode(row["record"])
            _require_columns(row, part_row(part, None)._asdict())
            return Verified(part, self._inline(part, row["inline_id"]))
        version = self._version(scope, row)
        return Verified(version, self._inline(version, row["inline_id"]))

    def _version(self, scope: Scope, row: Mapping[str, Any]) -> ObjectVersion:
        version = VERSION_CODEC.decode(row["record"])
        _require_columns(row, version_row(version, None)._asdict())
        if scope.table.name == "versions":
            terms = scope.owner, row["key"], row["version_id"]
            if self.execute(_BY_VERSION_ID, terms).get != row["sequence"]:
                raise CorruptRecord("the version is missing from the index")
        body = version.body
        if body.upload_id is not None:
            count = self.execute(_PARTS_COUNT, (scope.owner, body.upload_id)).get
            if count < body.parts_count:
                raise CorruptRecord(f"the catalog has only {count} of {body.parts_count} parts")
        return version

    def _inline(self, record: ObjectVersion | Part, inline_id: int | None) -> bytes | None:
        body, size = record.body, record.form.stored_size
        if body.extent is not None and body.extent.size != size:
            raise CorruptRecord("the record does not explain the size of its extent")
        if body.extent or body.parts_count or len(body.data) == size:
            if inline_id is not None:
                raise CorruptRecord("the column inline_id does not match the record")
            return None
        if self._ahead is not None and isinstance(record, ObjectVersion):
            # A repair may have replaced the data since, so only the file can show damage.
            spooled = self._ahead.inline(record.key, inline_id)
            if spooled is not None and _belongs_to(record, spooled[1]):
                return spooled[1]
        found: Any = self.execute(_INLINE, (inline_id,)).fetchone()
        if found is None or found[1] is None:
            raise CorruptRecord(WRONG_INLINE_ID[0])
        digest, data = found
        if xxhash.xxh3_64_digest(data) != digest:
            raise CorruptRecord("the inline data does not match its checksum")
        # The checksum is stored beside the data, so it also matches if `inline_id` leads to the data of another object.
        if not _belongs_to(record, data):
            raise CorruptRecord(WRONG_INLINE_ID[1])
        return bytes(data)


def _require_columns(row: Mapping[str, Any], expected: Mapping[str, Any]) -> None:
    for name, value in expected.items():
        if name not in {"inline_id", "record"} and row[name] != value:
            raise CorruptRecord(f"the column {name} does not match the record")


def _belongs_to(record: ObjectVersion | Part, data: bytes) -> bool:
    form = record.form
    return len(data) == form.stored_size and (form.is_encrypted or _is_content_of(record, data))


def _is_content_of(record: ObjectVersion | Part, data: bytes) -> bool:
    if record.compression is not None:
        try:
            data = decompress_whole(data, record.compression, record.size)
        except UnreadableData:
            return False
    if digest_of(ChecksumAlgorithm.MD5, data).hex() == record.etag:
        return True
    # A version from another store keeps its ETag, which need not be an MD5.
    checksum = record.checksum
    if checksum is None or checksum.type is not ChecksumType.FULL_OBJECT:
        return isinstance(record, ObjectVersion) and record.origin is not None
    return digest_of(checksum.algorithm, data) == checksum.digest


def _key_after(
    table: Table, row: Mapping[str, Any], last: tuple[Any, ...]
) -> tuple[Any, ...] | None:
    """Return a row's sort key, or None if that key does not sort after the previous row's (`last`), which indicates damage."""
    try:
        key = table.key_of(row)
        is_later = not last or key > last
    except TypeError:
        return None
    return key if is_later else None


def intact_version(row: Mapping[str, Any]) -> ObjectVersion | None:
    """Decode the object version in a row's `record` column. Return None if the record is damaged or is not an object version."""
    try:
        return VERSION_CODEC.decode(row["record"]) if "is_delete_marker" in row else None
    except READ_ERRORS:
        return None


def name_of(row: Mapping[str, Any]) -> tuple[bytes, str]:
    """Return a row's object key and version ID. Take them from its encoded record if that is intact, else from its columns."""
    if version := intact_version(row):
        return version.key, version.version_id
    key = row.get("key")
    return key if isinstance(key, bytes) else b"", str(row.get("version_id") or "")


def verify_structure(connection: apsw.Connection, table: str = "") -> None:
    """Raise one of `READ_ERRORS` unless a database, or one of its tables, passes SQLite's integrity check."""
    verdict: Any = connection.execute(f"PRAGMA integrity_check({table or 1})").fetchall()[0][0]
    if verdict != "ok":
        raise CorruptRecord(f"SQLite's integrity check failed: {verdict.splitlines()[-1]}")


def verify_counters(connection: apsw.Connection, partition: int | None = None) -> None:
    """Raise one of `READ_ERRORS` if the number of object versions in a bucket differs from the bucket's usage counters.

    Only the buckets in `partition` are checked, or those in the whole catalog file if it is None.
    """
    counts: Any = connection.execute(_MISCOUNTED, (partition,)).fetchone()
    if counts is not None:
        raise CorruptRecord(f"a bucket has {counts[0]} versions, but its counters say {counts[1]}")
