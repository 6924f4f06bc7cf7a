"""`CatalogState` in dictionaries: the dumb twin of `objstore.metadata.sqlite.state`.

Slow and obvious on purpose. `rows()` gives everything it holds in a form that can be compared with the rows of a file.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from objstore.metadata.state_machine.records import (
    PART_CODEC,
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
from objstore.metadata.state_machine.state import BucketPartition
from objstore.model.buckets.settings import BucketSettings
from objstore.model.buckets.snapshots import SnapshotEntry, SnapshotRow
from objstore.model.errors import check
from objstore.model.instant import Instant
from objstore.model.names import BucketId, DataId, ObjectKey, UploadId, VersionId
from objstore.model.objects import Extent, ExtentBody, Upload

__all__ = ["MemoryState"]


class MemoryState:
    """One partition, in memory."""

    def __init__(self) -> None:
        self.change_count = 0
        self.fence = Instant(0)
        self.sequence = 1
        self.shards: dict[BucketId, BucketPartition] = {}
        self.objects: dict[tuple[int, bytes], VersionRow] = {}
        self.versions: dict[tuple[int, bytes], list[VersionRow]] = {}
        self.inline: dict[int, bytes] = {}
        self.uploads: dict[tuple[int, bytes, str], UploadRow] = {}
        self.parts: dict[tuple[int, str], dict[int, PartRow]] = {}
        self.finished_uploads: dict[tuple[int, str], tuple[Instant, Finished]] = {}
        self.garbage: dict[int, tuple[Instant, Extent]] = {}
        self.repairs: dict[tuple[bytes, int], RepairItem] = {}
        self.settings: dict[int, BucketSettings | None] = {}
        self.schedule: dict[tuple[int, bytes, int, str], DueEntry] = {}
        self.changes: dict[int, list[ChangeRow]] = {}
        self.tombstones: dict[int, dict[tuple[bytes, str], TombstoneRow]] = {}
        self.entries: dict[tuple[int, bytes, int], SnapshotEntry] = {}
        self._inline_id = 0
        self._shard_number = 0

    def raise_fence(self, stamp: Instant) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.fence = stamp

    def next_sequence(self) -> int:
        """See `CatalogState`."""
        self.change_count += 1
        self.sequence += 1
        return self.sequence - 1

    def bucket(self, bucket_id: BucketId) -> BucketPartition | None:
        """See `CatalogState`."""
        return self.shards.get(bucket_id)

    def add_bucket(self, bucket_id: BucketId) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self._shard_number += 1
        self.shards[bucket_id] = BucketPartition(self._shard_number, bucket_id)

    def save_bucket(self, shard: BucketPartition) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.shards[shard.bucket_id] = shard

    def drop_bucket(self, shard: BucketPartition) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        del self.shards[shard.bucket_id]
        for name in [name for name in self.finished_uploads if name[0] == shard.number]:
            del self.finished_uploads[name]
        self.settings.pop(shard.number, None)
        self.changes.pop(shard.number, None)
        self.drop_tombstones(shard)
        self.schedule = {
            name: row for name, row in self.schedule.items() if name[0] != shard.number
        }

    def save_settings(self, shard: BucketPartition) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.settings[shard.number] = shard.settings

    def save_log(self, shard: BucketPartition) -> None:
        self.save_bucket(shard)

    def add_change(self, shard: BucketPartition, row: ChangeRow) -> None:
        self.change_count += 1
        self.changes.setdefault(shard.number, []).append(row)

    def first_change(
        self, shard: BucketPartition, *, since: Instant, above_bytes: int, last: int
    ) -> int | None:
        rows = [row for row in self.changes.get(shard.number, ()) if row.number <= last]
        return next((r.number for r in rows if r.at >= since and r.total_bytes > above_bytes), None)

    def remove_changes(self, shard: BucketPartition, through: int) -> ChangeRow:
        self.change_count += 1
        rows = self.changes[shard.number]
        self.changes[shard.number] = [row for row in rows if row.number > through]
        return next(row for row in rows if row.number == through)

    def put_snapshot(self, bucket: BucketPartition, row: SnapshotRow) -> None:
        self.save_bucket(bucket)

    def remove_snapshot(self, bucket: BucketPartition, snapshot_id: int) -> None:
        self.save_bucket(bucket)

    def _entries(self, bucket: BucketPartition) -> list[SnapshotEntry]:
        return [entry for name, entry in sorted(self.entries.items()) if name[0] == bucket.number]

    def next_entry(
        self, bucket: BucketPartition, key: bytes, snapshot_id: int
    ) -> SnapshotEntry | None:
        return next(
            (e for e in self._entries(bucket) if e.key == key and e.snapshot >= snapshot_id), None
        )

    def entries_of_version(
        self, bucket: BucketPartition, key: bytes, version_id: str, retired_id: str
    ) -> list[SnapshotEntry]:
        wanted = key, version_id, retired_id
        return [e for e in self._entries(bucket) if (e.key, e.version_id, e.retired_id) == wanted]

    def entries_of_snapshot(
        self, bucket: BucketPartition, snapshot_id: int, limit: int
    ) -> list[SnapshotEntry]:
        return [e for e in self._entries(bucket) if e.snapshot == snapshot_id][:limit]

    def put_entry(self, bucket: BucketPartition, entry: SnapshotEntry) -> None:
        self.change_count += 1
        self.entries[bucket.number, entry.key, entry.snapshot] = entry

    def remove_entry(self, bucket: BucketPartition, entry: SnapshotEntry) -> None:
        self.change_count += 1
        del self.entries[bucket.number, entry.key, entry.snapshot]

    def tombstone(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> TombstoneRow | None:
        return self.tombstones.get(bucket.number, {}).get((key, version_id))

    def due_tombstones(
        self, bucket: BucketPartition, now: Instant, limit: int
    ) -> Sequence[TombstoneRow]:
        rows = [
            row for row in self.tombstones.get(bucket.number, {}).values() if row.check_at <= now
        ]
        return sorted(rows, key=lambda row: (row.check_at, row))[:limit]

    def put_tombstone(self, bucket: BucketPartition, row: TombstoneRow) -> None:
        self.change_count += 1
        self.tombstones.setdefault(bucket.number, {})[row.key, row.version_id] = row

    def remove_tombstone(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> None:
        self.change_count += 1
        del self.tombstones[bucket.number][key, version_id]

    def drop_tombstones(self, bucket: BucketPartition) -> None:
        self.change_count += 1
        self.tombstones.pop(bucket.number, None)

    def due(
        self, shard: BucketPartition, key: ObjectKey, kind: int, entry_id: str
    ) -> DueEntry | None:
        """See `CatalogState`."""
        return self.schedule.get((shard.number, key, kind, entry_id))

    def put_due(self, shard: BucketPartition, entry: DueEntry) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.schedule[shard.number, entry.key, entry.kind, entry.id] = entry

    def remove_due(self, shard: BucketPartition, key: ObjectKey, kind: int, entry_id: str) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.schedule.pop((shard.number, key, kind, entry_id), None)

    def current(self, shard: BucketPartition, key: ObjectKey) -> VersionRow | None:
        """See `CatalogState`."""
        return self.objects.get((shard.number, key))

    def newest_noncurrent(self, shard: BucketPartition, key: ObjectKey) -> VersionRow | None:
        """See `CatalogState`."""
        rows = self.versions.get((shard.number, key), [])
        return max(rows, key=lambda row: row.sequence, default=None)

    def noncurrent(
        self, shard: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> VersionRow | None:
        """See `CatalogState`."""
        rows = self.versions.get((shard.number, key), [])
        return next((row for row in rows if row.version_id == version_id), None)

    def newest_noncurrents(
        self, shard: BucketPartition, key: ObjectKey, limit: int
    ) -> Sequence[VersionRow]:
        """See `CatalogState`."""
        rows = self.versions.get((shard.number, key), [])
        return sorted(rows, key=lambda row: -row.sequence)[:limit]

    def newer_times(
        self, shard: BucketPartition, key: ObjectKey, sequence: int, limit: int
    ) -> Sequence[int]:
        """See `CatalogState`."""
        rows = sorted(self.versions.get((shard.number, key), []), key=lambda row: row.sequence)
        return [row.last_modified for row in rows if row.sequence > sequence][:limit]

    def scan_current(
        self, shard: BucketPartition, after: bytes, limit: int
    ) -> Sequence[VersionRow]:
        """See `CatalogState`."""
        names = sorted(name for name in self.objects if name[0] == shard.number and name[1] > after)
        return [self.objects[name] for name in names[:limit]]

    def scan_noncurrent(
        self, shard: BucketPartition, after: tuple[bytes, int] | None, limit: int
    ) -> Sequence[VersionRow]:
        """See `CatalogState`."""
        rows = [
            row for name, rows in self.versions.items() if name[0] == shard.number for row in rows
        ]
        rows.sort(key=lambda row: (row.key, -row.sequence), reverse=True)
        if after is not None:
            rows = [row for row in rows if (row.key, -row.sequence) < (after[0], -after[1])]
        return rows[:limit]

    def put_current(self, shard: BucketPartition, row: VersionRow) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.objects[shard.number, row.key] = row

    def put_noncurrent(self, shard: BucketPartition, row: VersionRow) -> None:
        """See `CatalogState`."""
        self.remove_noncurrent(shard, row)
        self.versions.setdefault((shard.number, row.key), []).append(row)

    def remove_current(self, shard: BucketPartition, key: ObjectKey) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        del self.objects[shard.number, key]

    def remove_noncurrent(self, shard: BucketPartition, row: VersionRow) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        name = (shard.number, ObjectKey(row.key))
        rows = [old for old in self.versions.get(name, []) if old.sequence != row.sequence]
        self.versions[name] = rows
        if not rows:
            del self.versions[name]

    def add_inline(self, data: bytes) -> int:
        """See `CatalogState`."""
        self.change_count += 1
        self._inline_id += 1
        self.inline[self._inline_id] = data
        return self._inline_id

    def remove_inline(self, inline_id: int) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        del self.inline[inline_id]

    def upload(
        self, shard: BucketPartition, key: ObjectKey, upload_id: UploadId
    ) -> UploadRow | None:
        """See `CatalogState`."""
        return self.uploads.get((shard.number, key, upload_id))

    def has_upload(self, shard: BucketPartition, key: ObjectKey, upload_id: UploadId) -> bool:
        return (shard.number, key, upload_id) in self.uploads

    def completed_uploads(self, shard: BucketPartition, size: int) -> Sequence[UploadId]:
        still_open = {name[2] for name in self.uploads if name[0] == shard.number}
        return [
            UploadId(upload_id)
            for (number, upload_id), rows in self.parts.items()
            if number == shard.number
            and upload_id not in still_open
            and rows
            and sum(row.size for row in rows.values()) == size
        ]

    def versions_of_size(self, shard: BucketPartition, size: int) -> Sequence[VersionRow]:
        rows = [row for name, row in self.objects.items() if name[0] == shard.number]
        rows += [
            row for name, some in self.versions.items() if name[0] == shard.number for row in some
        ]
        return [row for row in rows if row.size == size and row.inline_id is None]

    def scan_uploads(
        self, shard: BucketPartition, after: tuple[bytes, str], limit: int
    ) -> Sequence[tuple[ObjectKey, UploadId]]:
        """See `CatalogState`."""
        names = sorted(name[1:] for name in self.uploads if name[0] == shard.number)
        return [(ObjectKey(name[0]), UploadId(name[1])) for name in names if name > after][:limit]

    def part_rows(self, shard: BucketPartition, upload_id: UploadId) -> Sequence[PartRow]:
        """See `CatalogState`."""
        return sorted(self.parts.get((shard.number, upload_id), {}).values())

    def add_upload(self, shard: BucketPartition, upload: Upload) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        name = (shard.number, upload.key, upload.upload_id)
        self.uploads[name] = UploadRow(upload, is_touched=False)

    def save_upload(self, shard: BucketPartition, upload: Upload) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        name = (shard.number, upload.key, upload.upload_id)
        self.uploads[name] = self.uploads[name]._replace(upload=upload)

    def touch_uploads(self, shard: BucketPartition, key: ObjectKey) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        for name, row in self.uploads.items():
            if name[:2] == (shard.number, key):
                self.uploads[name] = UploadRow(row.upload, is_touched=True)

    def remove_upload(self, shard: BucketPartition, key: ObjectKey, upload_id: UploadId) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        del self.uploads[shard.number, key, upload_id]

    def remove_uploads(self, shard: BucketPartition, since: Instant) -> None:
        """See `CatalogState`."""
        for name, row in sorted(self.uploads.items(), key=lambda item: item[0]):
            if name[0] == shard.number:
                self.remove_parts(shard, row.upload.upload_id, numbers=None, since=since)
                self.remove_upload(shard, row.upload.key, row.upload.upload_id)

    def part(self, shard: BucketPartition, upload_id: UploadId, number: int) -> PartRow | None:
        """See `CatalogState`."""
        return self.parts.get((shard.number, upload_id), {}).get(number)

    def put_part(self, shard: BucketPartition, upload_id: UploadId, row: PartRow) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.parts.setdefault((shard.number, upload_id), {})[row.number] = row

    def part_heads(self, shard: BucketPartition, upload_id: UploadId) -> Sequence[PartHead]:
        """See `CatalogState`."""
        rows = self.parts.get((shard.number, upload_id), {})
        return [PartHead(*rows[number][:5]) for number in sorted(rows)]

    def remove_parts(
        self,
        shard: BucketPartition,
        upload_id: UploadId,
        *,
        numbers: Sequence[int] | None,
        since: Instant,
    ) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        name = (shard.number, upload_id)
        rows = self.parts.get(name, {})
        for number in sorted(rows) if numbers is None else numbers:
            row = rows.pop(number)
            body = PART_CODEC.decode(row.record).body
            if row.inline_id is not None:
                del self.inline[row.inline_id]
            elif isinstance(body, ExtentBody) and row.size > 0:
                self.add_garbage(body.extent, since)
        if not rows:
            self.parts.pop(name, None)

    def finished(self, shard: BucketPartition, upload_id: UploadId) -> Finished | None:
        """See `CatalogState`."""
        found = self.finished_uploads.get((shard.number, upload_id))
        return None if found is None else found[1]

    def add_finished(
        self, shard: BucketPartition, upload_id: UploadId, finished: Finished, at: Instant
    ) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.finished_uploads[shard.number, upload_id] = (at, finished)

    def forget_finished(self, before: Instant) -> None:
        """See `CatalogState`."""
        for name, (at, _) in list(self.finished_uploads.items()):
            if at < before:
                del self.finished_uploads[name]

    def remove_finished(self, shard: BucketPartition, limit: int) -> int:
        self.change_count += 1
        names = sorted(name for name in self.finished_uploads if name[0] == shard.number)[:limit]
        for name in names:
            del self.finished_uploads[name]
        return len(names)

    def add_garbage(self, extent: Extent, since: Instant) -> None:
        """See `CatalogState`."""
        self.garbage[self.next_sequence()] = (since, extent)
        self.repairs.pop((extent.data_id, extent.part), None)

    def remove_garbage(self, sequences: Sequence[int]) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        for sequence in sequences:
            self.garbage.pop(sequence, None)

    def put_repair(self, shard: BucketPartition, item: RepairItem) -> None:
        """See `CatalogState`."""
        check(item.bucket_id == shard.bucket_id, "a repair belongs to its shard")
        self.change_count += 1
        self.repairs[item.extent.data_id, item.extent.part] = item

    def remove_repairs_of(
        self, shard: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> None:
        self.change_count += 1
        gone = shard.bucket_id, key, version_id, None
        self.repairs = {name: item for name, item in self.repairs.items() if item[1:5] != gone}

    def remove_repair(self, data_id: DataId, part: int) -> None:
        """See `CatalogState`."""
        self.change_count += 1
        self.repairs.pop((data_id, part), None)

    def rows(self) -> dict[str, list[Any]]:
        """Return everything, ordered, with inline bytes in place of their ids."""
        names = {shard.number: shard.bucket_id for shard in self.shards.values()}
        return {
            "sequence": [self.sequence, self.fence],
            "shards": sorted(
                (shard.bucket_id, shard.is_open, shard.versioning.value, shard.usage.freeze())
                for shard in self.shards.values()
            ),
            "settings": sorted((names[number], row) for number, row in self.settings.items()),
            "due": sorted((names[name[0]], *row) for name, row in self.schedule.items()),
            "objects": sorted(
                (names[number], self._shown(row)) for (number, _), row in self.objects.items()
            ),
            "versions": sorted(
                (names[number], self._shown(row))
                for (number, _), rows in self.versions.items()
                for row in rows
            ),
            "inline": sorted(self.inline.values()),
            "uploads": sorted(
                (names[name[0]], *name[1:], row.is_touched) for name, row in self.uploads.items()
            ),
            "parts": sorted(
                (names[name[0]], name[1], row.number, row.record, self._bytes(row.inline_id))
                for name, rows in self.parts.items()
                for row in rows.values()
            ),
            "finished": sorted(
                (names[name[0]], name[1], at) for name, (at, _) in self.finished_uploads.items()
            ),
            "garbage": sorted(
                (sequence, since, extent.data_id, extent.part)
                for sequence, (since, extent) in self.garbage.items()
            ),
            "repairs": sorted(
                (*name, item.key, item.version_id or "", item.upload_id or "", item.since)
                for name, item in self.repairs.items()
            ),
        }

    def _shown(self, row: VersionRow) -> tuple[Any, ...]:
        return (row.key, row.sequence, row.version_id, row.record, self._bytes(row.inline_id))

    def _bytes(self, inline_id: int | None) -> bytes:
        return b"" if inline_id is None else self.inline[inline_id]
