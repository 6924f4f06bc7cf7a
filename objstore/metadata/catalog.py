"""The catalog interface, through which all higher layers read and change object metadata.

Every implementation guarantees:
    * `submit` returns after the command is durable on a quorum and applied. A rejected command raises its specific error. An
      uncertain commit raises `Unavailable`, which means that the outcome is unknown, not that the command failed.
    * Reads are linearizable: they see every command acknowledged before they began.
    * A read of a bucket that is missing, is closed for deletion, or was deleted and re-created raises `NoSuchBucket`.
    * LIST, GET and version listings read the same rows.
    * With `BucketRecord.snapshot` set, `find` and the listings of objects and versions read that bucket snapshot, or raise
      `NoSuchSnapshot`. A bucket snapshot has at most one version of a key.
    * A read of several partitions is linearizable for each of them, but it may see them at different points in time.
    * No database cursor stays open after a call. A listing reads at most `SLICE_ROWS_MAX` rows per transaction.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, Protocol, TypeAlias

from msgspec import Struct

from objstore.metadata.sqlite.reference_scan_by_key import Reference, ReferencePosition
from objstore.metadata.sqlite.reference_scan_by_page import ScanRequest, ScanStep
from objstore.metadata.state_machine.commands import Command, CommandResult, Garbage
from objstore.metadata.state_machine.records import DueEntry, RepairItem, RepairPosition
from objstore.model.buckets.snapshots import SnapshotRow
from objstore.model.changes import LogPage
from objstore.model.instant import Instant
from objstore.model.names import BucketId, ObjectKey, PartitionId, UploadId, VersionId
from objstore.model.objects import (
    BucketRecord,
    Extent,
    ObjectVersion,
    Part,
    Upload,
    Usage,
    Versioning,
)

__all__ = [
    "ANY_TIME_MS",
    "Catalog",
    "DueItem",
    "ListPage",
    "PartitionState",
    "SizeSample",
    "UploadsPage",
    "VersionState",
    "VersionsPage",
]

ANY_TIME_MS: Final = 2**62
"""A time later than any real timestamp, even one from a fast clock. As a query's cutoff time, it matches entries of any age."""

DueItem: TypeAlias = tuple[PartitionId, BucketId, DueEntry]


class VersionState(Struct, frozen=True):
    """The result of `Catalog.find`: the bucket's versioning status and the object version. `version` is None if not found."""

    versioning: Versioning
    version: ObjectVersion | None


class PartitionState(Struct, frozen=True, array_like=True):
    """The versioning status and storage usage that one catalog partition has recorded for a bucket."""

    partition: PartitionId
    versioning: Versioning
    generation: int
    """A counter of changes to the bucket's versioning status. If partitions disagree on the status, a higher value is newer."""
    usage: Usage


class SizeSample(Struct, frozen=True, array_like=True):
    """The number and the bytes of some current objects, and of some noncurrent versions."""

    current: int = 0
    current_bytes: int = 0
    noncurrent: int = 0
    noncurrent_bytes: int = 0


class ListPage(Struct, frozen=True):
    """A page of an object listing. Rows have the fields of `s3.outputs.ListRow`. `next_after` is None on the last page."""

    rows: Sequence[tuple[bytes, int, str, int, str, str | None, str | None, str]]
    common_prefixes: Sequence[bytes]
    next_after: bytes | None


class VersionsPage(Struct, frozen=True):
    """A page of a listing of versions and delete markers. Rows have the fields of `s3.outputs.VersionRow`."""

    rows: Sequence[tuple[bytes, int, str, int, str, str | None, str | None, str, str, bool, bool]]
    common_prefixes: Sequence[bytes]
    next_marker: tuple[bytes, VersionId | None] | None


class UploadsPage(Struct, frozen=True):
    """A page of open multipart uploads, sorted by key and then by start time. `last_marker` identifies the page's last entry."""

    uploads: Sequence[Upload]
    common_prefixes: Sequence[bytes]
    is_truncated: bool
    last_marker: tuple[bytes, UploadId | None] | None


class Catalog(Protocol):
    """The interface to the metadata of all buckets: versions, uploads, parts and the GC queue."""

    async def submit(self, bucket: BucketRecord, key: ObjectKey, command: Command) -> CommandResult:
        """Propose a command to the partition that holds an object key, and wait for the command's result."""
        ...

    async def submit_all(self, bucket: BucketRecord, make: type[Command], **fields: object) -> None:
        """Propose a command to every partition of a bucket.

        `make` is the command's class, such as `OpenShard`. `fields` are its fields, except `bucket_id`.
        """
        ...

    async def find(
        self,
        bucket: BucketRecord,
        key: ObjectKey,
        version_id: VersionId | None = None,
        *,
        with_data: bool = True,
    ) -> VersionState:
        """Look up the version `version_id` of an object, or its current version if `version_id` is None.

        If `with_data` is False, the result may omit the data of a small object that is stored inline in the catalog.
        """
        ...

    async def list_current(
        self, bucket: BucketRecord, *, prefix: bytes, delimiter: bytes, after: bytes, limit: int
    ) -> ListPage:
        """Return a page of the current objects and common prefixes that sort strictly after `after` (s3 rules 5.1, 5.2.1)."""
        ...

    async def list_changed(
        self, bucket: BucketRecord, *, prefix: bytes, after: bytes, limit: int
    ) -> ListPage:
        """List the keys that were written or deleted since the bucket snapshot `bucket.snapshot` was taken.

        Only the key in each returned row is meaningful. The result can include keys that were changed and then changed back.
        """
        ...

    async def snapshots(self, bucket: BucketRecord) -> Sequence[tuple[PartitionId, SnapshotRow]]:
        """Return a bucket's point-in-time snapshots as (partition, record) pairs. Each partition has its own records."""
        ...

    async def list_versions(
        self,
        bucket: BucketRecord,
        *,
        prefix: bytes,
        delimiter: bytes,
        after: tuple[bytes, VersionId | None],
        limit: int,
        with_arrivals: bool = False,
    ) -> VersionsPage:
        """Return a page of versions and delete markers, sorted by key and then newest first (s3 rule 5.4).

        If `with_arrivals` is True, each row's size field holds the version's arrival time instead: when this server or cluster
        received the version. That time is -1 if the version's record is damaged.
        """
        ...

    async def list_uploads(
        self,
        bucket: BucketRecord,
        *,
        prefix: bytes,
        delimiter: bytes,
        after: tuple[bytes, UploadId | None],
        limit: int,
    ) -> UploadsPage:
        """Return a page of a bucket's open multipart uploads (s3 rule 5.5)."""
        ...

    async def find_upload(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId
    ) -> Upload:
        """Return an open multipart upload. Raises `NoSuchUpload`."""
        ...

    async def list_parts(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId, *, after: int, limit: int
    ) -> Sequence[Part]:
        """Return the parts of an open or completed multipart upload in order of part number, without their inline bytes."""
        ...

    async def find_parts(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId, numbers: Sequence[int]
    ) -> Sequence[Part]:
        """Return the parts with these numbers, with their extents and inline bytes. Raises `InvalidPart` if one is missing."""
        ...

    async def versioning(self, bucket: BucketRecord) -> Versioning: ...

    async def usage(self, bucket: BucketRecord) -> Usage: ...

    async def partition_states(self, bucket: BucketRecord) -> Sequence[PartitionState]:
        """Return a bucket's versioning status and usage as recorded in each of its partitions, in any order.

        Nodes that run an older release do not support this call.
        """
        ...

    async def size_samples(self, bucket: BucketRecord, limit: int) -> Sequence[SizeSample]:
        """Add up the first `limit` current objects and noncurrent versions of each partition. Older nodes do not support this."""
        ...

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        """Propose a background job's command to one partition."""
        ...

    async def garbage(
        self, *, before_ms: int, limit: int, after: Mapping[PartitionId, int] = ...
    ) -> Sequence[tuple[PartitionId, Garbage]]:
        """Return the garbage collection entries queued before the timestamp `before_ms`, oldest first, each with its partition.

        `after` maps a partition to the sequence number after which to resume. Other partitions are read from the start.
        """
        ...

    async def repairs(
        self, *, limit: int, after: Mapping[PartitionId, RepairPosition] = ...
    ) -> Sequence[tuple[PartitionId, RepairItem]]:
        """Return repair queue entries, each with its partition. Those of one partition are in the order of their data IDs.

        `after` maps a partition to the position of the last entry already read.
        """
        ...

    async def changes(
        self, bucket: BucketRecord, after: Mapping[PartitionId, int], limit: int
    ) -> Sequence[LogPage]:
        """Return a page of a bucket's change log from each of its partitions, with up to `limit` changes per page.

        `after` maps each partition to the sequence number of the last change already read.
        """
        ...

    async def local_changes(
        self, bucket_id: BucketId, partition: PartitionId, after: int, limit: int
    ) -> LogPage:
        """Return a page of a bucket's change log from a partition that this node leads.

        `after` is the sequence number of the last change already read. The page can be stale if the leader has just changed.
        """
        ...

    async def local_versions(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        names: Sequence[tuple[ObjectKey, VersionId]],
    ) -> Sequence[ObjectVersion | None]:
        """Look up object versions by (key, version ID) in a partition that this node leads. A missing version gives None.

        The results include the data of small objects that are stored inline. They can be stale if the leader has just changed.
        """
        ...

    async def local_version_names(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        after: tuple[bytes, int] | None,
        limit: int,
    ) -> Sequence[tuple[ObjectKey, VersionId, int]]:
        """List a bucket's versions as (key, version ID, sequence number), in a partition that this node leads.

        `after` is the (key, sequence number) of the last version already read, or None to start at the beginning.
        """
        ...

    async def local_tombstones(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        names: Sequence[tuple[ObjectKey, VersionId]],
    ) -> Sequence[ObjectVersion | None]:
        """Look up tombstones (records of deleted versions, kept for bucket replication) in a partition that this node leads."""
        ...

    async def local_tombstone_names(
        self, bucket_id: BucketId, partition: PartitionId, after: tuple[bytes, str], limit: int
    ) -> Sequence[tuple[ObjectKey, VersionId]]:
        """List the tombstones of a bucket's deleted versions as (key, version ID), in a partition that this node leads.

        `after` is the last pair already read.
        """
        ...

    async def change_logs(self) -> Sequence[LogPage]:
        """Return the state of every change log that is enabled or not empty, in the partitions that this node leads."""
        ...

    async def due(self, *, lane: int, until: Instant, limit: int) -> Sequence[DueItem]:
        """Return the lifecycle rule evaluations that are scheduled at or before `until`, in the partitions that this node leads.

        `lane` selects the queue: `METADATA_LANE` for actions that change only metadata, or `REWRITE_LANE` for transitions that
        copy data. Each (bucket, partition) pair with due entries gets an equal share of `limit`, filled with its earliest
        entries. A share is at least one entry, so the result can exceed `limit`.
        """
        ...

    async def extents(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        """Scan the data extents of a partition's objects and uploads. Return a batch and the next position (None at the end)."""
        ...

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        """Scan the data extents of a partition's objects and uploads, each with the version or upload that refers to it.

        Return a batch and the next scan position (None at the end).
        """
        ...

    async def references(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        """Scan all data extents that a partition refers to, including those in its garbage collection queue.

        Return a batch and the next scan position (None at the end). A reference that exists throughout the scan is returned at
        least once. An unreachable partition raises `Unavailable`, and an unreadable row raises `CorruptRecord`. The caller must
        not take either error to mean that there is no reference.
        """
        ...

    async def scan(self, request: ScanRequest) -> ScanStep:
        """Run one step of a scan of references in the order of the disk. Use it through `ReferenceScan`."""
        ...
