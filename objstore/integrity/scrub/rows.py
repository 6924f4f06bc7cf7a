"""The scrub's access to one catalog replica: runs the row verifier in slices, and reads and repairs single rows.
Everything here blocks.

Each slice is one short read transaction, so a scan of any length does not hold back WAL checkpoints. The scan order is

    for each bucket, by ID:   parts, uploads, objects, versions, then its other tables
    then the tables of the partition

Parts come before the rows that own them, so that a damaged part can be named. A version that becomes current during the scan can
move behind the position, and is then verified by `catch_up`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain
from typing import Any, Final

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
    SupersededRequest,
)
from objstore.integrity.scrub.files import damage_cause
from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_verifier import (
    OBJECT_TABLES,
    READ_ERRORS,
    TABLES,
    WRONG_INLINE_ID,
    RowVerifier,
    Scope,
    Verified,
    intact_version,
    name_of,
)
from objstore.metadata.sqlite.superseded_damage import DamageHistory, has_released_upload
from objstore.model.errors import CorruptRecord
from objstore.model.limits import MIB
from objstore.model.names import BucketId
from objstore.model.objects import ObjectVersion, Part
from objstore.model.restore_window import RESERVED
from objstore.model.versioned import ENVELOPE_BYTES, is_sealed, verified_payload

__all__ = ["detach_inline", "is_superseded", "read_row", "read_slice", "write_row"]

_ROWS_MAX: Final = 200
_COUNTED_TABLES: Final = [table.name for table in TABLES].index("tombstones")
"""Older releases lack the tables from here on. Their replicas must end each slice at the same row."""
_INLINE_BYTES_MAX: Final = 4 * MIB
_FAULTS_MAX: Final = 500
"""After this many faults, a slice ends even at a damaged row."""
_NO_BUCKET: Final = b"\xff" * 17
"""Sorts after every bucket ID. The tables of the partition are scanned under it."""
_INLINE: Final = "SELECT CAST(digest AS BLOB), CAST(data AS BLOB) FROM inline WHERE id=?"


class _Replica(RowVerifier):
    """Addresses rows by their position in the scan order."""

    def scopes(self, start: RowPosition, only: bytes) -> Iterator[tuple[RowPosition, Scope]]:
        """Yield the tables from a position on, each with the position from which to read it."""
        owners = self.buckets(start.bucket_id, only)
        for bucket_id, owner in owners if only else chain(owners, [(_NO_BUCKET, self.partition)]):
            is_bucket = bucket_id != _NO_BUCKET
            for number, table in enumerate(TABLES):
                position = RowPosition(bucket_id, number)
                is_wanted = table.is_of_bucket == is_bucket and position[:2] >= start[:2]
                if is_wanted:
                    yield max(position, start), Scope(table, owner, bucket_id * is_bucket)

    def scope_of(self, position: RowPosition) -> Scope | None:
        only = b"" if position.bucket_id == _NO_BUCKET else position.bucket_id
        found, scope = next(self.scopes(position, only), (None, None))
        return scope if found == position else None


def _subject(scope: Scope, row: Mapping[str, Any]) -> Subject:
    if scope.table.name not in OBJECT_TABLES:
        return Subject(bucket_id=scope.bucket_id)
    key, version_id = name_of(row)
    number = row.get("number")
    return Subject(
        bucket_id=scope.bucket_id,
        key=key,
        version_id=version_id,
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
        self._has_versions = False
        self._slice = RowSlice(applied=replica.applied)

    def run(self) -> RowSlice:
        request, result = self._request, self._slice
        for position, scope in self._replica.scopes(request.after, request.bucket_id):
            try:
                # Reading ahead for a later table would discard what a repeated request needs.
                if not (self._has_versions or self._replica.prepare(scope, position.key)):
                    return RowSlice(is_deferred=True)
                key = self._scan(scope, position)
            except READ_ERRORS as error:
                cause = f"the table {scope.table.name} cannot be read: {damage_cause(error)}"
                subject = Subject(bucket_id=scope.bucket_id)
                result.faults.append(RowFault(cause=cause, subject=subject, hides_rows=True))
                continue
            if key is not None:
                result.end = position._replace(key=key)
                break
            self._rows += position.table < _COUNTED_TABLES  # Empty tables have a cost too.
            if self._rows >= _ROWS_MAX:
                result.end = RowPosition(position.bucket_id, position.table + 1)
                break
        result.digest = self._digest.digest()
        return result

    def _scan(self, scope: Scope, start: RowPosition) -> tuple[Any, ...] | None:
        """Verify rows until the slice is full, and return the last key. Return None at the end of the table."""
        for row, key, result in self._replica.scan(scope, start.key):
            self._rows += 1
            self._has_versions |= ReadAhead.covers(scope.table.name)
            if isinstance(result, Verified):
                self._add(scope, row, result)
                if key and self._is_full:
                    return key
            else:
                self._add_fault(scope, row, start, key, damage_cause(result))
                if key and len(self._slice.faults) >= _FAULTS_MAX:
                    return key
        return None

    @property
    def _is_full(self) -> bool:
        return (
            self._rows >= _ROWS_MAX
            or self._slice.inline_bytes >= _INLINE_BYTES_MAX
            or self._extent_bytes >= self._request.extent_bytes_max
        )

    def _add(self, scope: Scope, row: dict[str, Any], verified: Verified) -> None:
        result, (record, inline) = self._slice, verified
        if inline is not None:
            row["inline_id"] = xxhash.xxh3_64_digest(inline)
            result.inline_bytes += len(inline)
        self._digest.update(self._encode((scope.bucket_id, scope.table.name, *row.values())))
        result.objects += isinstance(record, ObjectVersion) and not record.key.startswith(RESERVED)
        result.saved_bytes += record.size - record.form.compressed_size if record else 0
        if extent := record and record.body.extent:
            result.extents.append((_subject(scope, row), extent))
            self._extent_bytes += extent.size
        self._note_multipart(scope, row, record)

    def _note_multipart(
        self, scope: Scope, row: Mapping[str, Any], record: ObjectVersion | Part | None
    ) -> None:
        if record is not None and record.body.upload_id is not None:
            owner = msgspec.structs.replace(_subject(scope, row), upload_id=record.body.upload_id)
            self._slice.multipart.append(owner)
        elif scope.table.name == "uploads":
            self._slice.multipart.append(_subject(scope, row))

    def _add_fault(
        self,
        scope: Scope,
        row: Mapping[str, Any],
        start: RowPosition,
        key: tuple[Any, ...] | None,
        cause: str,
    ) -> None:
        is_addressable = key is not None and self._replica.find(scope, key) == row
        if scope.table.name not in OBJECT_TABLES:
            cause = f"a row of the table {scope.table.name} is damaged: {cause}"
        elif (name := name_of(row)[0]) and name != row["key"]:
            cause = f"{cause}; it is listed and can be deleted as {row['key']!r}"
        position = start._replace(key=key) if is_addressable and key is not None else None
        fault = RowFault(cause=cause, subject=_subject(scope, row), position=position)
        self._slice.faults.append(fault)
        self._note_multipart(scope, row, intact_version(row))


def _read_replica(
    connection: apsw.Connection, partition: int, ahead: ReadAhead | None = None
) -> _Replica:
    """The transaction ends when the caller closes the connection."""
    connection.execute("BEGIN")
    return _Replica(connection, partition, ahead)


def read_slice(
    connection: apsw.Connection, request: SliceRequest, ahead: ReadAhead | None = None
) -> RowSlice:
    """Verify the next rows. Raises one of `READ_ERRORS` if the partition cannot be read at all."""
    return _SliceScan(_read_replica(connection, request.partition, ahead), request).run()


def read_row(connection: apsw.Connection, address: RowAddress) -> RowCopy:
    """Return a row if it is intact, or its record if that is damaged. Raises one of `READ_ERRORS` for other damage."""
    replica = _read_replica(connection, address.partition)
    scope = replica.scope_of(address.position)
    row = None if scope is None else replica.find(scope, address.position.key)
    if scope is None or row is None:
        return RowCopy(applied=replica.applied)
    if scope.table.name in OBJECT_TABLES and _is_damaged(row["record"]):
        return RowCopy(is_damaged=True, damaged_record=row["record"])
    inline = replica.verify(scope, row).inline
    row.pop("inline_id", None)
    return RowCopy(applied=replica.applied, columns=row, inline=inline)


def _is_damaged(record: object) -> bool:
    if not isinstance(record, bytes):
        return False
    try:
        verified_payload(record)
    except CorruptRecord:
        return True
    return is_sealed(record)


def is_superseded(connection: apsw.Connection, request: SupersededRequest) -> bool:
    """Return whether the operator has dealt with a damaged version, or with the version that owned a damaged part."""
    subject = request.subject
    owner = Owner(BucketId(subject.bucket_id), subject.key, subject.version_id)
    connection.execute("BEGIN")
    if subject.upload_id and has_released_upload(connection, owner, subject.upload_id):
        return True
    return DamageHistory({owner: request.found}, request.now).is_superseded(connection, owner)


def write_row(connection: apsw.Connection, patch: RowPatch) -> bool:
    """Overwrite a damaged version, part or upload with the copy from another replica. Runs on the file's writer connection.

    The write bypasses the replicated log, so it must restore exactly what this replica had. That is certain if both replicas are
    at the same log index, or if the damaged record still shares its checksum or its payload with the copy: the other columns
    derive from the record. Otherwise nothing is written. A sealed record replaces any damaged one, also that of an upload.
    """
    address, copy = patch.address, patch.row
    with connection:
        replica = _Replica(connection, address.partition)
        scope = replica.scope_of(address.position)
        row = None if scope is None else replica.find(scope, address.position.key)
        if scope is None or row is None or scope.table.name not in OBJECT_TABLES:
            return False
        record, good = row["record"], copy.columns["record"]
        is_same_record = isinstance(record, bytes) and (
            record[1:ENVELOPE_BYTES] == good[1:ENVELOPE_BYTES]
            or record[ENVELOPE_BYTES:] == good[ENVELOPE_BYTES:]
        )
        is_restorable = is_same_record or replica.applied == copy.applied
        if not (_is_damaged(record) if is_sealed(good) else is_restorable):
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


def detach_inline(connection: apsw.Connection, address: RowAddress) -> None:
    """Point a damaged `inline_id` at no row. Runs on the writer connection of a catalog without replicas.

    A read would otherwise return the data of another object, and a delete would remove that data.
    """
    with (
        suppress(CorruptRecord, ValueError, TypeError, apsw.CorruptError, apsw.FullError),
        connection,
    ):
        replica = _Replica(connection, address.partition)
        scope = replica.scope_of(address.position)
        row = None if scope is None else replica.find(scope, address.position.key)
        if scope is None or row is None:
            return
        try:
            replica.verify(scope, row)
        except CorruptRecord as error:
            if error.message in WRONG_INLINE_ID:
                condition, key = scope.table.at(address.position.key)
                statement = f"UPDATE {scope.table.name} SET inline_id=0 WHERE shard=?{condition}"  # noqa: S608 - constants
                connection.execute(statement, (scope.owner, *key))


def _write_inline(replica: _Replica, inline_id: int | None, data: bytes) -> bool:
    """Restore inline data, unless the row that `inline_id` names could belong to another object."""
    digest = xxhash.xxh3_64_digest(data)
    found: Any = replica.execute(_INLINE, (inline_id,)).fetchone()
    if found is None or (found[0] != digest and found[1] != data):
        return False
    replica.execute("UPDATE inline SET digest=?, data=? WHERE id=?", (digest, data, inline_id))
    return True
