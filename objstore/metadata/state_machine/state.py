"""The storage interface of the state machine: row operations on one partition, without any decisions. Pure.

There are two implementations: `objstore.metadata.sqlite.state` (SQLite rows, within the open transaction) and
`tests.kit.fakes.memory_state` (dictionaries). A property test checks that `apply` leaves both with the same rows.

Rules of use
    * `apply` validates a command fully before it writes. A rejection after the first write is a bug, which the
      caller of `apply` handles by removing the command from its batch.
    * A `BucketPartition` is modified in place and persisted with `save_bucket`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from msgspec import Struct, field

from objstore.metadata.state_machine.records import (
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
from objstore.model.buckets.settings import BucketSettings
from objstore.model.buckets.snapshots import SnapshotEntry, SnapshotRow
from objstore.model.changes import LogState
from objstore.model.instant import Instant
from objstore.model.names import BucketId, DataId, ObjectKey, UploadId, VersionId
from objstore.model.objects import Extent, Upload, Usage, Versioning

__all__ = ["BucketPartition", "CatalogState", "ChangeLog", "UsageCounters"]


class UsageCounters(Struct):
    """Mutable usage counters of a bucket partition, with the fields of `objstore.model.objects.Usage`."""

    objects: int = 0
    versions: int = 0
    delete_markers: int = 0
    size_bytes: int = 0
    uploads: int = 0
    part_bytes: int = 0
    snapshot_bytes: int = 0
    shared_bytes: int = 0

    def freeze(self) -> Usage:
        return Usage(
            objects=self.objects,
            versions=self.versions,
            delete_markers=self.delete_markers,
            size_bytes=self.size_bytes,
            uploads=self.uploads,
            part_bytes=self.part_bytes,
            snapshot_bytes=self.snapshot_bytes,
            shared_bytes=self.shared_bytes,
        )


class ChangeLog(Struct):
    """The in-memory state of a bucket partition's change log. `end` is the last entry's number.

    Only the field `state` (cursors and settings) has its own row. `end` and `total_bytes` are read from the newest log entry, so
    an append writes only one row.
    """

    state: LogState
    end: int = 0
    total_bytes: int = 0


class BucketPartition(Struct):
    """The part of a bucket that one metadata partition holds. `number` is an ID for it that is valid only in one catalog file."""

    number: int
    bucket_id: BucketId
    is_open: bool = True
    versioning: Versioning = Versioning.UNSET
    usage: UsageCounters = field(default_factory=UsageCounters)
    deletion: int = 0
    """The ID of the DeleteBucket attempt that currently blocks writes to this bucket partition; 0 for none."""
    generation: int = 0
    """A counter that orders the versioning changes of a bucket that is spread over several partitions."""
    settings: BucketSettings | None = None
    """The partition's copy of the bucket settings. None until the first `ApplySettings` command."""
    log: ChangeLog | None = None
    """The state of the bucket partition's change log; None if the log has never been enabled."""
    is_replicated: bool = False
    """Whether the partition has other replicas, from which a damaged record could be repaired. This field is not persisted."""
    snapshots: list[SnapshotRow] = field(default_factory=list)
    """The bucket snapshots that exist in this partition, sorted by ID. This is also the order in which they were taken."""
    charges: int = 0
    """The number of shared quota charges (`objstore.metadata.state_machine.charges`)."""


class CatalogState(Protocol):
    """Read and write access to the catalog rows of one partition.

    *Noncurrent* rows are those of the `versions` table: noncurrent objects and all delete markers, even current ones.
    """

    @property
    def fence(self) -> Instant:
        """The orphan sweep's cutoff time. Commits of data created earlier are rejected, because the sweep may delete it."""
        ...

    def raise_fence(self, stamp: Instant) -> None: ...

    def next_sequence(self) -> int:
        """Allocate the partition's next sequence number, which orders commits."""
        ...

    # --- bucket partitions

    def bucket(self, bucket_id: BucketId) -> BucketPartition | None:
        """Return the state of a bucket in this partition, or None if the bucket does not exist here."""
        ...

    def add_bucket(self, bucket_id: BucketId) -> None: ...

    def save_bucket(self, bucket: BucketPartition) -> None:
        """Persist a `BucketPartition` after the caller has modified its fields."""
        ...

    def drop_bucket(self, bucket: BucketPartition) -> None:
        """Remove an empty bucket partition with its settings, its lifecycle schedule and its records of completed uploads."""
        ...

    def save_settings(self, bucket: BucketPartition) -> None:
        """Persist the bucket settings, which `save_bucket` does not write."""
        ...

    # --- change log

    def save_log(self, bucket: BucketPartition) -> None:
        """Persist the change log's state, such as its cursors."""
        ...

    def add_change(self, bucket: BucketPartition, row: ChangeRow) -> None: ...

    def first_change(
        self, bucket: BucketPartition, *, since: Instant, above_bytes: int, last: int
    ) -> int | None:
        """Return the entry number of the oldest change log entry that is within the age and size limits, if any.

        The entry must be dated `since` or later, and be numbered `last` or lower. It must end more than `above_bytes` bytes after
        the start of the log, counting the entries that were already trimmed.
        """
        ...

    def remove_changes(self, bucket: BucketPartition, through: int) -> ChangeRow:
        """Delete the change log entries up to and including the number `through`, and return the last one deleted."""
        ...

    # --- tombstones

    def tombstone(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> TombstoneRow | None: ...

    def due_tombstones(
        self, bucket: BucketPartition, now: Instant, limit: int
    ) -> Sequence[TombstoneRow]:
        """Return the tombstones that are due for an expiry check at `now`, ordered by `check_at`, key and version ID."""
        ...

    def put_tombstone(self, bucket: BucketPartition, row: TombstoneRow) -> None: ...

    def remove_tombstone(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> None: ...

    def drop_tombstones(self, bucket: BucketPartition) -> None: ...

    # --- bucket snapshots

    def put_snapshot(self, bucket: BucketPartition, row: SnapshotRow) -> None: ...

    def remove_snapshot(self, bucket: BucketPartition, snapshot_id: int) -> None: ...

    def next_entry(
        self, bucket: BucketPartition, key: bytes, snapshot_id: int
    ) -> SnapshotEntry | None:
        """Return the entry for `key` in the bucket snapshot `snapshot_id`, or else in the oldest newer snapshot that has one.

        An entry records what a key held before its first change after the snapshot.
        """
        ...

    def entries_of_version(
        self, bucket: BucketPartition, key: bytes, version_id: str, retired_id: str
    ) -> list[SnapshotEntry]: ...

    def entries_of_snapshot(
        self, bucket: BucketPartition, snapshot_id: int, limit: int
    ) -> list[SnapshotEntry]:
        """Return up to `limit` entries of a bucket snapshot, in key order. An entry records what a key held before it changed."""
        ...

    def put_entry(self, bucket: BucketPartition, entry: SnapshotEntry) -> None: ...

    def remove_entry(self, bucket: BucketPartition, entry: SnapshotEntry) -> None: ...

    # --- lifecycle due index

    def due(
        self, bucket: BucketPartition, key: ObjectKey, kind: int, entry_id: str
    ) -> DueEntry | None: ...

    def put_due(self, bucket: BucketPartition, entry: DueEntry) -> None: ...

    def remove_due(
        self, bucket: BucketPartition, key: ObjectKey, kind: int, entry_id: str
    ) -> None: ...

    # --- versions

    def current(self, bucket: BucketPartition, key: ObjectKey) -> VersionRow | None:
        """Return a key's current version, or None if the key has no versions or its latest version is a delete marker."""
        ...

    def newest_noncurrent(self, bucket: BucketPartition, key: ObjectKey) -> VersionRow | None:
        """Return a key's newest row in the `versions` table. If the key has no current object, that row is a delete marker."""
        ...

    def noncurrent(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> VersionRow | None:
        """Return a noncurrent version or a delete marker by its version ID."""
        ...

    def newest_noncurrents(
        self, bucket: BucketPartition, key: ObjectKey, limit: int
    ) -> Sequence[VersionRow]: ...

    def newer_times(
        self, bucket: BucketPartition, key: ObjectKey, sequence: int, limit: int
    ) -> Sequence[int]:
        """Return the last-modified times of up to `limit` noncurrent versions of `key` after `sequence`, oldest first."""
        ...

    def scan_current(
        self, bucket: BucketPartition, after: bytes, limit: int
    ) -> Sequence[VersionRow]:
        """Return up to `limit` current objects whose keys sort after the key `after`, in key order."""
        ...

    def scan_noncurrent(
        self, bucket: BucketPartition, after: tuple[bytes, int] | None, limit: int
    ) -> Sequence[VersionRow]:
        """Return up to `limit` rows of the `versions` table that follow the position `after`, a (key, sequence number) pair.

        Keys are in descending order, and the versions of each key are oldest first. If `after` is None, start at the last key.
        """
        ...

    def versions_of_size(self, bucket: BucketPartition, size: int) -> Iterable[VersionRow]:
        """Yield all versions of a given size that have no inline data. This scans the whole bucket partition."""
        ...

    def put_current(self, bucket: BucketPartition, row: VersionRow) -> None: ...

    def put_noncurrent(self, bucket: BucketPartition, row: VersionRow) -> None: ...

    def remove_current(self, bucket: BucketPartition, key: ObjectKey) -> None: ...

    def remove_noncurrent(self, bucket: BucketPartition, row: VersionRow) -> None: ...

    def add_inline(self, data: bytes) -> int:
        """Store the data of a small object or part, and return its ID."""
        ...

    def remove_inline(self, inline_id: int) -> None: ...

    # --- uploads and parts

    def upload(
        self, bucket: BucketPartition, key: ObjectKey, upload_id: UploadId
    ) -> UploadRow | None: ...

    def has_upload(self, bucket: BucketPartition, key: ObjectKey, upload_id: UploadId) -> bool:
        """Return whether an upload is open, without decoding its record."""
        ...

    def completed_uploads(self, bucket: BucketPartition, size: int) -> Sequence[UploadId]:
        """Return the IDs of the completed multipart uploads whose parts add up to `size` bytes."""
        ...

    def scan_uploads(
        self, bucket: BucketPartition, after: tuple[bytes, str], limit: int
    ) -> Sequence[tuple[ObjectKey, UploadId]]:
        """List open multipart uploads as sorted (key, upload ID) pairs, starting after the pair `after`."""
        ...

    def part_rows(self, bucket: BucketPartition, upload_id: UploadId) -> Sequence[PartRow]:
        """Return all parts of an upload, ordered by number."""
        ...

    def add_upload(self, bucket: BucketPartition, upload: Upload) -> None: ...

    def save_upload(self, bucket: BucketPartition, upload: Upload) -> None: ...

    def touch_uploads(self, bucket: BucketPartition, key: ObjectKey) -> None:
        """Flag the open multipart uploads of a key that was just written or deleted, so that a conditional completion fails."""
        ...

    def remove_upload(self, bucket: BucketPartition, key: ObjectKey, upload_id: UploadId) -> None:
        """Delete the record of an open multipart upload, but not its parts."""
        ...

    def remove_uploads(self, bucket: BucketPartition, since: Instant) -> None:
        """Abort all uploads of a bucket partition, and queue their parts for GC as unreferenced from the time `since`."""
        ...

    def part(self, bucket: BucketPartition, upload_id: UploadId, number: int) -> PartRow | None:
        """Return a part of an open or completed upload."""
        ...

    def put_part(self, bucket: BucketPartition, upload_id: UploadId, row: PartRow) -> None: ...

    def part_heads(self, bucket: BucketPartition, upload_id: UploadId) -> Sequence[PartHead]:
        """Return the columns that CompleteMultipartUpload validates, for each part of an upload in order of part number."""
        ...

    def remove_parts(
        self,
        bucket: BucketPartition,
        upload_id: UploadId,
        *,
        numbers: Sequence[int] | None,
        since: Instant,
    ) -> None:
        """Delete the parts of an upload that have the given part `numbers`, or all its parts if `numbers` is None.

        Their extents are queued for GC in part order, as unreferenced from the time `since`.
        """
        ...

    def finished(self, bucket: BucketPartition, upload_id: UploadId) -> Finished | None:
        """Return the stored result of a completed upload or a rename, for answering retries. None if it is unknown or expired."""
        ...

    def add_finished(
        self, bucket: BucketPartition, upload_id: UploadId, finished: Finished, at: Instant
    ) -> None: ...

    def forget_finished(self, before: Instant) -> None:
        """Delete a limited batch of the stored results of uploads and renames that completed before the time `before`."""
        ...

    def remove_finished(self, bucket: BucketPartition, limit: int) -> int:
        """Delete up to `limit` stored results of a bucket partition, in the order of their IDs, and return their number."""
        ...

    # --- queues

    def add_garbage(self, extent: Extent, since: Instant) -> None:
        """Queue an unreferenced extent for GC, and remove it from the repair queue."""
        ...

    def remove_garbage(self, sequences: Sequence[int]) -> None: ...

    def put_repair(self, bucket: BucketPartition, item: RepairItem) -> None:
        """Add an extent to the repair queue, or update its entry."""
        ...

    def remove_repairs_of(
        self, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> None:
        """Remove a version's entries from the repair queue. Use this if a damaged record makes the version's extent unknown."""
        ...

    def remove_repair(self, data_id: DataId, part: int) -> None: ...
