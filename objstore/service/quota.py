"""Bucket quotas, which root sets and the bucket's owner can read.

The catalog enforces a quota exactly, at the commit. A write that cannot fit is rejected here, before its body is read.
"""

from __future__ import annotations

from contextlib import suppress

from objstore.metadata.catalog import Catalog
from objstore.model.errors import AccessDenied, CorruptRecord, InvalidPart, QuotaExceeded
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, Quota, Upload, Versioning
from objstore.s3.inputs import BucketInput, PutBucketQuotaInput
from objstore.s3.outputs import EmptyOutput, QuotaOutput
from objstore.service.ports import Call
from objstore.service.registry import BucketRegistry

__all__ = ["QuotaService", "judge_room", "judge_room_for_part"]


class QuotaService:
    """GetBucketQuota and PutBucketQuota, which S3 does not have."""

    def __init__(self, registry: BucketRegistry, catalog: Catalog) -> None:
        self._registry = registry
        self._catalog = catalog

    async def get_bucket_quota(self, call: Call, _: BucketInput) -> QuotaOutput:
        usage = await self._catalog.usage(call.bucket)
        return QuotaOutput(call.bucket.quota or Quota(), usage.used_bytes, usage.versions)

    async def put_bucket_quota(self, call: Call, request: PutBucketQuotaInput) -> EmptyOutput:
        """Set the limits. A bucket that exceeds them keeps its objects. Raises `AccessDenied` unless the caller is root."""
        if not call.identity.is_root:
            raise AccessDenied
        quota = None if request.quota == Quota() else request.quota
        await self._registry.update(call.bucket, quota=quota)
        return EmptyOutput()


async def judge_room(
    catalog: Catalog, bucket: BucketRecord, key: ObjectKey, size: int | None
) -> None:
    """Raise `QuotaExceeded` if an object of known size cannot fit the bucket's quota."""
    excess = await _excess(catalog, bucket, size)
    if excess <= 0:
        return
    try:
        state = await catalog.find(bucket, key, with_data=False)
    except CorruptRecord:
        return  # A damaged record can be replaced, and the commit knows its size.
    is_replaced = state.version is not None and state.versioning is not Versioning.ENABLED
    _judge(bucket, excess - (state.version.size if state.version and is_replaced else 0))


async def judge_room_for_part(
    catalog: Catalog, bucket: BucketRecord, upload: Upload, number: int, size: int | None
) -> None:
    """Raise `QuotaExceeded` if a part of known size cannot fit the bucket's quota."""
    excess = await _excess(catalog, bucket, size)
    if excess <= 0:
        return
    replaced = 0
    with suppress(InvalidPart, CorruptRecord):
        parts = await catalog.find_parts(bucket, upload.key, upload.upload_id, [number])
        replaced = sum(part.size for part in parts)
    _judge(bucket, excess - replaced)


async def _excess(catalog: Catalog, bucket: BucketRecord, size: int | None) -> int:
    """Return by how many bytes a write would exceed the quota, or 0 if there is no limit or its size is unknown."""
    limit = None if bucket.quota is None else bucket.quota.bytes_max
    if limit is None or size is None:
        return 0
    usage = await catalog.usage(bucket)
    return usage.used_bytes + size - limit


def _judge(bucket: BucketRecord, excess: int) -> None:
    limit = None if bucket.quota is None else bucket.quota.bytes_max
    if limit is not None and excess > 0:
        raise QuotaExceeded(bytes_max=limit)
