"""The catalog reader: lookups and ordered scans on a read-only connection.

Each call is one statement or one short transaction, so it has a consistent view of the durable state. With WAL, the writer never
blocks a reader. Any process on the machine may open a reader of the same file.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw
import msgspec
import xxhash

from objstore.metadata.listing import Position, Row
from objstore.metadata.sqlite import snapshot_rows
from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.bucket_columns import versioning_in
from objstore.metadata.sqlite.change_log import active_logs, read_page
from objstore.metadata.sqlite.file import (
    CHANGES_FORMAT,
    SETTINGS_FORMAT,
    SNAPSHOTS_FORMAT,
    TOMBSTONES_FORMAT,
    open_catalog_reader,
)
from objstore.metadata.sqlite.final_damage import decode_unless_lost
from objstore.metadata.sqlite.reference_scan_by_key import (
    Reference,
    ReferencePosition,
    garbage_extent,
    read_references,
)
from objstore.metadata.sqlite.snapshot_reads import Cut, Selection, SnapshotCursor
from objstore.metadata.sqlite.snapshot_rows import ENTRIES, SNAPSHOTS
from objstore.metadata.state_machine.commands import Garbage
from objstore.metadata.state_machine.records import (
    EMPTY_INLINE,
    EXTENT_CODEC,
    PART_CODEC,
    UPLOAD_CODEC,
    VERSION_CODEC,
    DueEntry,
    RepairItem,
    RepairPosition,
)
from objstore.model.buckets.snapshots import SnapshotRow, SnapshotState
from objstore.model.changes import LogPage
from objstore.model.errors import CorruptRecord, NoSuchBucket, NoSuchSnapshot
from objstore.model.instant import Instant
from objstore.model.names import (
    BucketId,
    CanonicalId,
    DataId,
    ObjectKey,
    PartitionId,
    UploadId,
    VersionId,
)
from objstore.model.objects import (
    Extent,
    InlineBody,
    ObjectVersion,
    Part,
    Scheme,
    Upload,
    Usage,
    Versioning,
)
from objstore.model.restore_window import KEPT, RESERVED, RETIRED
from objstore.sqlite.format_versions import format_of

__all__ = ["BucketPartitionView", "CatalogReader"]

_SPARSE_BATCHES_MAX: Final = 16
_NO_BLOCKS: Final = Extent(DataId(bytes(16)), 0, 0, 1, Scheme(1, 0), 1)


class BucketPartitionView(NamedTuple):
    """The state of a bucket in one partition, as read from a catalog file: its row ID (`number`), versioning state and usage."""

    number: int
    versioning: Versioning
    generation: int
    usage: Usage


class CatalogReader:
    """Catalog queries on one read-only connection. Not thread-safe."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._first = open_catalog_reader(path)
        self._has_snapshots = False

    @property
    def scan_rows_max(self) -> int | None:
        """The rows that one scan of a listing should read, or None for a whole page."""
        return None

    @property
    def _connection(self) -> apsw.Connection:
        return self._first

    def _execute(self, statement: str, terms: apsw.Bindings | None = None) -> apsw.Cursor:
        return self._first.execute(statement, terms)

    def close(self) -> None:
        """Close the SQLite connection. If another thread is still using it, leave it to be closed by garbage collection."""
        with suppress(apsw.ThreadingViolationError):
            self._first.close()

    def bucket(self, bucket_id: BucketId, partition: PartitionId) -> BucketPartitionView:
        """Return the state of a bucket in one partition. Raises `NoSuchBucket` if it is missing there or closed for deletion."""
        row = self._execute(sql.SELECT_BUCKET, (bucket_id, partition)).get
        if row is None or not row[1]:
            raise NoSuchBucket
        return BucketPartitionView(row[0], *versioning_in(row[2]), Usage(*row[3:]))

    def buckets(
        self, bucket_id: BucketId, partitions: Sequence[PartitionId]
    ) -> list[BucketPartitionView]:
        """Return the state of a bucket in each of the given partitions of this catalog file.

        One transaction reads all partitions, so their states are consistent. Raises `NoSuchBucket` if the bucket is missing or
        closed for deletion in any of the partitions.
        """
        self._execute("SAVEPOINT buckets")
        try:
            rows: list[Any] = self._execute(sql.READ_BUCKETS, (bucket_id,)).fetchall()
            return [
                BucketPartitionView(row[1], *versioning_in(row[2]), self._usage(row[1], row[3:]))
                for row in _each_of({row[0]: row for row in rows}, partitions)
            ]
        finally:
            self._execute("RELEASE buckets")

    def _usage(self, number: int, counters: Sequence[int]) -> Usage:
        retained = 0
        if self._supports_snapshots():
            retained = self._execute(snapshot_rows.RETAINED_BYTES, (number,)).get
        shared = self._execute(sql.READ_SHARED_BYTES, (number,)).get or 0
        counters = (*counters, retained, shared)
        return Usage(*counters)

    def sizes(self, number: int, limit: int) -> tuple[int, int, int, int]:
        """Return the fields of a `SizeSample` for the first rows of a bucket partition."""
        row: tuple[int, int, int, int] = self._execute(sql.SAMPLE_SIZES, (number, limit)).get
        return row

    def bucket_numbers(self, bucket_id: BucketId, partitions: Sequence[PartitionId]) -> list[int]:
        """Return the row IDs by which this catalog file's tables refer to the given partitions of a bucket.

        Raises `NoSuchBucket` if the bucket is missing or closed for deletion in any of them.
        """
        rows: list[Any] = self._execute(sql.READ_BUCKET_NUMBERS, (bucket_id,)).fetchall()
        return _each_of(dict(rows), partitions)

    # --- versions

    def find(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        key: ObjectKey,
        version_id: VersionId | None,
        *,
        with_data: bool = True,
    ) -> tuple[Versioning, ObjectVersion | None]:
        """Return the bucket's versioning state, and the requested object version or None if that version does not exist.

        A `version_id` of None selects the latest version. If `with_data` is False, the data of an inline object may be omitted.
        """
        query = sql.FIND_CURRENT if with_data else sql.FIND_CURRENT_HEAD
        row = self._execute(query, (key, bucket_id, partition)).get
        if row is None or not row[0]:
            raise NoSuchBucket
        versioning = versioning_in(row[1])[0]
        if row[2] is not None and (version_id is None or row[3] == version_id):
            return versioning, _version(key, row)
        if versioning is Versioning.UNSET and not (version_id and key.startswith(RESERVED)):
            return versioning, None
        return self._find_in_both_tables(bucket_id, partition, key, version_id)

    def find_all(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        names: Sequence[tuple[ObjectKey, VersionId]],
    ) -> list[ObjectVersion | None]:
        """Look up several object versions by key and version ID. Current versions are read in one transaction, for speed."""
        terms = [(key, bucket_id, partition) for key, _ in names]
        with self._connection:
            rows: list[Any] = self._connection.executemany(sql.FIND_CURRENT, terms).fetchall()
        if len(rows) != len(names):
            raise NoSuchBucket
        return [
            _version(key, row)
            if row[0] and row[3] == version_id
            else self.find(bucket_id, partition, key, version_id)[1]
            for (key, version_id), row in zip(names, rows, strict=True)
        ]

    def _find_in_both_tables(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        key: ObjectKey,
        version_id: VersionId | None,
    ) -> tuple[Versioning, ObjectVersion | None]:
        """Find an object version among the current (`objects`) and the other (`versions`) rows.

        Both tables are read in one transaction, because a concurrent write may move the row from one to the other.
        """
        self._execute("SAVEPOINT look_up")
        try:
            row = self._execute(sql.FIND_CURRENT, (key, bucket_id, partition)).get
            if row is None or not row[0]:
                raise NoSuchBucket
            versioning = versioning_in(row[1])[0]
            if row[2] is not None and version_id in {None, row[3]}:
                return versioning, _version(key, row)
            if version_id is None:
                record = self._execute(sql.FIND_NEWEST, (bucket_id, partition, key)).get
                return versioning, None if record is None else VERSION_CODEC.decode(record)
            row = self._execute(sql.FIND_VERSION, (key, version_id, bucket_id, partition)).get
            if row is None or row[2] is None:
                return versioning, None
            return versioning, _version(key, row)
        finally:
            self._execute("RELEASE look_up")

    # --- bucket snapshots

    def _supports_snapshots(self) -> bool:
        self._has_snapshots = self._has_snapshots or format_of(self._connection) >= SNAPSHOTS_FORMAT
        return self._has_snapshots

    def snapshots(self, bucket: int) -> list[SnapshotRow]:
        if not self._supports_snapshots():
            return []
        return SNAPSHOTS.select(self._connection, snapshot_rows.OF_BUCKET, bucket)

    def cuts(
        self, bucket_id: BucketId, partitions: Sequence[PartitionId], snapshot: int
    ) -> list[Cut]:
        """Return a bucket snapshot's `Cut` in each partition. Raises `NoSuchSnapshot`.

        A cut has the sequence number at which the snapshot was taken. The snapshot contains only object versions below it.
        """
        found = {}
        if self._supports_snapshots():
            query, terms = (
                (sql.READ_CUT, partitions) if len(partitions) == 1 else (sql.READ_CUTS, ())
            )
            rows: list[Any] = self._execute(query, (bucket_id, snapshot, *terms)).fetchall()
            for partition, number, _, record in rows:
                row = SNAPSHOTS.codec.decode(record)
                if row.state == SnapshotState.READY:
                    found[partition] = Cut(number, row.cut)
        if not found.keys() >= set(partitions):
            raise NoSuchSnapshot(snapshot=str(snapshot))
        return [found[partition] for partition in partitions]

    def snapshot_cursor(
        self,
        bucket_id: BucketId,
        partitions: Sequence[PartitionId],
        snapshot: int,
        selection: Selection,
    ) -> SnapshotCursor:
        cuts = self.cuts(bucket_id, partitions, snapshot)
        return SnapshotCursor(self._execute, snapshot, cuts, selection, self.scan_rows_max)

    def find_in_snapshot(
        self, bucket_id: BucketId, partition: PartitionId, key: ObjectKey, snapshot: int
    ) -> tuple[Versioning, ObjectVersion | None]:
        """Return the bucket's versioning state, and the key's object version in a bucket snapshot (None if it has none)."""
        self._execute("SAVEPOINT in_snapshot")
        try:
            ((number, cut),) = self.cuts(bucket_id, [partition], snapshot)
            entries = ENTRIES.select(
                self._connection, snapshot_rows.NEXT_ENTRY, number, key, snapshot
            )
            if not entries:
                row = self._execute(sql.FIND_CURRENT, (key, bucket_id, partition)).get
                is_shown = row[2] is not None and row[2] < cut
                return versioning_in(row[1])[0], _version(key, row) if is_shown else None
            (entry,) = entries
            if entry.sequence >= cut:
                return self.bucket(bucket_id, partition).versioning, None
            version_id = VersionId(entry.retired_id or entry.version_id)
            for space in (KEPT, RETIRED) if entry.retired_id else (b"",):
                versioning, found = self.find(
                    bucket_id, partition, ObjectKey(space + key), version_id
                )
                if found is not None:
                    return versioning, msgspec.structs.replace(
                        found,
                        key=key,
                        version_id=entry.version_id,
                        storage_class=entry.storage_class,
                    )
            raise CorruptRecord("the version of a snapshot entry is missing")
        finally:
            self._execute("RELEASE in_snapshot")

    # --- ordered scans, for `listing.walk`

    def scan_current(
        self, buckets: Sequence[int], start: Position, upper: bytes, limit: int
    ) -> list[Row]:
        """Return up to `limit` listing rows (`ListRow`) of current objects, in key order from `start` to just before key `upper`.

        `buckets` has the row IDs of the bucket partitions to scan.
        """
        # Keys are unique in `objects`, so continuing after a row means continuing after its key.
        key = start.key if start.sub is None else start.key + b"\x00"
        terms = (key, None, upper, limit, *buckets)
        return self._execute(sql.list_current(len(buckets)), terms).fetchall()

    def scan_versions(
        self,
        buckets: Sequence[int],
        start: Position,
        upper: bytes,
        limit: int,
        columns: str = sql.VERSION_COLUMNS,
    ) -> list[Row]:
        """Return listing rows of all object versions, newest first within a key. The last column is the sequence number."""
        key = start.key
        rows: list[Row] = []
        if start.sub is not None:
            inside = (key, start.sub, upper, limit, *buckets)
            rows = self._execute(sql.list_versions_of_key(len(buckets), columns), inside).fetchall()
            key += b"\x00"
        if len(rows) < limit:
            rest = (key, None, upper, limit - len(rows), *buckets)
            rows += self._execute(sql.list_versions(len(buckets), columns), rest).fetchall()
        return rows

    def scan_arrivals(
        self, buckets: Sequence[int], start: Position, upper: bytes, limit: int
    ) -> list[Row]:
        """Like `scan_versions`, but the size column holds the time at which this server or cluster received the version.

        That time is -1 if the version's record is damaged.
        """
        rows = self.scan_versions(buckets, start, upper, limit, sql.RECORD_COLUMNS)
        return [(*row[:3], _arrival(row[3]), *row[4:]) for row in rows]

    def scan_uploads(
        self, buckets: Sequence[int], start: Position, upper: bytes, limit: int
    ) -> list[Row]:
        """Return listing rows of open multipart uploads, as (object key, encoded upload record, upload ID)."""
        terms = (start.key, start.sub or "", upper, limit, *buckets)
        rows: list[Any] = self._execute(sql.list_uploads(len(buckets)), terms).fetchall()
        return [self._listed_upload(*row) for row in rows]

    def _listed_upload(self, key: ObjectKey, record: bytes, upload_id: UploadId) -> Row:
        """Build a multipart upload's listing row. A damaged upload is listed without attributes, so a client can abort it."""
        if decode_unless_lost(self._execute, UPLOAD_CODEC, record) is None:
            unknown = CanonicalId("")
            record = UPLOAD_CODEC.encode(Upload(upload_id, key, Instant(0), unknown, unknown))
        return key, record, upload_id

    def sequence_of(self, bucket: int, key: bytes, version_id: VersionId) -> int | None:
        """Return an object version's sequence number, which orders the versions of its key, or None if the version is missing."""
        found: int | None = self._execute(sql.SEQUENCE_OF, (bucket, key, version_id)).get
        return found

    # --- uploads and parts

    def upload(self, bucket: int, key: ObjectKey, upload_id: UploadId) -> Upload | None:
        record = self._execute(sql.READ_UPLOAD, (bucket, key, upload_id)).get
        return None if record is None else UPLOAD_CODEC.decode(record)

    def parts(self, bucket: int, upload_id: UploadId, after: int, limit: int) -> list[Part]:
        """Return up to `limit` parts of a multipart upload with part numbers above `after`, in order and without inline data."""
        rows: list[Any] = self._execute(
            sql.READ_PARTS, (bucket, upload_id, after, limit)
        ).fetchall()
        return [PART_CODEC.decode(record) for (record,) in rows]

    def part(self, bucket: int, upload_id: UploadId, number: int) -> Part | None:
        row = self._execute(sql.READ_PART, (bucket, upload_id, number)).get
        if row is None:
            return None
        record, inline_id, digest, data = row
        part = PART_CODEC.decode(record)
        if inline_id is None:
            return part
        return msgspec.structs.replace(part, body=_inline(digest, data))

    # --- queues

    def garbage(
        self, partition: PartitionId, before: Instant, after: int, limit: int
    ) -> list[Garbage]:
        """Return the GC queue entries that were queued earlier than `before` and have a sequence number above `after`."""
        terms = (partition, before, after, limit)
        rows: list[Any] = self._execute(sql.READ_GARBAGE, terms).fetchall()
        return [self._garbage(*row) for row in rows]

    def _garbage(self, sequence: int, since: int, is_part: int, record: bytes) -> Garbage:
        """Decode a garbage collection (GC) queue entry.

        An entry that is damaged beyond repair gets an empty extent, so that GC just drops it. The orphan sweep frees its data.
        """
        extent = garbage_extent(self._execute, is_part, record)
        return Garbage(sequence, Instant(since), extent or _NO_BLOCKS)

    def repairs(
        self, partition: PartitionId, after: RepairPosition, limit: int
    ) -> list[RepairItem]:
        """Return the repair queue entries after a position, in the order of their data IDs."""
        rows: list[Any] = self._execute(sql.READ_REPAIRS, (partition, *after, limit)).fetchall()
        return [RepairItem._make((*row[:5], EXTENT_CODEC.decode(row[5]))) for row in rows]

    def has_change_logs(self) -> bool:
        """Return whether the catalog file has the change log tables. If not, none of its buckets has ever had a change log."""
        return format_of(self._connection) >= CHANGES_FORMAT

    def change_logs(self) -> list[LogPage]:
        """Return the state of each change log in the file that is enabled or still has changes."""
        return active_logs(self._connection)

    def changes(
        self, bucket_id: BucketId, partition: PartitionId, after: int, limit: int
    ) -> LogPage:
        number = self.bucket(bucket_id, partition).number
        return read_page(self._connection, number, (bucket_id, partition), after, limit)

    def tombstones(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        names: Sequence[tuple[ObjectKey, VersionId]],
    ) -> Sequence[ObjectVersion | None]:
        if format_of(self._connection) < TOMBSTONES_FORMAT:
            return [None] * len(names)
        number = self.bucket(bucket_id, partition).number
        rows = (self._execute(sql.SELECT_TOMBSTONE, (number, *name)).get for name in names)
        return [None if row is None else VERSION_CODEC.decode(row[-1]) for row in rows]

    def tombstone_names(
        self, bucket_id: BucketId, partition: PartitionId, after: tuple[bytes, str], limit: int
    ) -> Sequence[tuple[ObjectKey, VersionId]]:
        if format_of(self._connection) < TOMBSTONES_FORMAT:
            return ()
        terms = (self.bucket(bucket_id, partition).number, *after, limit)
        rows: list[Any] = self._execute(sql.READ_TOMBSTONE_NAMES, terms).fetchall()
        return rows

    def due_buckets(
        self, lane: int, until: Instant
    ) -> dict[PartitionId, list[tuple[int, BucketId]]]:
        """Return the buckets whose lifecycle schedule has an entry due by `until`, as (row ID, bucket ID) lists by partition.

        `lane` selects the lifecycle queue: 1 for storage class transitions that copy data, 0 for all other actions. Buckets that
        are closed for deletion are skipped.
        """
        found: dict[PartitionId, list[tuple[int, BucketId]]] = {}
        if format_of(self._connection) >= SETTINGS_FORMAT:
            rows: list[Any] = self._execute(sql.READ_DUE_BUCKETS, (lane, until)).fetchall()
            for partition, number, bucket_id in rows:
                found.setdefault(partition, []).append((number, bucket_id))
        return found

    def due(self, bucket: int, lane: int, until: Instant, limit: int) -> list[DueEntry]:
        """Return up to `limit` entries of a bucket partition's lifecycle schedule that are due by `until`, earliest first.

        `bucket` is the bucket partition's row ID. `lane` is the queue: 1 for transitions that copy data, 0 for all other actions.
        """
        rows = self._execute(sql.READ_DUE, (lane, bucket, until, limit))
        return [DueEntry._make(row) for row in rows]

    def extents(
        self, partition: PartitionId, after: ReferencePosition | None, limit: int
    ) -> tuple[list[Extent], ReferencePosition | None]:
        """Return a batch of the extents that object versions and parts refer to, and the next scan position."""
        found, position = self.readable(partition, after, limit)
        return [reference.extent for reference in found], position

    def readable(
        self, partition: PartitionId, after: ReferencePosition | None, limit: int
    ) -> tuple[list[Reference], ReferencePosition | None]:
        """Return a batch of the extents of object versions and parts, each with its owner, and the next scan position.

        Where few rows have extents, a batch covers more rows. Otherwise a walk over inline objects would mostly wait for RPCs.
        """
        found: list[Reference] = []
        for _ in range(_SPARSE_BATCHES_MAX):
            more, after = read_references(
                self._execute, partition, after, limit, with_garbage=False
            )
            found += more
            if after is None or len(found) >= limit // 4:
                break
        return found, after

    def references(
        self, partition: PartitionId, after: ReferencePosition | None, limit: int
    ) -> tuple[list[Extent], ReferencePosition | None]:
        """Return a batch of the extents that versions, parts and the GC queue refer to, and the next scan position."""
        found, position = read_references(self._execute, partition, after, limit)
        return [reference.extent for reference in found], position

    def partitions(self) -> Sequence[PartitionId]:
        """Return the partitions that are stored in this catalog file."""
        return list(self.applied())

    def applied(self) -> dict[PartitionId, int]:
        """Return the index of the last applied log entry for each partition in this catalog file."""
        rows: list[Any] = self._execute(sql.SELECT_PARTITIONS).fetchall()
        return dict(rows)


def _each_of(found: dict[PartitionId, Any], partitions: Sequence[PartitionId]) -> list[Any]:
    try:
        return [found[partition] for partition in partitions]
    except KeyError:
        raise NoSuchBucket from None


def _version(key: bytes, row: tuple[Any, ...]) -> ObjectVersion:
    _, _, sequence, version_id, record, inline_id, digest, data = row
    version = VERSION_CODEC.decode(record)
    if version.sequence != sequence or version.version_id != version_id or version.key != key:
        raise CorruptRecord("row and record disagree", sequence=sequence)
    if inline_id is None:
        return version
    return msgspec.structs.replace(version, body=_inline(digest, data))


def _arrival(record: bytes) -> int:
    try:
        version = VERSION_CODEC.decode(record)
    except CorruptRecord:
        return -1
    return version.arrived or version.last_modified


def _inline(digest: bytes | None, data: bytes | None) -> InlineBody:
    if data is None or digest != xxhash.xxh3_64_digest(data):
        raise CorruptRecord("inline bytes do not match their checksum")
    return InlineBody(data) if data else EMPTY_INLINE
