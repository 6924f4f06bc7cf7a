"""The second row scan of a pass, which visits the versioned buckets in order of name.

The first reads a bucket's current versions before its noncurrent ones, and misses a version that becomes current in between.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import apsw
from msgspec import msgpack

from objstore.integrity.scrub.calls import RowPosition, SliceRequest
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.state import Cursor, PassRecord, Walk
from objstore.integrity.scrub.throttle import Throttle
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.sqlite.row_verifier import OBJECT_TABLES
from objstore.model.errors import NoSuchBucket, ObjstoreError
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import BucketRecord, Versioning

__all__ = ["CatchUp"]

_OBJECTS: Final = OBJECT_TABLES.index("objects")


class CatchUp:
    """`scrub_rows` verifies a slice in all replicas."""

    def __init__(
        self,
        parts: ScrubParts,
        record: PassRecord,
        throttle: Throttle,
        scrub_rows: Callable[[SliceRequest], Awaitable[RowPosition | None]],
    ) -> None:
        self._parts = parts
        self._record = record
        self._throttle = throttle
        self._scrub_rows = scrub_rows

    async def step(self) -> bool:
        """Verify the next slice. Return False if the walk has ended."""
        record, registry = self._record, self._parts.registry
        at = record.cursor
        if at.walk != Walk.ROWS:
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
            record.cursor = (
                Cursor(Walk.ROWS, following[0].name) if following else Cursor(Walk.SHARDS)
            )
        await self._throttle.step()
        return True

    async def _advance(self, at: Cursor, bucket: BucketRecord) -> Cursor:
        if await self._parts.catalog.versioning(bucket) is Versioning.UNSET:
            return at._replace(share=bucket.spread)
        end = await self._verify_rows(
            at, bucket, partitions_of(bucket.bucket_id, bucket.spread)[at.share]
        )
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
