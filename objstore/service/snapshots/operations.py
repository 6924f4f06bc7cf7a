"""The handlers of the S3 operations that create, list and delete snapshots (`objstore.s3.extensions.snapshots`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from objstore.model.buckets.snapshots import Snapshot
from objstore.model.objects import BucketRecord
from objstore.service.ports import Call
from objstore.service.snapshots.registry import SnapshotRegistry

__all__ = ["SnapshotService"]


class SnapshotService:
    """CreateBucketSnapshot, ListBucketSnapshots and DeleteBucketSnapshot."""

    def __init__(
        self,
        snapshots: SnapshotRegistry,
        require_unused: Callable[[BucketRecord, int], Awaitable[None]],
    ) -> None:
        """`require_unused` raises if a restore needs a snapshot."""
        self._snapshots = snapshots
        self._require_unused = require_unused

    async def create_bucket_snapshot(self, call: Call, request: tuple[str, str]) -> int:
        name, token = request
        return await self._snapshots.create(call.bucket, name, token=token)

    async def list_bucket_snapshots(self, call: Call, _: None) -> Sequence[Snapshot]:
        return await self._snapshots.list(call.bucket)

    async def delete_bucket_snapshot(self, call: Call, snapshot_id: int) -> None:
        snapshot = await self._snapshots.find(call.bucket, str(snapshot_id))
        await self._require_unused(call.bucket, snapshot.id)
        await self._snapshots.delete(call.bucket, snapshot.id)
