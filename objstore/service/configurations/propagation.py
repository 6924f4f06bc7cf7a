"""Propagation of a bucket's settings from the control store to its partitions, where the catalog enforces them.

The write of the bucket record that changes a setting also raises `settings_revision`. The settings of that revision then go to
every partition, and `settings_applied` records the success. A record whose two numbers differ marks a change that is in flight or
was interrupted. Any process may complete it: the Put itself, a Get before it responds, or the bucket recovery job.

The control store is authoritative. After it is restored to an earlier state, a partition can hold a revision that the record has
not reached. The record's revision then moves past it, so that the next change takes effect. The exception is object lock, which
a partition never disables.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import FeedSettings
from objstore.model.errors import OperationAborted, Unavailable
from objstore.model.features import REPLICATION_TRACKING
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord
from objstore.s3.configurations import ADMIN_KINDS, KINDS
from objstore.service.configurations.items import ConfigurationItems
from objstore.service.registry import BucketRegistry

__all__ = ["SettingsPropagation"]

_TRIES_MAX: Final = 16


class SettingsPropagation:
    """Copies the settings in a bucket record to the bucket's partitions."""

    def __init__(self, registry: BucketRegistry, control: ControlStore) -> None:
        self._registry = registry
        self._items = ConfigurationItems(registry, control)
        self._features = FeatureGate(control)

    async def propagate(self, bucket: BucketRecord, now: Instant) -> None:
        """Return when every partition has the settings of this record or of a later one."""
        wanted = bucket.settings_revision
        if not wanted:
            return
        for _ in range(_TRIES_MAX):
            settings = await self._settings(bucket)
            try:
                await self._registry.apply_settings(bucket, settings, now)
            except OperationAborted as error:
                stored = int(error.detail["settings_revision"])
                bucket = await self._registry.change(bucket, partial(_past, settings, stored))
                if bucket.settings_applied > wanted:
                    return
            else:
                await self._record_success(bucket, settings.revision)
                return
        raise OperationAborted(bucket_name=bucket.name)

    async def start_feed(self, bucket: BucketRecord, feed: FeedSettings, now: Instant) -> None:
        """Enable the change log ahead of the control store, which takes several commits, during which changes would go unlogged.

        The caller then saves the feed, which gives the record these very settings. If another change takes the revision
        instead, `propagate` moves past it.
        """
        if not bucket.has_pending_settings:
            settings = await self._settings(bucket)
            ahead = replace(settings, revision=settings.revision + 1, feed=feed)
            with suppress(OperationAborted):
                await self._registry.apply_settings(bucket, ahead, now, may_purge=False)

    async def _settings(self, bucket: BucketRecord) -> BucketSettings:
        """Return the settings of exactly one revision: that of the record, or a later one if its items are gone."""
        kinds = [kind for kind in (*KINDS.values(), *ADMIN_KINDS) if kind.reaches_catalog]
        record, values = await self._items.read(bucket, kinds)
        found = [pair for pair in zip(kinds, values, strict=True) if pair[1] is not None]
        fields: dict[str, Any] = {
            kind.setting: kind.to_setting(value) for kind, value in found if kind.setting
        }
        names = {name for kind, value in found if kind.consumers for name in kind.consumers(value)}
        replication = fields.get("replication")
        if replication is not None and (replication.has_deletes or replication.disabled_rules):
            # Saving the rules raises the level. Until then, they work as in the older release.
            level = await self._features.level()
            fields["tracks_replication"] = level >= REPLICATION_TRACKING.level
        return BucketSettings(record.settings_revision, consumers=tuple(sorted(names)), **fields)

    async def _record_success(self, bucket: BucketRecord, revision: int) -> None:
        def applied(present: BucketRecord) -> BucketRecord:
            return replace(present, settings_applied=max(present.settings_applied, revision))

        if bucket.settings_applied < revision:
            with suppress(Unavailable, OperationAborted):  # The recovery job repeats it.
                await self._registry.change(bucket, applied)


def _past(rejected: BucketSettings, stored: int, present: BucketRecord) -> BucketRecord:
    """Return the record with a revision that a partition accepts, given that it holds `stored` and rejected other settings."""
    if present.settings_revision > rejected.revision:
        return present
    return replace(present, settings_revision=stored + 1)
