"""The walks that reach data which has moved behind the row scan of a pass. Each visits the buckets in order of name.

The row scan reads a bucket's current versions before its noncurrent ones, and misses a version that becomes current in between.
It also misses a copy or a rename whose source is deleted before the scan reaches it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import apsw
from msgspec import msgpack

from objstore.integrity.scrub.calls import RowPosition, SliceRequest, Subject
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.shards import ShardScrub
from objstore.integrity.scrub.state import Cursor, PassRecord, Walk
from objstore.integrity.scrub.throttle import Throttle
from objstore.jobs.partition_walk import SLICE_ROWS
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.sqlite.reference_walk import Reference, ReferencePosition
from objstore.metadata.sqlite.row_verifier import OBJECT_TABLES
from objstore.model.errors import NoSuchBucket, ObjstoreError
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import BucketRecord, Versioning
from objstore.service.lost_data import is_linked_since

__all__ = ["CatchUp"]

_OBJECTS: Final = OBJECT_TABLES.index("objects")
_ROWS_MIN: Final = 4


class CatchUp:
    """`scrub_rows` verifies a slice in all replicas. A slice of shards has about `slice_bytes`."""

    def __init__(
        self,
        parts: ScrubParts,
        record: PassRecord,
        shards: ShardScrub,
        throttle: Throttle,
        scrub_rows: Callable[[SliceRequest], Awaitable[RowPosition | None]],
        slice_bytes: int,
    ) -> None:
        self._parts = parts
        self._record = record
        self._shards = shards
        self._throttle = throttle
        self._scrub_rows = scrub_rows
        self._slice_bytes = slice_bytes
        self._rows = _ROWS_MIN
        self._previous: set[Reference] = set()
        """A slice of references can repeat some of the one before."""

    async def is_versioned(self, bucket: BucketRecord) -> bool:
        return await self._parts.catalog.versioning(bucket) is not Versioning.UNSET

    async def step(self, walk: Walk) -> bool:
        """Verify the next slice of a walk. Return False if the walk has ended."""
        record, registry = self._record, self._parts.registry
        at = record.cursor
        if at.walk != walk:
            return False
        bucket = await registry.find(at.bucket) if at.bucket else None
        if bucket and record.bucket_id in {b"", bucket.bucket_id} and at.share < bucket.spread:
            try:
                record.cursor = await self._advance(at, bucket)
            except (ObjstoreError, apsw.Error, UnicodeDecodeError) as error:
                record.cursor = at._replace(share=at.share + 1, position=b"")
                if not isinstance(error, NoSuchBucket):
                    record.skip(f"some objects of {bucket.name} were not verified: {error}")
        else:
            following = await registry.list(prefix=record.bucket, after=at.bucket, limit=1)
            record.cursor = Cursor(walk, following[0].name) if following else Cursor(walk + 1)
            self._previous = set()
        await self._throttle.step()
        return True

    async def _advance(self, at: Cursor, bucket: BucketRecord) -> Cursor:
        if at.walk != Walk.LINKS and not await self.is_versioned(bucket):
            return at._replace(share=bucket.spread)
        verify = self._verify_rows if at.walk == Walk.ROWS else self._verify_shards
        end = await verify(at, bucket, partitions_of(bucket.bucket_id, bucket.spread)[at.share])
        if end is None or end.bucket_id != bucket.bucket_id:
            return at._replace(share=at.share + 1, position=b"")
        return at._replace(position=msgpack.encode(end))

    async def _verify_rows(
        self, at: Cursor, bucket: BucketRecord, partition: PartitionId
    ) -> RowPosition | None:
        after = RowPosition(bucket.bucket_id, _OBJECTS)
        after = msgpack.decode(at.position, type=RowPosition) if at.position else after
        end = await self._scrub_rows(
            SliceRequest(DriveId(""), partition, after, bucket.bucket_id, 2**62)
        )
        return end if end is not None and end.table < len(OBJECT_TABLES) else None

    async def _verify_shards(
        self, at: Cursor, bucket: BucketRecord, partition: PartitionId
    ) -> ReferencePosition | None:
        record, after = self._record, ReferencePosition(bucket_id=bucket.bucket_id)
        after = ReferencePosition(*msgpack.decode(at.position)) if at.position else after
        found, end = await self._parts.catalog.readable(partition, after, limit=self._rows)
        is_links = at.walk == Walk.LINKS
        extents = [
            (Subject.of(one), one.extent)
            for one in dict.fromkeys(found)
            if one.bucket_id == bucket.bucket_id
            and one not in self._previous
            and (is_linked_since(one.extent, record.started) if is_links else one.version_id)
        ]
        await self._shards.scrub(partition, extents)
        size = sum(extent.size for _, extent in extents)
        record.size_bytes += 0 if is_links else size
        fitting = self._rows * self._slice_bytes // max(1, size)
        self._previous, self._rows = set(found), max(_ROWS_MIN, min(fitting, SLICE_ROWS))
        return end
