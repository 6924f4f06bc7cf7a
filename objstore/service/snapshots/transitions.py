"""The feature gate for lifecycle transitions that leave bucket snapshots unchanged."""

from __future__ import annotations

from objstore.cluster.feature_level import FeatureGate
from objstore.model.features import FROZEN_CLASSES
from objstore.model.names import BucketId
from objstore.service.buckets.lifecycle import LifecycleService
from objstore.service.registry import BucketRegistry

__all__ = ["keeps_snapshots"]


async def keeps_snapshots(
    gate: FeatureGate, buckets: BucketRegistry, lifecycle: LifecycleService, bucket_id: BucketId
) -> bool:
    """Return whether the feature is in use. A bucket with snapshots and transitions enables it, or raises `UpgradeIncomplete`."""
    if gate.known_level >= FROZEN_CLASSES.level:
        return True
    bucket = await buckets.find_by_id(bucket_id)
    saved = await lifecycle.saved(bucket) if bucket and bucket.has_snapshots else None
    rules = () if saved is None else saved.rules
    if not any(one.is_enabled and (one.transitions or one.noncurrent_transitions) for one in rules):
        return False
    await gate.require(FROZEN_CLASSES)
    return True
