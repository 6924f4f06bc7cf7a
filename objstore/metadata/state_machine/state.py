"""The storage interface of the state machine: row operations on one partition, without any decisions. Pure.

There are two implementations: `objstore.metadata.sqlite.state` (SQLite rows, within the open transaction) and
`tests.kit.fakes.memory_state` (dictionaries). A property test checks that `apply` leaves both with the same rows.

Rules of use
    * `apply` validates a command fully before it writes. A rejection after the first write is a bug, which the log
      driver handles by removing the command from its batch.
    * A `BucketPartition` is modified in place and persisted with `save_shard`.
    * `change_count` increases with every write.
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
    UploadRow,
    VersionRow,
)
from objstore.model.bucket_settings import BucketSettings
from objstore.model.changes import LogState
from objstore.model.instant import Instant
from objstore.model.names import BucketId, DataId, ObjectKey, UploadId, VersionId
from objstore.model.objects import Extent, Upload, Usage, Versioning

__all__ = ["BucketPartition", "CatalogState", "ChangeLog", "UsageCounters"]


class UsageCounters(Struct):
    """`objstore.model.objects.Usage` while it is being counted."""

    objects: int = 0
    versions: int = 0
    delete_markers: int = 0
    size_bytes: int = 0
    uploads: int = 0
    part_bytes: int = 0

    def freeze(self) -> Usage:
        """Return the counters as a value."""
        return Usage(
            objects=self.objects,
            versions=self.versions,
            delete_markers=self.delete_markers,
            size_bytes=self.size_bytes,
            uploads=self.uploads,
            part_bytes=self.part_bytes,
        )


class ChangeLog(Struct):
    """The change log of a bucket partition. Its newest row gives `end` and `total_bytes`, so an append writes nothing else."""

    state: LogState
    end: int = 0
    total_bytes: int = 0


class BucketPartition(Struct):
    """The part of a bucket that one partition holds. `number` is its short ID within one catalog store."""

    number: int
    bucket_id: BucketId
    is_open: bool = True
    versioning: Versioning = Versioning.UNSET
    usage: UsageCounters = field(default_factory=UsageCounters)
    deletion: int = 0
    """The deletion that has fenced this partition of a spread bucket; 0 for none."""
    generation: int = 0
    """Orders the versioning changes of a spread bucket."""
    settings: BucketSettings | None = None
    """None until the bucket's first `ApplySettings`."""
    log: ChangeLog | None = None
    """None until the change log is first enabled."""
    is_replicated: bool = False
    """Whether other replicas apply the same commands. It is not stored."""


class CatalogState(Protocol):
    """Read and write access to the catalog rows of one partition."""

    @property
    def change_count(self) -> int:
        """Number of writes so far; only ever compared with itself."""
        ...

    @property
    def fence(self) -> Instant:
        """Data ids with an older stamp are refused (trap T9)."""
        ...

    def raise_fence(self, stamp: Instant) -> None:
        """Move the fence forward."""
        ...

    def next_sequence(self) -> int:
        """Return the next position in the order of commits."""
        ...

    # --- shards

    def shard(self, bucket_id: BucketId) -> BucketPartition | None:
        """Return the shard of a bucket."""
        ...

    def add_shard(self, bucket_id: BucketId) -> None:
        """Create an open shard."""
        ...

    def save_shard(self, shard: BucketPartition) -> None:
        """Keep what was changed in place."""
        ...

    def drop_shard(self, shard: BucketPartition) -> None:
        """Remove an empty shard, with its settings, its lifecycle schedule and the finished uploads that it remembers."""
        ...

    def save_settings(self, shard: BucketPartition) -> None:
        """Store `settings`, which `save_shard` does not cover."""
        ...

    # --- change log

    def save_log(self, shard: BucketPartition) -> None:
        """Store `log.state`."""
        ...

    def add_change(self, shard: BucketPartition, row: ChangeRow) -> None:
        """Append a change."""
        ...

    def first_change(
        self, shard: BucketPartition, *, since: Instant, above_bytes: int, last: int
    ) -> int | None:
        """Return the lowest number up to `last` whose time is at least `since` and whose `total_bytes` exceed `above_bytes`."""
        ...

    def remove_changes(self, shard: BucketPartition, through: int) -> ChangeRow:
        """Remove the changes up to and including a number, and return the last of them."""
        ...

    # --- lifecycle schedule

    def due(
        self, shard: BucketPartition, key: ObjectKey, kind: int, entry_id: str
    ) -> DueEntry | None:
        """Return an entry of the lifecycle schedule."""
        ...

    def put_due(self, shard: BucketPartition, entry: DueEntry) -> None:
        """Add or replace an entry of the lifecycle schedule."""
        ...

    def remove_due(self, shard: BucketPartition, key: ObjectKey, kind: int, entry_id: str) -> None:
        """Remove an entry of the lifecycle schedule, if it exists."""
        ...

    # --- versions

    def current(self, shard: BucketPartition, key: ObjectKey) -> VersionRow | None:
        """Return the current version where it is an object."""
        ...

    def newest_noncurrent(self, shard: BucketPartition, key: ObjectKey) -> VersionRow | None:
        """Return the newest of the other versions; it is the current one if it is a marker and `current` is None."""
        ...

    def noncurrent(
        self, shard: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> VersionRow | None:
        """Return one of the other versions by id."""
        ...

    def newest_noncurrents(
        self, shard: BucketPartition, key: ObjectKey, limit: int
    ) -> Sequence[VersionRow]:
        """Return the other versions of a key, newest first."""
        ...

    def newer_times(
        self, shard: BucketPartition, key: ObjectKey, sequence: int, limit: int
    ) -> Sequence[int]:
        """Return `last_modified` of a key's other versions that have a higher sequence, oldest first."""
        ...

    def scan_current(
        self, shard: BucketPartition, after: bytes, limit: int
    ) -> Sequence[VersionRow]:
        """Return the current objects after a key, in key order."""
        ...

    def scan_noncurrent(
        self, shard: BucketPartition, after: tuple[bytes, int] | None, limit: int
    ) -> Sequence[VersionRow]:
        """Return the other versions after a (key, sequence), or from the start. Keys descend, and sequences ascend."""
        ...

    def versions_of_size(self, shard: BucketPartition, size: int) -> Iterable[VersionRow]:
        """Yield the current and other versions of a size that have no inline data. It scans the whole bucket partition."""
        ...

    def put_current(self, shard: BucketPartition, row: VersionRow) -> None:
        """Make a row the current one in place of whatever is there."""
        ...

    def put_noncurrent(self, shard: BucketPartition, row: VersionRow) -> None:
        """Add or replace one of the other versions."""
        ...

    def remove_current(self, shard: BucketPartition, key: ObjectKey) -> None:
        """Remove the current version."""
        ...

    def remove_noncurrent(self, shard: BucketPartition, row: VersionRow) -> None:
        """Remove one of the other versions."""
        ...

    def add_inline(self, data: bytes) -> int:
        """Keep inline bytes and return their id."""
        ...

    def remove_inline(self, inline_id: int) -> None:
        """Forget inline bytes."""
        ...

    # --- uploads and parts

    def upload(
        self, shard: BucketPartition, key: ObjectKey, upload_id: UploadId
    ) -> UploadRow | None:
        """Return an open upload."""
        ...

    def has_upload(self, shard: BucketPartition, key: ObjectKey, upload_id: UploadId) -> bool:
        """Return whether an upload is open, without decoding its record."""
        ...

    def completed_uploads(self, shard: BucketPartition, size: int) -> Sequence[UploadId]:
        """Return the uploads that are not open, and whose parts add up to a size."""
        ...

    def scan_uploads(
        self, shard: BucketPartition, after: tuple[bytes, str], limit: int
    ) -> Sequence[tuple[ObjectKey, UploadId]]:
        """Return the open uploads after a (key, upload ID), in that order."""
        ...

    def part_rows(self, shard: BucketPartition, upload_id: UploadId) -> Sequence[PartRow]:
        """Return all parts of an upload, by number."""
        ...

    def add_upload(self, shard: BucketPartition, upload: Upload) -> None:
        """Open an upload."""
        ...

    def save_upload(self, shard: BucketPartition, upload: Upload) -> None:
        """Replace the record of an open upload."""
        ...

    def touch_uploads(self, shard: BucketPartition, key: ObjectKey) -> None:
        """Mark the open uploads of a key: it was written or deleted."""
        ...

    def remove_upload(self, shard: BucketPartition, key: ObjectKey, upload_id: UploadId) -> None:
        """Close an upload; its parts stay."""
        ...

    def remove_uploads(self, shard: BucketPartition, since: Instant) -> None:
        """Close all uploads of a shard; their parts become garbage."""
        ...

    def part(self, shard: BucketPartition, upload_id: UploadId, number: int) -> PartRow | None:
        """Return a part of an upload, open or finished."""
        ...

    def put_part(self, shard: BucketPartition, upload_id: UploadId, row: PartRow) -> None:
        """Add or replace a part."""
        ...

    def part_heads(self, shard: BucketPartition, upload_id: UploadId) -> Sequence[PartHead]:
        """Return what Complete needs of all parts, by number."""
        ...

    def remove_parts(
        self,
        shard: BucketPartition,
        upload_id: UploadId,
        *,
        numbers: Sequence[int] | None,
        since: Instant,
    ) -> None:
        """Remove some parts (None = all): extents enter the GC queue by number, repairs end, inline bytes go."""
        ...

    def finished(self, shard: BucketPartition, upload_id: UploadId) -> Finished | None:
        """Return what is remembered of a finished upload."""
        ...

    def add_finished(
        self, shard: BucketPartition, upload_id: UploadId, finished: Finished, at: Instant
    ) -> None:
        """Remember a finished upload."""
        ...

    def forget_finished(self, before: Instant) -> None:
        """Forget uploads that were finished before a time; some of them if there are many."""
        ...

    # --- queues

    def add_garbage(self, extent: Extent, since: Instant) -> None:
        """Queue an extent that nothing refers to any more, and end its repair."""
        ...

    def remove_garbage(self, sequences: Sequence[int]) -> None:
        """Take entries out of the GC queue."""
        ...

    def put_repair(self, shard: BucketPartition, item: RepairItem) -> None:
        """Queue, or update, the repair of an extent."""
        ...

    def remove_repairs_of(
        self, shard: BucketPartition, key: ObjectKey, version_id: VersionId
    ) -> None:
        """End the repair of a version whose extent is unknown."""
        ...

    def remove_repair(self, data_id: DataId, part: int) -> None:
        """End the repair of an extent."""
        ...
