"""`CatalogState` on SQLite: the rows of one metadata partition, within the writer's open transaction.

A metadata partition holds parts of many buckets. Each such part is called a *bucket partition*.

The state of each bucket partition, the applied log index and the counters are cached between transactions. Changes to frequently
written tables are buffered. `flush` writes the cached and buffered changes once per transaction, and `load` discards them after a
rollback. This module only stores rows; the state machine decides what to change.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

import apsw

from objstore.metadata.sqlite import snapshot_rows
from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.bucket_columns import deletion_in, state_columns, versioning_in
from objstore.metadata.sqlite.change_log import load_log
from objstore.metadata.sqlite.file import (
    CHANGES_FORMAT,
    FORMAT,
    SETTINGS_FORMAT,
    SNAPSHOTS_FORMAT,
    TOMBSTONES_FORMAT,
)
from objstore.metadata.sqlite.packed_records import PackingPermit, RecordPacker
from objstore.metadata.sqlite.row_buffer import InlineIds, RowBuffer
from objstore.metadata.sqlite.snapshot_rows import ENTRIES, SNAPSHOTS
from objstore.metadata.state_machine.charges import load_charges
from objstore.metadata.state_machine.objects import has_lost_shards
from objstore.metadata.state_machine.records import (
    COMPLETED_CODEC,
    EXTENT_CODEC,
    LOG_CODEC,
    PART_CODEC,
    SETTINGS_CODEC,
    UPLOAD_CODEC,
    ChangeRow,
    DueEntry,
    Finished,
    PartHead,
    PartRow,
    RepairItem,
    TombstoneRow,
    UploadRow,
    VersionRow,
)
from objstore.metadata.state_machine.state import BucketPartition, UsageCounters
from objstore.model.buckets.settings import BucketSettings
from objstore.model.buckets.snapshots import SnapshotEntry, SnapshotRow
from objstore.model.errors import CorruptRecord, InvariantError, check
from objstore.model.instant import Instant
from objstore.model.limits import KEY_BYTES_MAX, PARTS_MAX
from objstore.model.names import BucketId, DataId, ObjectKey, PartitionId, UploadId, VersionId
from objstore.model.objects import Extent, Upload
from objstore.sqlite.format_versions import extend, format_of

__all__ = ["SqlState"]

FORGET_ROWS_MAX: Final = 100
_ABOVE_ALL_KEYS: Final = b"\xff" * (KEY_BYTES_MAX + 1)


class SqlState:
    """Implements `CatalogState` for one partition of a SQLite catalog file."""

    def __init__(
        self,
        connection: apsw.Connection,
        partition: PartitionId,
        inline_ids: InlineIds,
        *,
        is_replicated: bool = False,
        permit: PackingPermit | None = None,
    ) -> None:
        self._is_replicated = is_replicated
        self._execute = connection.execute
        self._connection = connection
        self._inline_ids = inline_ids
        self._packer = RecordPacker(connection, permit)
        self._pack = self._packer.pack_one
        self._rows = RowBuffer(connection, self._packer)
        self.partition = partition
        self.change_count = 0
        self.epoch = 0
        self.applied = 0
        self.state_hash = b""
        self.fence = Instant(0)
        self._sequence = 0
        self._format = 0
        self._buckets: dict[BucketId, BucketPartition] = {}
        self._dirty: dict[BucketId, BucketPartition] = {}
        self.load()

    def load(self) -> None:
        """Load the partition's applied index and counters from the database, and discard uncommitted changes in memory."""
        self._buckets.clear()
        self._dirty.clear()
        self._rows.clear()
        self._format = 0
        row = self._execute(sql.SELECT_PARTITION, (self.partition,)).get
        if row is None:
            row = (0, 0, 1, 0, b"")
        self.epoch, self.applied, self._sequence, fence, self.state_hash = row
        self.fence = Instant(fence)

    def flush(self) -> None:
        """Write the buffered rows, changed bucket partitions, applied index and counters. This is the last step before COMMIT."""
        self._rows.write()
        for bucket in self._dirty.values():
            usage = bucket.usage
            self._execute(
                sql.SAVE_BUCKET,
                (
                    *state_columns(bucket),
                    usage.objects,
                    usage.versions,
                    usage.delete_markers,
                    usage.size_bytes,
                    usage.uploads,
                    usage.part_bytes,
                    bucket.number,
                ),
            )
        self._dirty.clear()
        position = (self.epoch, self.applied, self._sequence, self.fence, self.state_hash)
        self._execute(sql.PUT_PARTITION, (self.partition, *position))

    def next_sequence(self) -> int:
        self.change_count += 1
        sequence = self._sequence
        self._sequence = sequence + 1
        return sequence

    def raise_fence(self, stamp: Instant) -> None:
        self.change_count += 1
        self.fence = stamp

    # --- bucket partitions

    def bucket(self, bucket_id: BucketId) -> BucketPartition | None:
        bucket = self._buckets.get(bucket_id)
        if bucket is None:
            row = self._execute(sql.SELECT_BUCKET, (bucket_id, self.partition)).get
            if row is None:
                return None
            number, is_open, text, *usage = row
            versioning, generation = versioning_in(text)
            bucket = BucketPartition(
                number,
                bucket_id,
                bool(is_open),
                versioning,
                UsageCounters(*usage),
                deletion_in(is_open),
                generation,
                self._settings(number),
                load_log(self._connection, number),
                self._is_replicated,
            )
            if self._has_format(SNAPSHOTS_FORMAT):
                bucket.snapshots = SNAPSHOTS.select(
                    self._connection, snapshot_rows.OF_BUCKET, number
                )
                bucket.usage.snapshot_bytes = sum(one.retained_bytes for one in bucket.snapshots)
            load_charges(self, bucket)
            self._buckets[bucket_id] = bucket
        return bucket

    def _settings(self, number: int) -> BucketSettings | None:
        if not self._has_format(SETTINGS_FORMAT):
            return None
        record = self._execute(sql.SELECT_SETTINGS, (number,)).get
        return None if record is None else SETTINGS_CODEC.decode(record)

    def _has_format(self, version: int) -> bool:
        """Return whether the catalog file's format version is at least `version`.

        If the cached version is lower, it is read again, because a write to another partition may have upgraded the file.
        """
        if self._format < version:
            self._format = format_of(self._connection)
        return self._format >= version

    def _extend(self, version: int) -> None:
        if not self._has_format(version):
            extend(self._connection, FORMAT, version)

    def add_bucket(self, bucket_id: BucketId) -> None:
        self.change_count += 1
        self._execute(sql.ADD_BUCKET, (bucket_id, self.partition))

    def save_bucket(self, bucket: BucketPartition) -> None:
        self.change_count += 1
        self._dirty[bucket.bucket_id] = bucket

    def drop_bucket(self, bucket: BucketPartition) -> None:
        self.change_count += 1
        if self._has_format(SETTINGS_FORMAT):
            self._execute(sql.DROP_DUE, (bucket.number,))
            self._execute(sql.DROP_SETTINGS, (bucket.number,))
        if bucket.log is not None:
            self._rows.write_changes()
            self._execute(sql.REMOVE_CHANGES, (bucket.number, bucket.log.end))
            self._execute(sql.DROP_LOG, (bucket.number,))
            self.drop_tombstones(bucket)
        # Parts and charges can outlive a damaged record. The next bucket partition with this number must not inherit them.
        self._execute(sql.DROP_INLINE_OF_PARTS, (bucket.number,))
        self._execute(sql.DROP_PARTS, (bucket.number,))
        self._execute(sql.DROP_CHARGES, (bucket.number,))
        self._execute(sql.DROP_FINISHED, (bucket.number,))
        self._execute(sql.DROP_BUCKET, (bucket.number,))
        self._buckets.pop(bucket.bucket_id, None)
        self._dirty.pop(bucket.bucket_id, None)

    def save_settings(self, bucket: BucketPartition) -> None:
        self.change_count += 1
        if bucket.settings is None:
            raise InvariantError("the bucket partition has no settings")
        self._extend(SETTINGS_FORMAT)
        record = SETTINGS_CODEC.encode(bucket.settings)
        self._execute(sql.PUT_SETTINGS, (bucket.number, record))

    # --- change log

    def save_log(self, bucket: BucketPartition) -> None:
        self.change_count += 1
        if bucket.log is None:
            raise InvariantError("the bucket partition has no change log")
        self._extend(CHANGES_FORMAT)
        self._execute(sql.PUT_LOG, (bucket.number, LOG_CODEC.encode(bucket.log.state)))

    def add_change(self, bucket: BucketPartition, row: ChangeRow) -> None:
        self.change_count += 1
        self._rows.add_change(bucket.number, row)

    def first_change(
        self, bucket: BucketPartition, *, since: Instant, above_bytes: int, last: int
    ) -> int | None:
        self._rows.write_changes()
        terms = (bucket.number, last, since, above_bytes)
        number: int | None = self._execute(sql.FIRST_CHANGE, terms).get
        return number

    def remove_changes(self, bucket: BucketPartition, through: int) -> ChangeRow:
        self.change_count += 1
        self._rows.write_changes()
        last = self._execute(sql.SELECT_CHANGE, (bucket.number, through)).get
        if last is None:
            raise CorruptRecord("the change log lacks a row", number=through)
        self._execute(sql.REMOVE_CHANGES, (bucket.number, through))
        return ChangeRow._make(last)

    # --- tombstones

    def tombstone(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> TombstoneRow | None:
        if not self._has_format(TOMBSTONES_FORMAT):
            return None
        row = self._execute(sql.SELECT_TOMBSTONE, (bucket.number, key, version_id)).get
        return None if row is None else TombstoneRow._make(row)

    def due_tombstones(
        self, bucket: BucketPartition, now: Instant, limit: int
    ) -> Sequence[TombstoneRow]:
        if not self._has_format(TOMBSTONES_FORMAT):
            return ()
        rows = self._execute(sql.DUE_TOMBSTONES, (bucket.number, now, limit))
        return [*map(TombstoneRow._make, rows)]

    def put_tombstone(self, bucket: BucketPartition, row: TombstoneRow) -> None:
        self.change_count += 1
        self._extend(TOMBSTONES_FORMAT)
        self._execute(sql.PUT_TOMBSTONE, self._pack("tombstones", bucket.number, *row))

    def remove_tombstone(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> None:
        self.change_count += 1
        self._execute(sql.REMOVE_TOMBSTONE, (bucket.number, key, version_id))

    def drop_tombstones(self, bucket: BucketPartition) -> None:
        self.change_count += 1
        if self._has_format(TOMBSTONES_FORMAT):
            self._execute(sql.DROP_TOMBSTONES, (bucket.number,))

    # --- bucket snapshots

    def put_snapshot(self, bucket: BucketPartition, row: SnapshotRow) -> None:
        self.change_count += 1
        self._extend(SNAPSHOTS_FORMAT)
        SNAPSHOTS.put(self._connection, self._packer, bucket.number, row)

    def remove_snapshot(self, bucket: BucketPartition, snapshot_id: int) -> None:
        self.change_count += 1
        SNAPSHOTS.remove(self._connection, bucket.number, snapshot_id)

    def next_entry(
        self, bucket: BucketPartition, key: bytes, snapshot_id: int
    ) -> SnapshotEntry | None:
        terms = (bucket.number, key, snapshot_id)
        return next(iter(ENTRIES.select(self._connection, snapshot_rows.NEXT_ENTRY, *terms)), None)

    def entries_of_version(
        self, bucket: BucketPartition, key: bytes, version_id: str, retired_id: str
    ) -> list[SnapshotEntry]:
        terms = (bucket.number, key, version_id, retired_id)
        return ENTRIES.select(self._connection, snapshot_rows.OF_VERSION, *terms)

    def entries_of_snapshot(
        self, bucket: BucketPartition, snapshot_id: int, limit: int
    ) -> list[SnapshotEntry]:
        terms = (bucket.number, snapshot_id, limit)
        return ENTRIES.select(self._connection, snapshot_rows.OF_SNAPSHOT, *terms)

    def put_entry(self, bucket: BucketPartition, entry: SnapshotEntry) -> None:
        self.change_count += 1
        ENTRIES.put(self._connection, self._packer, bucket.number, entry)

    def remove_entry(self, bucket: BucketPartition, entry: SnapshotEntry) -> None:
        self.change_count += 1
        ENTRIES.remove(self._connection, bucket.number, entry.key, entry.snapshot)

    # --- lifecycle due index

    def due(
        self, bucket: BucketPartition, key: ObjectKey, kind: int, entry_id: str
    ) -> DueEntry | None:
        if not self._has_format(SETTINGS_FORMAT):
            return None
        row = self._execute(sql.SELECT_DUE, (bucket.number, key, kind, entry_id)).get
        return None if row is None else DueEntry._make(row)

    def put_due(self, bucket: BucketPartition, entry: DueEntry) -> None:
        self.change_count += 1
        self._extend(SETTINGS_FORMAT)
        self._execute(sql.PUT_DUE, (bucket.number, *entry))

    def remove_due(self, bucket: BucketPartition, key: ObjectKey, kind: int, entry_id: str) -> None:
        self.change_count += 1
        if self._has_format(SETTINGS_FORMAT):
            self._execute(sql.REMOVE_DUE, (bucket.number, key, kind, entry_id))

    # --- versions

    def current(self, bucket: BucketPartition, key: ObjectKey) -> VersionRow | None:
        return self._rows.current(bucket.number, key)

    def read_ahead(self, bucket: BucketPartition, keys: Iterable[ObjectKey]) -> None:
        self._rows.read_ahead(bucket.number, keys)

    def newest_noncurrent(self, bucket: BucketPartition, key: ObjectKey) -> VersionRow | None:
        rows = self._rows.select(sql.SELECT_NEWEST, (bucket.number, key))
        return rows[0] if rows else None

    def noncurrent(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> VersionRow | None:
        rows = self._rows.select(sql.SELECT_NONCURRENT, (bucket.number, key, version_id))
        return rows[0] if rows else None

    def newest_noncurrents(
        self, bucket: BucketPartition, key: ObjectKey, limit: int
    ) -> Sequence[VersionRow]:
        return self._versions(sql.SELECT_NEWEST_ROWS, bucket.number, key, limit)

    def newer_times(
        self, bucket: BucketPartition, key: ObjectKey, sequence: int, limit: int
    ) -> Sequence[int]:
        terms = (bucket.number, key, sequence, limit)
        rows: Iterable[Any] = self._execute(sql.SELECT_NEWER_TIMES, terms)
        return [at for (at,) in rows]

    def scan_current(
        self, bucket: BucketPartition, after: bytes, limit: int
    ) -> Sequence[VersionRow]:
        self._rows.write()  # the query bypasses the buffer
        return self._versions(sql.SCAN_CURRENT, bucket.number, after, limit)

    def scan_noncurrent(
        self, bucket: BucketPartition, after: tuple[bytes, int] | None, limit: int
    ) -> Sequence[VersionRow]:
        rows = (
            []
            if after is None
            else self._versions(sql.SELECT_NEWER_ROWS, bucket.number, *after, limit)
        )
        below = _ABOVE_ALL_KEYS if after is None else after[0]
        return rows + self._versions(sql.SCAN_NONCURRENT, bucket.number, below, limit - len(rows))

    def _versions(self, query: str, *terms: int | bytes) -> list[VersionRow]:
        return self._rows.select(query, terms)

    def versions_of_size(self, bucket: BucketPartition, size: int) -> Iterable[VersionRow]:
        self._rows.write()  # the query bypasses the buffer
        return map(VersionRow._make, self._execute(sql.SELECT_OF_SIZE, (bucket.number, size)))

    def put_current(self, bucket: BucketPartition, row: VersionRow) -> None:
        self.change_count += 1
        self._rows.put_current(bucket.number, row)

    def put_noncurrent(self, bucket: BucketPartition, row: VersionRow) -> None:
        self.change_count += 1
        self._execute(sql.PUT_NONCURRENT, self._pack("versions", bucket.number, *row))

    def remove_current(self, bucket: BucketPartition, key: ObjectKey) -> None:
        self.change_count += 1
        self._rows.remove_current(bucket.number, key)

    def remove_noncurrent(self, bucket: BucketPartition, row: VersionRow) -> None:
        self.change_count += 1
        self._execute(sql.REMOVE_NONCURRENT, (bucket.number, row.key, row.sequence))

    def add_inline(self, data: bytes) -> int:
        self.change_count += 1
        inline_id = self._inline_ids.next()
        self._rows.add_inline(inline_id, data)
        return inline_id

    def remove_inline(self, inline_id: int) -> None:
        self.change_count += 1
        self._rows.remove_inline(inline_id)

    # --- uploads and parts

    def upload(
        self, bucket: BucketPartition, key: ObjectKey, upload_id: UploadId
    ) -> UploadRow | None:
        row = self._execute(sql.SELECT_UPLOAD, (bucket.number, key, upload_id)).get
        return None if row is None else UploadRow(UPLOAD_CODEC.decode(row[0]), bool(row[1]))

    def has_upload(self, bucket: BucketPartition, key: ObjectKey, upload_id: UploadId) -> bool:
        return bool(self._execute(sql.HAS_UPLOAD, (bucket.number, key, upload_id)).get)

    def completed_uploads(self, bucket: BucketPartition, size: int) -> Sequence[UploadId]:
        rows: Iterable[Any] = self._execute(sql.COMPLETED_OF_SIZE, (bucket.number, size))
        return [upload_id for (upload_id,) in rows]

    def scan_uploads(
        self, bucket: BucketPartition, after: tuple[bytes, str], limit: int
    ) -> Sequence[tuple[ObjectKey, UploadId]]:
        rows: list[Any] = self._execute(sql.SCAN_UPLOADS, (bucket.number, *after, limit)).fetchall()
        return rows

    def part_rows(self, bucket: BucketPartition, upload_id: UploadId) -> Sequence[PartRow]:
        return [*map(PartRow._make, self._execute(sql.SELECT_PARTS, (bucket.number, upload_id)))]

    def add_upload(self, bucket: BucketPartition, upload: Upload) -> None:
        self.change_count += 1
        row = (bucket.number, upload.key, upload.upload_id, UPLOAD_CODEC.encode(upload))
        self._execute(sql.ADD_UPLOAD, self._pack("uploads", *row))

    def save_upload(self, bucket: BucketPartition, upload: Upload) -> None:
        self.change_count += 1
        row = (bucket.number, upload.key, upload.upload_id, UPLOAD_CODEC.encode(upload))
        self._execute(sql.SAVE_UPLOAD, self._pack("uploads", *row))

    def touch_uploads(self, bucket: BucketPartition, key: ObjectKey) -> None:
        self.change_count += 1
        self._execute(sql.TOUCH_UPLOADS, (bucket.number, key))

    def remove_upload(self, bucket: BucketPartition, key: ObjectKey, upload_id: UploadId) -> None:
        self.change_count += 1
        self._execute(sql.REMOVE_UPLOAD, (bucket.number, key, upload_id))

    def remove_uploads(self, bucket: BucketPartition, since: Instant) -> None:
        rows: list[Any] = self._execute(sql.SELECT_BUCKET_UPLOADS, (bucket.number,)).fetchall()
        for key, upload_id in rows:
            self.remove_parts(bucket, upload_id, numbers=None, since=since)
            self._execute(sql.REMOVE_UPLOAD, (bucket.number, key, upload_id))

    def part(self, bucket: BucketPartition, upload_id: UploadId, number: int) -> PartRow | None:
        row = self._execute(sql.SELECT_PART, (bucket.number, upload_id, number)).get
        return None if row is None else PartRow._make(row)

    def put_part(self, bucket: BucketPartition, upload_id: UploadId, row: PartRow) -> None:
        self.change_count += 1
        self._execute(sql.PUT_PART, (bucket.number, upload_id, *row))

    def part_heads(self, bucket: BucketPartition, upload_id: UploadId) -> Sequence[PartHead]:
        rows = self._execute(sql.SELECT_PART_HEADS, (bucket.number, upload_id))
        return [PartHead._make(row) for row in rows]

    def remove_parts(
        self,
        bucket: BucketPartition,
        upload_id: UploadId,
        *,
        numbers: Sequence[int] | None,
        since: Instant,
    ) -> None:
        self.change_count += 1
        self._rows.write()  # the statements below read the `inline` table directly
        for first, last in (
            [(0, PARTS_MAX)] if numbers is None else zip(numbers, numbers, strict=True)
        ):
            span = (bucket.number, upload_id, first, last)
            self._execute(sql.GARBAGE_OF_PARTS, (self.partition, self._sequence - 1, since, *span))
            self._sequence += self._connection.changes()
            self._execute(sql.INLINE_OF_PARTS, span)
            if self._execute(sql.HAS_REPAIRS, (self.partition,)).get:
                self._remove_repairs_of_parts(span)
            self._execute(sql.REMOVE_PARTS, span)

    def _remove_repairs_of_parts(self, span: tuple[int, UploadId, int, int]) -> None:
        """Remove parts from the repair queue by their data IDs.

        If a record is damaged, search the queue instead, which leaves the same rows as on a replica with an intact record.
        """
        rows: list[Any] = self._execute(sql.RECORDS_OF_PARTS, span).fetchall()
        try:
            bodies = [PART_CODEC.decode(record).body for (record,) in rows]
        except CorruptRecord:
            self._execute(sql.REMOVE_REPAIR_OF_PARTS, (self.partition, *span[1:]))
            return
        for body in bodies:
            if body.extent is not None and has_lost_shards(body.extent):
                self.remove_repair(body.extent.data_id, body.extent.part)

    def finished(self, bucket: BucketPartition, upload_id: UploadId) -> Finished | None:
        record = self._execute(sql.SELECT_FINISHED, (bucket.number, upload_id)).get
        return None if record is None else COMPLETED_CODEC.decode(record)

    def add_finished(
        self, bucket: BucketPartition, upload_id: UploadId, finished: Finished, at: Instant
    ) -> None:
        self.change_count += 1
        row = (bucket.number, upload_id, self.partition, at, COMPLETED_CODEC.encode(finished))
        self._execute(sql.ADD_FINISHED, self._pack("finished", *row))

    def forget_finished(self, before: Instant) -> None:
        self._execute(sql.FORGET_FINISHED, (self.partition, before, FORGET_ROWS_MAX))

    def remove_finished(self, bucket: BucketPartition, limit: int) -> int:
        self.change_count += 1
        self._execute(sql.REMOVE_FINISHED, (bucket.number, limit))
        return self._connection.changes()

    # --- queues

    def add_garbage(self, extent: Extent, since: Instant) -> None:
        sequence = self.next_sequence()
        record = EXTENT_CODEC.encode(extent)
        self._execute(sql.ADD_GARBAGE, (self.partition, sequence, since, record))
        if has_lost_shards(extent):
            self.remove_repair(extent.data_id, extent.part)

    def remove_garbage(self, sequences: Sequence[int]) -> None:
        self.change_count += 1
        for sequence in sequences:
            self._execute(sql.REMOVE_GARBAGE, (self.partition, sequence))

    def put_repair(self, bucket: BucketPartition, item: RepairItem) -> None:
        self.change_count += 1
        check(item.bucket_id == bucket.bucket_id, "a repair belongs to its shard")
        extent = item.extent
        self._execute(
            sql.PUT_REPAIR,
            (
                self.partition,
                extent.data_id,
                extent.part,
                item.since,
                item.bucket_id,
                item.key,
                item.version_id,
                item.upload_id,
                EXTENT_CODEC.encode(extent),
            ),
        )

    def remove_repairs_of(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> None:
        self.change_count += 1
        self._execute(
            sql.REMOVE_REPAIR_OF_VERSION, (self.partition, bucket.bucket_id, key, version_id)
        )

    def remove_repair(self, data_id: DataId, part: int) -> None:
        self.change_count += 1
        self._execute(sql.REMOVE_REPAIR, (self.partition, data_id, part))
