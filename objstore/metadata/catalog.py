"""The catalog interface, through which all higher layers read and change object metadata.

Every implementation guarantees:
    * `submit` returns after the command is durable on a quorum and applied. A rejected command raises its specific error. An
      uncertain commit raises `Unavailable`, which means that the outcome is unknown, not that the command failed.
    * Reads are linearizable: they see every command acknowledged before they began.
    * A read of a bucket that is missing, closed or re-created raises `NoSuchBucket`.
    * LIST, GET and version listings read the same rows.
    * A read of several partitions is linearizable for each of them, but it is not one snapshot of all.
    * No cursor outlives a call. A page visits rows in slices of at most `SLICE_ROWS_MAX`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, Protocol, TypeAlias

from msgspec import Struct

from objstore.metadata.sqlite.reference_walk import Reference, ReferencePosition
from objstore.metadata.state_machine.commands import Command, CommandResult, Garbage
from objstore.metadata.state_machine.records import DueEntry, RepairItem, RepairPosition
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
    "UploadsPage",
    "VersionState",
    "VersionsPage",
]

ANY_TIME_MS: Final = 2**62
"""Later than whatever a clock has said, also one that was ahead."""

DueItem: TypeAlias = tuple[PartitionId, BucketId, DueEntry]


class VersionState(Struct, frozen=True):
    """What a look-up found: the shard's versioning state, and the version or None."""

    versioning: Versioning
    version: ObjectVersion | None


class PartitionState(Struct, frozen=True, array_like=True):
    """The state of a bucket in one of its partitions."""

    partition: PartitionId
    versioning: Versioning
    generation: int
    """Orders the versioning changes of a spread bucket."""
    usage: Usage


class ListPage(Struct, frozen=True):
    """Rows shaped as `objstore.s3.outputs.ListRow`; `next_after` is None on the last page."""

    rows: Sequence[tuple[bytes, int, str, int, str, str | None, str | None, str]]
    common_prefixes: Sequence[bytes]
    next_after: bytes | None


class VersionsPage(Struct, frozen=True):
    """Rows shaped as `objstore.s3.outputs.VersionRow`."""

    rows: Sequence[tuple[bytes, int, str, int, str, str | None, str | None, str, str, bool, bool]]
    common_prefixes: Sequence[bytes]
    next_marker: tuple[bytes, VersionId | None] | None


class UploadsPage(Struct, frozen=True):
    """Open uploads in order of key, then initiation; `last_marker` names the last item of the page."""

    uploads: Sequence[Upload]
    common_prefixes: Sequence[bytes]
    is_truncated: bool
    last_marker: tuple[bytes, UploadId | None] | None


class Catalog(Protocol):
    """The interface to the metadata of all buckets: versions, uploads, parts and the GC queue."""

    async def submit(self, bucket: BucketRecord, key: ObjectKey, command: Command) -> CommandResult:
        """Propose a command to the partition that holds the key and wait for its result."""
        ...

    async def submit_all(self, bucket: BucketRecord, make: type[Command], **fields: object) -> None:
        """Propose one command of a kind to every shard of the bucket (OpenShard, CloseShard, ...)."""
        ...

    async def find(
        self,
        bucket: BucketRecord,
        key: ObjectKey,
        version_id: VersionId | None = None,
        *,
        with_data: bool = True,
    ) -> VersionState:
        """Return the current or the named version. Without `with_data`, its inline bytes may be left out."""
        ...

    async def list_current(
        self, bucket: BucketRecord, *, prefix: bytes, delimiter: bytes, after: bytes, limit: int
    ) -> ListPage:
        """Return current objects and common prefixes strictly after `after` (s3 rules 5.1, 5.2.1)."""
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
        """Return versions and delete markers, keys ascending, newest first (s3 rule 5.4).

        `with_arrivals` replaces each size by the time since which this store has had the version, or -1 for a damaged record.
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
        """Return open uploads (s3 rule 5.5)."""
        ...

    async def find_upload(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId
    ) -> Upload:
        """Return an open upload; raise `NoSuchUpload`."""
        ...

    async def list_parts(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId, *, after: int, limit: int
    ) -> Sequence[Part]:
        """Return parts by number, of an open upload or of the finished object of that upload."""
        ...

    async def find_parts(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId, numbers: Sequence[int]
    ) -> Sequence[Part]:
        """Return the named parts with their extents and inline bytes, for reading an object."""
        ...

    async def versioning(self, bucket: BucketRecord) -> Versioning:
        """Return the bucket's versioning state."""
        ...

    async def usage(self, bucket: BucketRecord) -> Usage:
        """Return exact counters."""
        ...

    async def partition_states(self, bucket: BucketRecord) -> Sequence[PartitionState]:
        """Return the state of every partition of a spread bucket, in any order. Older nodes do not know this read."""
        ...

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        """Propose a command of the background work to one partition."""
        ...

    async def garbage(
        self, *, before_ms: int, limit: int, after: Mapping[PartitionId, int] = ...
    ) -> Sequence[tuple[PartitionId, Garbage]]:
        """Return (partition, entry) of the GC queue that is older than a time, oldest first.

        `after` names, by partition, the sequence to go on behind; a partition without one begins at its start.
        """
        ...

    async def repairs(
        self, *, limit: int, after: Mapping[PartitionId, RepairPosition] = ...
    ) -> Sequence[tuple[PartitionId, RepairItem]]:
        """Return (partition, entry) of the repair queue, oldest first; `after` as for `garbage`."""
        ...

    async def changes(
        self, bucket: BucketRecord, after: Mapping[PartitionId, int], limit: int
    ) -> Sequence[LogPage]:
        """Return a page of the change log of each partition in `after`, with up to `limit` changes after its position."""
        ...

    async def local_changes(
        self, bucket_id: BucketId, partition: PartitionId, after: int, limit: int
    ) -> LogPage:
        """Return a page of a change log that this node leads. It may lack the newest changes if the leader has just changed."""
        ...

    async def local_versions(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        names: Sequence[tuple[ObjectKey, VersionId]],
    ) -> Sequence[ObjectVersion | None]:
        """Return versions with their inline bytes from a partition that this node leads, as current as `local_changes`."""
        ...

    async def local_version_names(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        after: tuple[bytes, int] | None,
        limit: int,
    ) -> Sequence[tuple[ObjectKey, VersionId, int]]:
        """Return (key, version ID, sequence) of the versions in such a partition after a key and sequence, in listing order."""
        ...

    async def change_logs(self) -> Sequence[LogPage]:
        """Return an empty page of each change log that this node leads, unless it is disabled and empty."""
        ...

    async def due(self, *, lane: int, until: Instant, limit: int) -> Sequence[DueItem]:
        """Return the entries of a lane of the lifecycle schedule that are due at or before a time.

        This covers the partitions that this node leads. Each bucket partition with due entries returns its earliest ones, up to
        an equal share of `limit` and at least one.
        """
        ...

    async def extents(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        """Return a slice of the extents that clients can read in a partition, and the next position, or None at the end."""
        ...

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        """Like `extents`, but return each extent with the record that refers to it."""
        ...

    async def references(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        """Return a slice of the extents that anything in a partition refers to, and where to go on; None at the end.

        Each reference that is there from before the walk until its end is returned at least once. An unreachable
        partition raises `Unavailable`, a row that cannot be read `CorruptRecord`: neither counts as "no reference".
        """
        ...
