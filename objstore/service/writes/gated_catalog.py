"""A `Catalog` that passes every command through the feature gate before proposing it."""

from __future__ import annotations

from typing import Any

from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.model.features import SUPPORTED_LEVEL, required_feature
from objstore.model.names import ObjectKey, PartitionId
from objstore.model.objects import BucketRecord
from objstore.runtime import tracing

__all__ = ["GatedCatalog"]


class GatedCatalog:
    """Writes raise `UpgradeIncomplete` while a node lacks a feature that the command uses.

    Reads are the bound methods of the underlying catalog, so they cost no extra call.
    """

    def __init__(self, catalog: Catalog, gate: FeatureGate) -> None:
        self._catalog = catalog
        self._gate = gate
        self.find = catalog.find
        self.find_upload = catalog.find_upload
        self.find_parts = catalog.find_parts
        self.list_parts = catalog.list_parts
        self.list_current = catalog.list_current
        self.list_changed = catalog.list_changed
        self.snapshots = catalog.snapshots
        self.list_versions = catalog.list_versions
        self.list_uploads = catalog.list_uploads
        self.usage = catalog.usage
        self.partition_states = catalog.partition_states
        self.size_samples = catalog.size_samples
        self.versioning = catalog.versioning
        self.changes = catalog.changes
        self.extents = catalog.extents
        self.readable = catalog.readable
        self.references = catalog.references
        self.scan = catalog.scan
        self.local_changes = catalog.local_changes
        self.local_versions = catalog.local_versions
        self.local_version_names = catalog.local_version_names
        self.local_tombstones = catalog.local_tombstones
        self.local_tombstone_names = catalog.local_tombstone_names
        self.garbage = catalog.garbage
        self.repairs = catalog.repairs
        self.change_logs = catalog.change_logs
        self.due = catalog.due

    async def submit(self, bucket: BucketRecord, key: ObjectKey, command: Command) -> CommandResult:
        if self._gate.known_level < SUPPORTED_LEVEL and (feature := required_feature(command)):
            await self._gate.require(feature)
        with tracing.span("commit"):
            return await self._catalog.submit(bucket, key, command)

    async def submit_all(self, bucket: BucketRecord, make: type[Command], **fields: Any) -> None:
        await self._gate.admit(make(bucket_id=bucket.bucket_id, **fields))
        with tracing.span("commit"):
            await self._catalog.submit_all(bucket, make, **fields)

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        await self._gate.admit(command)
        with tracing.span("commit"):
            return await self._catalog.submit_to(partition, command)
