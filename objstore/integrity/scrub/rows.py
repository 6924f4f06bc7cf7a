"""Row verification of one catalog replica, in slices. Everything here blocks.

Each slice is one short read transaction, so a scan of any length does not hold back WAL checkpoints. The scan order is

    for each bucket, by ID:   parts, uploads, objects, versions, then its other tables
    then the tables of the partition

Parts come before the rows that own them, so that a damaged part can be named. A version that becomes current during the scan can
move behind the position, and is then verified by the next pass.

Damage can change the type of a value or make text undecodable, so text is read as bytes. It can also change a key, so the
position advances only with intact rows.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw
import msgspec
import xxhash

from objstore.integrity.scrub.calls import (
    RowAddress,
    RowCopy,
    RowFault,
    RowPatch,
    RowPosition,
    RowSlice,
    SliceRequest,
    Subject,
)
from objstore.integrity.scrub.files import READ_ERRORS, damage_cause
from objstore.metadata import sqlite
from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC, part_row, version_row
from objstore.model.encryption import stored_size
from objstore.model.errors import CorruptRecord
from objstore.model.limits import MIB
from objstore.model.objects import ExtentBody, InlineBody, ObjectVersion, Part, PartsBody
from objstore.model.versioned import ENVELOPE_BYTES, verified_payload

__all__ = ["read_row", "read_slice", "write_row"]

_ROWS_MAX: Final = 200
_INLINE_BYTES_MAX: Final = 4 * MIB
_FAULTS_MAX: Final = 500
"""After this many faults, a slice ends even at a damaged row."""
_NO_BUCKET: Final = b"\xff" * 17
"""Sorts after every bucket ID. The tables of the partition are scanned under it."""
_FIRST: Final = ("parts", "uploads", "objects", "versions")

_TEXT_COLUMNS: Final = (
    "SELECT t.name, c.name, c.type='TEXT' FROM sqlite_schema t, pragma_table_info(t.name) c "
    "WHERE t.type='table'"
)
_BUCKETS: Final = (
    "SELECT CAST(bucket_id AS BLOB), number FROM shards "
    "WHERE partition=?1 AND bucket_id>=?2 AND ?3 IN (x'', bucket_id) ORDER BY bucket_id"
)
_APPLIED: Final = "SELECT CAST(applied AS INTEGER) FROM partitions WHERE partition=?"
_INLINE: Final = "SELECT CAST(digest AS BLOB), CAST(data AS BLOB) FROM inline WHERE id=?"
_BY_VERSION_ID: Final = "SELECT sequence FROM versions INDEXED BY versions_by_id WHERE shard=? AND key=? AND version_id=?"


class _Table(msgspec.Struct, frozen=True, array_like=True):
    name: str
    columns: tuple[str, ...]
    primary_key: tuple[str, ...]

    @property
    def is_of_bucket(self) -> bool:
        return self.primary_key[0] != "partition"

    @property
    def compared(self) -> list[str]:
        """The columns that are equal in all replicas, and `inline_id`."""
        local = {self.primary_key[0], "epoch" if self.name == "partitions" else ""}
        return [name for name in self.columns if name not in local]

    def key_of(self, row: Mapping[str, Any]) -> tuple[Any, ...]:
        """Return a key that ascends in scan order. The versions of a key are stored newest first."""
        if self.name == "versions":
            return row["key"], -row["sequence"]
        return tuple(row[name] for name in self.primary_key[1:])

    def at(self, key: tuple[Any, ...]) -> tuple[str, tuple[Any, ...]]:
        """Return the condition that selects one row, and its values."""
        condition = "".join(f' AND "{name}"=?' for name in self.primary_key[1:])
        return condition, (key[0], -key[1]) if self.name == "versions" else key

    def after(self, key: tuple[Any, ...]) -> Iterator[tuple[str, tuple[Any, ...]]]:
        """Yield the conditions that select all later rows in order, and their values."""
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


_TABLES: Final = sorted(
    (
        table
        for table in msgspec.json.decode(
            Path(sqlite.__file__).with_name("tables.json").read_bytes(), type=list[_Table]
        )
        if table.name != "inline"
    ),
    key=lambda table: (*_FIRST, table.name).index(table.name),
)


class _Scope(NamedTuple):
    """The rows of one table that belong to one bucket or partition."""

    table: _Table
    owner: int
    """The value of the first column of the primary key."""
    bucket_id: bytes


class _Verified(NamedTuple):
    record: ObjectVersion | Part | None = None
    inline: bytes | None = None


class _Replica:
    """Reads and verifies the rows of one partition, within a transaction of the caller."""

    def __init__(self, connection: apsw.Connection, partition: int) -> None:
        self.execute = connection.execute
        self._partition = partition
        self._text: dict[str, set[str]] = {}
        """The text columns of each table that the file has."""
        row: Any
        for row in self.execute(_TEXT_COLUMNS).fetchall():
            self._text.setdefault(row[0], set()).update([row[1]] if row[2] else [])
        self.applied: int = self.execute(_APPLIED, (partition,)).get or 0

    def scopes(self, start: RowPosition, only: bytes) -> Iterator[tuple[RowPosition, _Scope]]:
        """Yield the tables from a position on, each with the position from which to read it."""
        owners: list[Any] = self.execute(
            _BUCKETS, (self._partition, start.bucket_id, only)
        ).fetchall()
        for bucket_id, owner in owners if only else [*owners, (_NO_BUCKET, self._partition)]:
            is_bucket = bucket_id != _NO_BUCKET
            for number, table in enumerate(_TABLES):
                position = RowPosition(bucket_id, number)
                is_wanted = table.is_of_bucket == is_bucket and position[:2] >= start[:2]
                if is_wanted:
                    yield max(position, start), _Scope(table, owner, bucket_id * is_bucket)

    def scope_of(self, position: RowPosition) -> _Scope | None:
        only = b"" if position.bucket_id == _NO_BUCKET else position.bucket_id
        found, scope = next(self.scopes(position, only), (None, None))
        return scope if found == position else None

    def select(self, scope: _Scope, condition: str, values: tuple[Any, ...]) -> Iterator[Any]:
        """Yield rows by column name. A value of the wrong type is replaced by -1."""
        table = scope.table
        if table.name not in self._text:
            return  # A file of an earlier format must give the same slices as one in which the table is empty.
        names, text = table.compared, self._text[table.name]
        columns = ", ".join(
            f"CASE typeof([{name}]) WHEN 'text' THEN CAST([{name}] AS BLOB) WHEN 'null' THEN NULL ELSE -1 END"
            if name in text
            else f"iif(typeof([{name}])='text', -1, [{name}])"
            for name in names
        )
        query = f"SELECT {columns} FROM {table.name} WHERE {table.primary_key[0]}=?{condition}"  # noqa: S608 - constants
        for found in self.execute(query, (scope.owner, *values)):
            row: dict[str, Any] = dict(zip(names, found, strict=True))
            for name in text:
                if type(row[name]) is bytes:
                    row[name] = row[name].decode(errors="replace")
            yield row

    def find(self, scope: _Scope, key: tuple[Any, ...]) -> dict[str, Any] | None:
        return next(iter(list(self.select(scope, *scope.table.at(key)))), None)

    def verify(self, scope: _Scope, row: Mapping[str, Any]) -> _Verified:
        """Raise one of `READ_ERRORS` unless a row, its record and its inline data agree."""
        if "record" in row and not isinstance(row["record"], bytes):
            raise CorruptRecord("the record has the wrong type")
        if "inline_id" not in row:
            if "record" in row:
                verified_payload(row["record"])
            return _Verified()
        record = _decode(scope.table, row)
        expected = (
            part_row(record, None) if isinstance(record, Part) else version_row(record, None)
        )._asdict()
        for name, value in expected.items():
            if name not in {"inline_id", "record"} and row[name] != value:
                raise CorruptRecord(f"the column {name} does not match the record")
        if scope.table.name == "versions":
            terms = scope.owner, row["key"], row["version_id"]
            if self.execute(_BY_VERSION_ID, terms).get != row["sequence"]:
                raise CorruptRecord("the version is missing from the index")
        return _Verified(record, self._inline(record, row["inline_id"]))

    def _inline(self, record: ObjectVersion | Part, inline_id: int | None) -> bytes | None:
        is_encrypted = bool(record.salt if isinstance(record, Part) else record.encryption)
        size = stored_size(record.size) if is_encrypted else record.size
        if not isinstance(record.body, InlineBody) or len(record.body.data) == size:
            if inline_id is not None:
                raise CorruptRecord("the column inline_id does not match the record")
            return None
        found: Any = self.execute(_INLINE, (inline_id,)).fetchone()
        if found is None or found[1] is None:
            raise CorruptRecord("the inline data is missing")
        digest, data = found
        if xxhash.xxh3_64_digest(data) != digest:
            raise CorruptRecord("the inline data does not match its checksum")
        # The checksum is stored beside the data, so it also matches if `inline_id` leads to the data of another object.
        if len(data) != size or not (
            is_encrypted or hashlib.md5(data, usedforsecurity=False).hexdigest() == record.etag
        ):
            raise CorruptRecord("the inline data belongs to another object")
        return bytes(data)


def _decode(table: _Table, row: Mapping[str, Any]) -> ObjectVersion | Part:
    if table.name == "parts":
        return PART_CODEC.decode(row["record"])
    return VERSION_CODEC.decode(row["record"])


def _intact_version(row: Mapping[str, Any]) -> ObjectVersion | None:
    try:
        return VERSION_CODEC.decode(row["record"]) if "is_delete_marker" in row else None
    except READ_ERRORS:
        return None


def _subject(scope: _Scope, row: Mapping[str, Any]) -> Subject:
    """Return what a row describes. The record is more reliable than the columns, because it has a checksum."""
    if scope.table.name not in _FIRST:
        return Subject(bucket_id=scope.bucket_id)
    key, version_id = row.get("key"), row.get("version_id")
    if version := _intact_version(row):
        key, version_id = version.key, version.version_id
    number = row.get("number")
    return Subject(
        bucket_id=scope.bucket_id,
        key=key if isinstance(key, bytes) else b"",
        version_id=str(version_id or ""),
        upload_id=str(row.get("upload_id") or ""),
        part=number if isinstance(number, int) else 0,
    )


class _SliceScan:
    """Builds one slice."""

    def __init__(self, replica: _Replica, request: SliceRequest) -> None:
        self._replica = replica
        self._request = request
        self._digest = xxhash.xxh3_128()
        self._encode = msgspec.msgpack.Encoder().encode
        self._rows = self._extent_bytes = 0
        self._slice = RowSlice(applied=replica.applied)

    def run(self) -> RowSlice:
        request, result = self._request, self._slice
        for position, scope in self._replica.scopes(request.after, request.bucket_id):
            try:
                key = self._scan(scope, position)
            except READ_ERRORS as error:
                cause = f"the table {scope.table.name} cannot be read: {damage_cause(error)}"
                subject = Subject(bucket_id=scope.bucket_id)
                result.faults.append(RowFault(cause=cause, subject=subject, hides_rows=True))
                continue
            if key is not None:
                result.end = position._replace(key=key)
                break
            self._rows += 1  # Empty tables have a cost too.
            if self._rows >= _ROWS_MAX:
                result.end = RowPosition(position.bucket_id, position.table + 1)
                break
        result.digest = self._digest.digest()
        return result

    def _scan(self, scope: _Scope, start: RowPosition) -> tuple[Any, ...] | None:
        """Verify rows until the slice is full, and return the last key. Return None at the end of the table."""
        table, last = scope.table, start.key
        for condition, values in table.after(start.key):
            for row in self._replica.select(scope, condition, values):
                self._rows += 1
                key = _key_after(table, row, last)
                try:
                    verified = self._replica.verify(scope, row)
                    if key is None:
                        raise CorruptRecord("the row is out of order")
                except READ_ERRORS as error:
                    self._add_fault(scope, row, start, key, damage_cause(error))
                    if key and len(self._slice.faults) >= _FAULTS_MAX:
                        return key
                    continue
                self._add(scope, row, verified)
                last = key
                if key and self._is_full:
                    return key
        return None

    @property
    def _is_full(self) -> bool:
        return (
            self._rows >= _ROWS_MAX
            or self._slice.inline_bytes >= _INLINE_BYTES_MAX
            or self._extent_bytes >= self._request.extent_bytes_max
        )

    def _add(self, scope: _Scope, row: dict[str, Any], verified: _Verified) -> None:
        result, (record, inline) = self._slice, verified
        if inline is not None:
            row["inline_id"] = xxhash.xxh3_64_digest(inline)
            result.inline_bytes += len(inline)
        self._digest.update(self._encode((scope.bucket_id, scope.table.name, *row.values())))
        result.objects += isinstance(record, ObjectVersion)
        body = None if record is None else record.body
        if isinstance(body, ExtentBody):
            result.extents.append((_subject(scope, row), body.extent))
            self._extent_bytes += body.extent.size
        self._note_multipart(scope, row, record)

    def _note_multipart(
        self, scope: _Scope, row: Mapping[str, Any], record: ObjectVersion | Part | None
    ) -> None:
        if record is not None and isinstance(record.body, PartsBody):
            owner = msgspec.structs.replace(_subject(scope, row), upload_id=record.body.upload_id)
            self._slice.multipart.append(owner)
        elif scope.table.name == "uploads":
            self._slice.multipart.append(_subject(scope, row))

    def _add_fault(
        self,
        scope: _Scope,
        row: Mapping[str, Any],
        start: RowPosition,
        key: tuple[Any, ...] | None,
        cause: str,
    ) -> None:
        is_addressable = key is not None and self._replica.find(scope, key) == row
        if scope.table.name not in _FIRST:
            cause = f"a row of the table {scope.table.name} is damaged: {cause}"
        position = start._replace(key=key) if is_addressable and key is not None else None
        fault = RowFault(cause=cause, subject=_subject(scope, row), position=position)
        self._slice.faults.append(fault)
        self._note_multipart(scope, row, _intact_version(row))


def _key_after(
    table: _Table, row: Mapping[str, Any], last: tuple[Any, ...]
) -> tuple[Any, ...] | None:
    """Return the key of a row, or None unless it follows `last`."""
    try:
        key = table.key_of(row)
        is_later = not last or key > last
    except TypeError:
        return None
    return key if is_later else None


@contextmanager
def _snapshot(connection: apsw.Connection, partition: int) -> Iterator[_Replica]:
    """The transaction ends when the caller closes the connection."""
    connection.execute("BEGIN")
    yield _Replica(connection, partition)


def read_slice(connection: apsw.Connection, request: SliceRequest) -> RowSlice:
    """Verify the next rows. Raises one of `READ_ERRORS` if the partition cannot be read at all."""
    with _snapshot(connection, request.partition) as replica:
        return _SliceScan(replica, request).run()


def read_row(connection: apsw.Connection, address: RowAddress) -> RowCopy:
    """Return a row if it is intact."""
    with _snapshot(connection, address.partition) as replica:
        scope = replica.scope_of(address.position)
        row = None if scope is None else replica.find(scope, address.position.key)
        if scope is None or row is None:
            return RowCopy(applied=replica.applied)
        inline = replica.verify(scope, row).inline
        row.pop("inline_id", None)
        return RowCopy(applied=replica.applied, columns=row, inline=inline)


def write_row(connection: apsw.Connection, patch: RowPatch) -> bool:
    """Overwrite a damaged version or part with the copy from another replica. Runs on the file's writer connection.

    The write bypasses the replicated log, so it must restore exactly what this replica had. That is certain if both replicas are
    at the same log index, or if the damaged record still shares its checksum or its payload with the copy: the other columns
    derive from the record. Otherwise nothing is written.
    """
    address, copy = patch.address, patch.row
    with connection:
        replica = _Replica(connection, address.partition)
        scope = replica.scope_of(address.position)
        row = None if scope is None else replica.find(scope, address.position.key)
        if scope is None or row is None or "inline_id" not in row:
            return False
        record, good = row["record"], copy.columns["record"]
        is_same_record = isinstance(record, bytes) and (
            record[1:ENVELOPE_BYTES] == good[1:ENVELOPE_BYTES]
            or record[ENVELOPE_BYTES:] == good[ENVELOPE_BYTES:]
        )
        if not is_same_record and replica.applied != copy.applied:
            return False
        if copy.inline is not None and not _write_inline(replica, row["inline_id"], copy.inline):
            return False
        table = scope.table
        changed = {name: value for name, value in copy.columns.items() if row[name] != value}
        if changed:
            condition, key = table.at(address.position.key)
            columns = ", ".join(f"[{name}]=?" for name in table.columns if name in changed)
            connection.execute(
                f"UPDATE {table.name} SET {columns} WHERE shard=?{condition}",  # noqa: S608 - constants
                (*(changed[name] for name in table.columns if name in changed), scope.owner, *key),
            )
    return True


def _write_inline(replica: _Replica, inline_id: int | None, data: bytes) -> bool:
    """Restore inline data, unless the row that `inline_id` names could belong to another object."""
    digest = xxhash.xxh3_64_digest(data)
    found: Any = replica.execute(_INLINE, (inline_id,)).fetchone()
    if found is None or (found[0] != digest and found[1] != data):
        return False
    replica.execute("UPDATE inline SET digest=?, data=? WHERE id=?", (digest, data, inline_id))
    return True
