"""A scan of one catalog partition that verifies every row and continues past damaged ones.

It holds one row in memory at a time. Columns are read as blobs, because damage can change the type of a value or make text
undecodable.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple, TypeAlias

import apsw
import xxhash

from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.file import CHANGES_FORMAT, SETTINGS_FORMAT
from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC
from objstore.model.encryption import stored_size
from objstore.model.errors import Corrupt, CorruptRecord
from objstore.model.names import BucketId, PartitionId
from objstore.model.objects import Body, Extent, ExtentBody, InlineBody, PartsBody
from objstore.model.versioned import verified_payload
from objstore.sqlite.format import format_of

__all__ = ["READ_ERRORS", "DamagedRow", "scan_partition"]

READ_ERRORS: Final = (Corrupt, apsw.Error, ValueError, TypeError)
"""The exceptions that reading a damaged database can raise."""


def _blobs(*columns: str) -> str:
    return ", ".join(f"CAST(coalesce({column}, '') AS BLOB)" for column in columns)


def _select(table: str, *columns: str, where: str = "shard=?") -> str:
    return f"SELECT {', '.join(columns)} FROM {table} WHERE {where}"  # noqa: S608 - constants


_SHARDS: Final = _select("shards", "number", _blobs("bucket_id"), where="partition=?")
_VERSION: Final = _blobs("key", "version_id", "record", "etag"), "sequence, size, inline_id"
_OBJECTS: Final = _select("objects", *_VERSION)
_VERSIONS: Final = _select("versions", *_VERSION)
_PARTS: Final = _select("parts", _blobs("upload_id", "record"), "number, inline_id")
_UPLOADS: Final = _select("uploads", _blobs("key", "upload_id", "record"))
_SETTINGS: Final = _select("settings", _blobs("record"))
_CHANGE_LOG: Final = tuple(_select(table, _blobs("record")) for table in ("change_logs", "changes"))
_INLINE: Final = _select("inline", _blobs("digest", "data"), where="id=?")
_HOUSEKEEPING: Final = tuple(
    _select(table, _blobs("record"), where="partition=?")
    for table in ("finished", "gc", "repair", "results")
)


class DamagedRow(NamedTuple):
    """A row, or the rest of a table, that cannot be read."""

    cause: str
    owner: Owner | None = None
    """The affected object version or open upload, if it is known."""


_Finding: TypeAlias = Extent | DamagedRow


def scan_partition(connection: apsw.Connection, partition: PartitionId) -> Iterator[_Finding]:
    """Yield the extent of each intact version and part, and each damaged row. The caller holds the read transaction."""

    def scan_bucket(number: int, bucket_id: BucketId) -> Iterator[_Finding]:
        return _BucketScan(connection, number, bucket_id).findings()

    yield from _each_row(connection, _SHARDS, partition, scan_bucket)
    for query in _HOUSEKEEPING:
        yield from _each_row(connection, query, partition, _record)


def _each_row(
    connection: apsw.Connection, query: str, number: int, verify: Callable[..., Iterator[_Finding]]
) -> Iterator[_Finding]:
    try:
        for row in connection.execute(query, (number,)):
            yield from verify(*row)
    except READ_ERRORS as error:
        yield DamagedRow(str(error))


def _record(record: bytes, owner: Owner | None = None) -> Iterator[_Finding]:
    try:
        verified_payload(record)
    except Corrupt as error:
        yield DamagedRow(str(error), owner)


class _BucketScan:
    """The rows of one bucket in one partition."""

    def __init__(self, connection: apsw.Connection, number: int, bucket_id: BucketId) -> None:
        self._connection = connection
        self._number = number
        self._bucket_id = bucket_id
        self._damaged_uploads: dict[bytes, str] = {}
        """The cause by upload ID. Parts have no key, so they are read before the rows that own them."""

    def findings(self) -> Iterator[_Finding]:
        tables: tuple[tuple[str, Callable[..., Iterator[_Finding]]], ...] = (
            (_PARTS, self._part),
            (_OBJECTS, self._version),
            (_VERSIONS, self._version),
            (_UPLOADS, self._upload),
        )
        for query, verify in tables:
            yield from _each_row(self._connection, query, self._number, verify)
        if format_of(self._connection) >= SETTINGS_FORMAT:
            yield from _each_row(self._connection, _SETTINGS, self._number, _record)
        if format_of(self._connection) >= CHANGES_FORMAT:
            for query in _CHANGE_LOG:
                yield from _each_row(self._connection, query, self._number, _record)
        yield from map(DamagedRow, self._damaged_uploads.values())

    def _part(
        self, upload_id: bytes, record: bytes, number: int, inline_id: int | None
    ) -> Iterator[_Finding]:
        try:
            part = PART_CODEC.decode(record)
            _require_equal(number, part.number)
            yield from self._body(
                part.body, stored_size(part.size) if part.salt else part.size, inline_id
            )
        except READ_ERRORS as error:
            self._damaged_uploads[upload_id] = str(error)

    def _version(self, key: bytes, version_id: bytes, *row: Any) -> Iterator[_Finding]:
        record, etag, sequence, size, inline_id = row
        owner = Owner(self._bucket_id, key, version_id.decode(errors="backslashreplace"))
        try:
            version = VERSION_CODEC.decode(record)
            owner = Owner(self._bucket_id, version.key, version.version_id)
            _require_equal(
                (key, version_id.decode(), etag.decode(), sequence, size),
                (version.key, version.version_id, version.etag, version.sequence, version.size),
            )
            stored = size if version.encryption is None else stored_size(size)
            yield from self._body(version.body, stored, inline_id)
            if isinstance(version.body, PartsBody):
                yield from self._claim_parts(version.body.upload_id.encode(), owner)
        except READ_ERRORS as error:
            yield DamagedRow(str(error), owner)

    def _upload(self, key: bytes, upload_id: bytes, record: bytes) -> Iterator[_Finding]:
        owner = Owner(self._bucket_id, key, "")
        yield from self._claim_parts(upload_id, owner)
        yield from _record(record, owner)

    def _claim_parts(self, upload_id: bytes, owner: Owner) -> Iterator[_Finding]:
        if upload_id in self._damaged_uploads:
            yield DamagedRow(self._damaged_uploads.pop(upload_id), owner)

    def _body(self, body: Body | None, size: int, inline_id: int | None) -> Iterator[Extent]:
        if isinstance(body, ExtentBody):
            yield body.extent
        if inline_id is not None or (isinstance(body, InlineBody) and len(body.data) < size):
            row: Any = self._connection.execute(_INLINE, (inline_id,)).fetchone()
            if row is None or xxhash.xxh3_64_digest(row[1]) != row[0] or len(row[1]) != size:
                raise CorruptRecord("inline bytes do not match their checksum")


def _require_equal(columns: object, record: object) -> None:
    if columns != record:
        raise CorruptRecord("row and record disagree")
