"""`Catalog` on SQLite files: routes calls to partitions and files, and merges pages. See `objstore.metadata.catalog`.

Reads run in the caller's thread. A server keeps those that need the disk off its event loop (`objstore.metadata.disk_lookups`),
so a read may be stopped at any page and repeated. A listing yields between its scans, and may then continue on another thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property, partial
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Final, TypeVar

import xxhash
from msgspec.structs import astuple

from objstore.metadata.catalog import (
    DueItem,
    ListPage,
    PartitionState,
    SizeSample,
    UploadsPage,
    VersionsPage,
    VersionState,
)
from objstore.metadata.catalog_files import FixedStores, Store, Stores
from objstore.metadata.listing import KEY_END, Position, start_after
from objstore.metadata.page_merge import (
    CURRENT_PAGES,
    UPLOAD_PAGES,
    VERSION_PAGES,
    PageKind,
    PageRequest,
    merged_page,
)
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.queue_merge import Queue, oldest
from objstore.metadata.scan_sessions import ScanSessions
from objstore.metadata.sqlite.list_cursor import PartitionsCursor, Scan, read_page, version_rows
from objstore.metadata.sqlite.reader import BucketPartitionView, CatalogReader
from objstore.metadata.sqlite.reference_scan_by_key import Reference, ReferencePosition
from objstore.metadata.sqlite.reference_scan_by_page import ScanRequest, ScanStep
from objstore.metadata.sqlite.snapshot_reads import Selection, SnapshotCursor
from objstore.metadata.sqlite.statements import MERGED_PARTITIONS_MAX
from objstore.metadata.state_machine.commands import Command, CommandResult, Garbage
from objstore.metadata.state_machine.records import UPLOAD_CODEC, RepairItem, RepairPosition
from objstore.model.buckets.snapshots import SnapshotRow
from objstore.model.changes import LogPage
from objstore.model.errors import (
    BucketNotEmpty,
    DriveUnavailable,
    InvalidPart,
    NoSuchBucket,
    NoSuchUpload,
    ObjstoreError,
)
from objstore.model.instant import Instant
from objstore.model.names import BucketId, DataId, ObjectKey, OpId, PartitionId, UploadId, VersionId
from objstore.model.objects import (
    BucketRecord,
    Extent,
    ObjectVersion,
    Part,
    Upload,
    Usage,
    Versioning,
)

__all__ = ["SqlCatalog", "submit_to_each", "sum_usages"]

P = TypeVar("P")
_FileCursor = PartitionsCursor | SnapshotCursor

_START: Final[Mapping[PartitionId, Any]] = MappingProxyType({})
_FIRST_REPAIR: Final[RepairPosition] = (DataId(b""), -1)


class SqlCatalog:
    """`Catalog` over the SQLite files that this process can read, without retries."""

    def __init__(
        self,
        stores: Sequence[Store] | Stores,
        *,
        among: Collection[PartitionId] | None = None,
    ) -> None:
        """If `among` is given, listings and usage queries read only those partitions of a bucket."""
        self._among = among
        self._stores = FixedStores(stores) if isinstance(stores, Sequence) else stores

    async def submit(self, bucket: BucketRecord, key: ObjectKey, command: Command) -> CommandResult:
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        try:
            return await self._stores.at(partition).writer.submit(partition, command)
        except NoSuchBucket as error:
            raise _no_bucket(bucket) from error

    async def submit_all(self, bucket: BucketRecord, make: type[Command], **fields: Any) -> None:
        stores = self._stores
        await submit_to_each(lambda p, c: stores.at(p).writer.submit(p, c), bucket, make, fields)

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        return await self._stores.at(partition).writer.submit(partition, command)

    async def find(
        self,
        bucket: BucketRecord,
        key: ObjectKey,
        version_id: VersionId | None = None,
        *,
        with_data: bool = True,
    ) -> VersionState:
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        reader = self._stores.at(partition).reader
        if bucket.snapshot:
            versioning, version = reader.find_in_snapshot(
                bucket.bucket_id, partition, key, bucket.snapshot
            )
            is_other = version is not None and version_id not in {None, version.version_id}
            return VersionState(versioning, None if is_other else version)
        try:
            found = reader.find(bucket.bucket_id, partition, key, version_id, with_data=with_data)
        except NoSuchBucket as error:
            raise _no_bucket(bucket) from error
        return VersionState(*found)

    async def list_current(
        self, bucket: BucketRecord, *, prefix: bytes, delimiter: bytes, after: bytes, limit: int
    ) -> ListPage:
        return await self._list_keys(bucket, Selection.OBJECTS, prefix, delimiter, after, limit)

    async def list_changed(
        self, bucket: BucketRecord, *, prefix: bytes, after: bytes, limit: int
    ) -> ListPage:
        return await self._list_keys(bucket, Selection.CHANGES, prefix, b"", after, limit)

    async def _list_keys(
        self,
        bucket: BucketRecord,
        selection: Selection,
        prefix: bytes,
        delimiter: bytes,
        after: bytes,
        limit: int,
    ) -> ListPage:

        async def read(partitions: Sequence[PartitionId], after: bytes, limit: int) -> ListPage:
            cursor = self._cursor(bucket, partitions, CatalogReader.scan_current, selection)
            start = start_after(after, prefix=prefix, delimiter=delimiter)
            page = await read_page(cursor, start, prefix, delimiter, limit)
            self._check_cursor(bucket, partitions, cursor)
            next_after = None
            if page.is_truncated and page.last is not None:
                next_after = page.last if isinstance(page.last, bytes) else page.last[0]
            return ListPage(page.rows, page.common_prefixes, next_after)

        return await self._list(bucket, CURRENT_PAGES, read, after, limit)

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
        """List object versions, starting after the marker `after` (an object key and a version ID).

        If the marker's version has been deleted, restart at that key's newest version, so that no version is skipped.
        """

        async def read(
            partitions: Sequence[PartitionId], after: tuple[bytes, VersionId | None], limit: int
        ) -> VersionsPage:
            scan = CatalogReader.scan_arrivals if with_arrivals else CatalogReader.scan_versions
            cursor = self._cursor(bucket, partitions, scan, Selection.VERSIONS)
            start = self._start_of_versions(bucket, partitions, prefix, delimiter, after)
            page = await read_page(cursor, start, prefix, delimiter, limit)
            self._check_cursor(bucket, partitions, cursor)
            next_marker = None
            if page.is_truncated and page.last is not None:
                last = page.last
                next_marker = (last, None) if isinstance(last, bytes) else (last[0], last[8])
            # No version after an existing marker is the latest. A client that deletes noncurrent versions relies on that.
            inside = start.key if start.sub not in (None, SEQUENCE_END) else None
            return VersionsPage(version_rows(page.rows, inside), page.common_prefixes, next_marker)

        return await self._list(bucket, VERSION_PAGES, read, after, limit)

    def _start_of_versions(
        self,
        bucket: BucketRecord,
        partitions: Sequence[PartitionId],
        prefix: bytes,
        delimiter: bytes,
        after: tuple[bytes, VersionId | None],
    ) -> Position:
        key, version_id = after
        if version_id is None or not key or bucket.snapshot:
            return start_after(key, prefix=prefix, delimiter=delimiter)
        partition = partition_of(bucket.bucket_id, bucket.spread, ObjectKey(key))
        sequence = None
        if partition in partitions:
            reader = self._stores.at(partition).reader
            sequence = reader.sequence_of(
                self._bucket_partition_number(bucket, partition), key, version_id
            )
        if sequence is None:
            sequence = SEQUENCE_END
        return start_after(key, prefix=prefix, delimiter=delimiter, sub=sequence)

    async def list_uploads(
        self,
        bucket: BucketRecord,
        *,
        prefix: bytes,
        delimiter: bytes,
        after: tuple[bytes, UploadId | None],
        limit: int,
    ) -> UploadsPage:

        async def read(
            partitions: Sequence[PartitionId], after: tuple[bytes, UploadId | None], limit: int
        ) -> UploadsPage:
            cursor = self._cursor(bucket, partitions, CatalogReader.scan_uploads)
            key, upload_id = after
            start = start_after(key, prefix=prefix, delimiter=delimiter, sub=upload_id or None)
            page = await read_page(cursor, start, prefix, delimiter, limit)
            self._check_cursor(bucket, partitions, cursor)
            last = page.last
            marker = None
            if last is not None:
                marker = (last, None) if isinstance(last, bytes) else (last[0], UploadId(last[2]))
            uploads = [UPLOAD_CODEC.decode(row[1]) for row in page.rows]
            return UploadsPage(uploads, page.common_prefixes, page.is_truncated, marker)

        return await self._list(bucket, UPLOAD_PAGES, read, after, limit)

    async def _list(
        self,
        bucket: BucketRecord,
        kind: PageKind[P],
        read: Callable[[Sequence[PartitionId], Any, int], Awaitable[P]],
        after: object,
        limit: int,
    ) -> P:
        """List a bucket in each catalog file that holds some of its partitions, and merge the pages."""
        groups = self._by_file(bucket)

        async def fetch(requests: Sequence[PageRequest]) -> Sequence[P]:
            return [await read(groups[one.source], one.after, one.limit) for one in requests]

        return await merged_page(kind, [len(group) for group in groups], fetch, after, limit)

    async def find_upload(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId
    ) -> Upload:
        reader, bucket_partition = self._locate(bucket, key)
        upload = reader.upload(bucket_partition, key, upload_id)
        if upload is None:
            raise NoSuchUpload(upload_id=upload_id)
        return upload

    async def list_parts(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId, *, after: int, limit: int
    ) -> Sequence[Part]:
        reader, bucket_partition = self._locate(bucket, key)
        return reader.parts(bucket_partition, upload_id, after, limit)

    async def find_parts(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId, numbers: Sequence[int]
    ) -> Sequence[Part]:
        reader, bucket_partition = self._locate(bucket, key)
        parts = []
        for number in numbers:
            part = reader.part(bucket_partition, upload_id, number)
            if part is None:
                raise InvalidPart(upload_id=upload_id, part_number=number)
            parts.append(part)
        return parts

    async def versioning(self, bucket: BucketRecord) -> Versioning:
        partition = partitions_of(bucket.bucket_id, bucket.spread)[0]
        return self._view(bucket, partition).versioning

    async def usage(self, bucket: BucketRecord) -> Usage:
        return sum_usages(state.usage for state in await self.partition_states(bucket))

    async def partition_states(self, bucket: BucketRecord) -> Sequence[PartitionState]:
        states = []
        for group in self._by_file(bucket):
            try:
                views = self._reader(group).buckets(bucket.bucket_id, group)
            except NoSuchBucket as error:
                raise _no_bucket(bucket) from error
            states += [
                PartitionState(partition, view.versioning, view.generation, view.usage)
                for partition, view in zip(group, views, strict=True)
            ]
        return states

    async def size_samples(self, bucket: BucketRecord, limit: int) -> Sequence[SizeSample]:
        samples = []
        for partition in self._among or partitions_of(bucket.bucket_id, bucket.spread):
            number = self._bucket_partition_number(bucket, partition)
            samples.append(SizeSample(*self._stores.at(partition).reader.sizes(number, limit)))
        return samples

    async def snapshots(self, bucket: BucketRecord) -> Sequence[tuple[PartitionId, SnapshotRow]]:
        return [
            (partition, row)
            for partition in self._among or partitions_of(bucket.bucket_id, bucket.spread)
            for number in [self._bucket_partition_number(bucket, partition)]
            for row in self._stores.at(partition).reader.snapshots(number)
        ]

    async def garbage(
        self, *, before_ms: int, limit: int, after: Mapping[PartitionId, int] = _START
    ) -> Sequence[tuple[PartitionId, Garbage]]:
        def read(partition: PartitionId, position: int, count: int) -> list[Garbage]:
            reader = self._stores.at(partition).reader
            return reader.garbage(partition, Instant(before_ms), position, count)

        queues = [
            Queue(
                partition,
                partial(read, partition),
                after.get(partition, -1),
                attrgetter("sequence"),
            )
            for _, partition in self._stores.scans()
        ]
        return oldest(queues, limit)

    async def repairs(
        self, *, limit: int, after: Mapping[PartitionId, RepairPosition] = _START
    ) -> Sequence[tuple[PartitionId, RepairItem]]:
        def read(partition: PartitionId, position: RepairPosition, count: int) -> list[RepairItem]:
            return self._stores.at(partition).reader.repairs(partition, position, count)

        queues = [
            Queue(
                partition,
                partial(read, partition),
                after.get(partition, _FIRST_REPAIR),
                attrgetter("position"),
            )
            for _, partition in self._stores.scans()
        ]
        return oldest(queues, limit)

    async def changes(
        self, bucket: BucketRecord, after: Mapping[PartitionId, int], limit: int
    ) -> Sequence[LogPage]:
        try:
            return [
                await self.local_changes(bucket.bucket_id, partition, after[partition], limit)
                for partition in self._among or after
            ]
        except NoSuchBucket as error:
            raise _no_bucket(bucket) from error

    async def local_changes(
        self, bucket_id: BucketId, partition: PartitionId, after: int, limit: int
    ) -> LogPage:
        return self._stores.at(partition).reader.changes(bucket_id, partition, after, limit)

    async def local_versions(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        names: Sequence[tuple[ObjectKey, VersionId]],
    ) -> Sequence[ObjectVersion | None]:
        return self._stores.at(partition).reader.find_all(bucket_id, partition, names)

    async def local_version_names(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        after: tuple[bytes, int] | None,
        limit: int,
    ) -> Sequence[tuple[ObjectKey, VersionId, int]]:
        reader = self._stores.at(partition).reader
        numbers = [reader.bucket(bucket_id, partition).number]
        rows = reader.scan_versions(numbers, Position(*(after or (b"",))), KEY_END, limit)
        return [(row[0], row[8], row[-1]) for row in rows]

    async def local_tombstones(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        names: Sequence[tuple[ObjectKey, VersionId]],
    ) -> Sequence[ObjectVersion | None]:
        return self._stores.at(partition).reader.tombstones(bucket_id, partition, names)

    async def local_tombstone_names(
        self, bucket_id: BucketId, partition: PartitionId, after: tuple[bytes, str], limit: int
    ) -> Sequence[tuple[ObjectKey, VersionId]]:
        return self._stores.at(partition).reader.tombstone_names(bucket_id, partition, after, limit)

    async def change_logs(self) -> Sequence[LogPage]:
        by_file: dict[CatalogReader, dict[PartitionId, list[LogPage]]] = {}
        found: list[LogPage] = []
        for reader, partition in self._stores.scans():
            if reader not in by_file:
                by_file[reader] = {}
                for page in reader.change_logs():
                    by_file[reader].setdefault(page.partition, []).append(page)
            found += by_file[reader].get(partition, ())
        return found

    async def due(self, *, lane: int, until: Instant, limit: int) -> Sequence[DueItem]:
        by_file: dict[CatalogReader, Mapping[PartitionId, Sequence[tuple[int, BucketId]]]] = {}
        count = 0
        for reader, partition in self._stores.scans():
            if reader not in by_file:
                by_file[reader] = reader.due_buckets(lane, until)
            count += len(by_file[reader].get(partition, ()))
        if not count:
            return []
        return [
            (partition, bucket_id, entry)
            for reader, partition in self._stores.scans()
            for number, bucket_id in by_file.get(reader, {}).get(partition, ())
            for entry in reader.due(number, lane, until, max(1, limit // count))
        ]

    async def extents(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        return self._stores.at(partition).reader.extents(partition, after, limit)

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        return self._stores.at(partition).reader.readable(partition, after, limit)

    async def references(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        return self._stores.at(partition).reader.references(partition, after, limit)

    async def scan(self, request: ScanRequest) -> ScanStep:
        return await self._scans.step(request)

    @cached_property
    def _scans(self) -> ScanSessions:
        return ScanSessions(lambda partition: self._stores.at(partition).reader.path)

    def _view(self, bucket: BucketRecord, partition: PartitionId) -> BucketPartitionView:
        try:
            reader = self._stores.at(partition).reader
            return reader.bucket(bucket.bucket_id, partition)
        except NoSuchBucket as error:
            raise _no_bucket(bucket) from error

    def _bucket_partition_number(self, bucket: BucketRecord, partition: PartitionId) -> int:
        return self._view(bucket, partition).number

    def _locate(self, bucket: BucketRecord, key: ObjectKey) -> tuple[CatalogReader, int]:
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        reader = self._stores.at(partition).reader
        return reader, self._bucket_partition_number(bucket, partition)

    def _cursor(
        self,
        bucket: BucketRecord,
        partitions: Sequence[PartitionId],
        scan: Scan,
        in_snapshot: Selection | None = None,
    ) -> _FileCursor:
        reader = self._reader(partitions)
        if bucket.snapshot and in_snapshot is not None:
            return reader.snapshot_cursor(
                bucket.bucket_id, partitions, bucket.snapshot, in_snapshot
            )
        return PartitionsCursor(scan, reader, _numbers(reader, bucket, partitions))

    def _check_cursor(
        self, bucket: BucketRecord, partitions: Sequence[PartitionId], cursor: _FileCursor
    ) -> None:
        """After reading a listing page, check that the page is still valid.

        Raise an error if the bucket snapshot was deleted during the read, or if the replica of one of `partitions` was replaced.
        """
        if isinstance(cursor, SnapshotCursor):
            cuts = self._reader(partitions).cuts(bucket.bucket_id, partitions, bucket.snapshot)
            is_valid = cuts == cursor.cuts
        else:
            is_valid = _numbers(cursor.reader, bucket, partitions) == cursor.numbers
        if not is_valid:
            raise DriveUnavailable("a replica was replaced during a listing")

    def _reader(self, group: Sequence[PartitionId]) -> CatalogReader:
        """Return the reader of the one catalog file that serves all these partitions.

        Raises `DriveUnavailable` if they are no longer served from the same file.
        """
        reader, *others = {self._stores.at(partition).reader for partition in group}
        if others:
            raise DriveUnavailable("a partition has moved to another drive")
        return reader

    def _by_file(self, bucket: BucketRecord) -> list[list[PartitionId]]:
        """Group the bucket's partitions by catalog file. Split large groups, so that one SQL statement can list each group."""
        files: dict[CatalogReader, list[PartitionId]] = {}
        for partition in self._among or partitions_of(bucket.bucket_id, bucket.spread):
            files.setdefault(self._stores.at(partition).reader, []).append(partition)
        return [
            group[start : start + MERGED_PARTITIONS_MAX]
            for group in files.values()
            for start in range(0, len(group), MERGED_PARTITIONS_MAX)
        ]


SEQUENCE_END: Final = 2**62
"""A value above every version's sequence number. A listing that resumes from it starts at the key's newest version."""


async def submit_to_each(
    submit: Callable[[PartitionId, Command], Awaitable[CommandResult]],
    bucket: BucketRecord,
    make: type[Command],
    fields: Mapping[str, Any],
) -> None:
    """Build a command of type `make` from `fields` for each partition of a bucket, and submit them all.

    Each command's operation ID is derived from `fields["op_id"]` and its partition, so a retry uses the same IDs.
    """
    pending = []
    for partition in partitions_of(bucket.bucket_id, bucket.spread):
        op_id = OpId(xxhash.xxh3_128_digest(fields["op_id"] + partition.to_bytes(2, "big")))
        command = make(**{**fields, "op_id": op_id}, bucket_id=bucket.bucket_id)
        pending.append(submit(partition, command))
    for error in await asyncio.gather(*pending, return_exceptions=True):
        if isinstance(
            error, NoSuchBucket | BucketNotEmpty
        ):  # a partition does not know the bucket's name
            raise type(error)(**{**error.detail, "bucket_name": bucket.name})
        if isinstance(error, BaseException):
            raise error


def _numbers(
    reader: CatalogReader, bucket: BucketRecord, partitions: Sequence[PartitionId]
) -> Sequence[int]:
    try:
        return reader.bucket_numbers(bucket.bucket_id, partitions)
    except NoSuchBucket as error:
        raise _no_bucket(bucket) from error


def sum_usages(usages: Iterable[Usage]) -> Usage:
    return Usage(*map(sum, zip(*map(astuple, usages), strict=True)))


def _no_bucket(bucket: BucketRecord) -> ObjstoreError:
    return NoSuchBucket(bucket_name=bucket.name)
