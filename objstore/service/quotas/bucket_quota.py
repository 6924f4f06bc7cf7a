"""Bucket quotas, which root sets and the bucket's owner can read.

The catalog enforces a quota exactly, at the commit. A write that cannot fit is rejected here, before its body is read.
"""

from __future__ import annotations

from contextlib import suppress

from objstore.metadata.catalog import Catalog
from objstore.model.errors import (
    AccessDenied,
    CorruptRecord,
    InvalidPart,
    QuotaExceeded,
    Unavailable,
)
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, Quota, Upload, Usage, Versioning
from objstore.s3.inputs import BucketInput, PutBucketQuotaInput
from objstore.s3.outputs import EmptyOutput, QuotaOutput
from objstore.service.ports import Call
from objstore.service.registry import BucketRegistry

__all__ = ["QuotaService", "explained", "judge_room", "judge_room_for_part", "retention_note"]


class QuotaService:
    """GetBucketQuota and PutBucketQuota, which S3 does not have."""

    def __init__(self, registry: BucketRegistry, catalog: Catalog) -> None:
        self._registry = registry
        self._catalog = catalog

    async def get_bucket_quota(self, call: Call, _: BucketInput) -> QuotaOutput:
        usage = await self._catalog.usage(call.bucket)
        sizes = usage.snapshot_bytes, usage.shared_bytes
        return QuotaOutput(call.bucket.quota or Quota(), usage.used_bytes, usage.versions, *sizes)

    async def put_bucket_quota(self, call: Call, request: PutBucketQuotaInput) -> EmptyOutput:
        """Set the limits. A bucket that exceeds them keeps its objects. Raises `AccessDenied` unless the caller is root."""
        if not call.identity.is_root:
            raise AccessDenied("Only root can set quotas.")
        quota = None if request.quota == Quota() else request.quota
        await self._registry.update(call.bucket, quota=quota)
        return EmptyOutput()


def retention_note(usage: Usage) -> str:
    """Return the sentences that a quota error adds about snapshots, with a leading space. Empty if they retain nothing."""
    if not usage.snapshot_bytes:
        return ""
    note = f" Snapshots retain {usage.snapshot_bytes:,} bytes of deleted and overwritten objects, which count toward the quota."
    if usage.shared_bytes:
        note += f" Renamed and restored objects add nothing: their {usage.shared_bytes:,} bytes count once."
    return note


async def explained(catalog: Catalog, bucket: BucketRecord, error: QuotaExceeded) -> QuotaExceeded:
    """Add what snapshots retain to an error. The catalog cannot, because its results must be the same in all releases."""
    if bucket.has_snapshots and "bytes_max" in error.detail:
        with suppress(Unavailable):
            if note := retention_note(await catalog.usage(bucket)):
                return QuotaExceeded(
                    f"The request would exceed the bucket's quota.{note}", **error.detail
                )
    return error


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
    excess -= state.version.size if state.version and is_replaced else 0
    await _judge(catalog, bucket, excess)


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
    await _judge(catalog, bucket, excess - replaced)


async def _excess(catalog: Catalog, bucket: BucketRecord, size: int | None) -> int:
    """Return by how many bytes a write would exceed the quota, or 0 if there is no limit or its size is unknown."""
    limit = None if bucket.quota is None else bucket.quota.bytes_max
    if limit is None or size is None:
        return 0
    usage = await catalog.usage(bucket)
    return usage.used_bytes + size - limit


async def _judge(catalog: Catalog, bucket: BucketRecord, excess: int) -> None:
    limit = None if bucket.quota is None else bucket.quota.bytes_max
    if limit is not None and excess > 0:
        raise await explained(catalog, bucket, QuotaExceeded(bytes_max=limit))
