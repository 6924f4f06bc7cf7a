"""A `Catalog` that passes every command through the feature gate before proposing it."""

from __future__ import annotations

from typing import Any, TypeVar, cast

from objstore import tracing
from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.model.features import SUPPORTED_LEVEL, required_feature
from objstore.model.names import ObjectKey, PartitionId
from objstore.model.objects import BucketRecord
from objstore.service.catalog_wrapper import CatalogWrapper

__all__ = ["gated_catalog"]


_Catalog = TypeVar("_Catalog", bound=Catalog)


def gated_catalog(catalog: _Catalog, gate: FeatureGate) -> _Catalog:
    """Return the catalog with its writes gated. They raise `UpgradeIncomplete` while a node lacks what a command uses."""
    return cast("_Catalog", _GatedCatalog(catalog, gate))


class _GatedCatalog(CatalogWrapper):
    def __init__(self, catalog: Catalog, gate: FeatureGate) -> None:
        self._catalog = catalog
        self._gate = gate

    def __getattr__(self, name: str) -> Any:
        if name.startswith("submit"):
            raise AttributeError(f"{name} would bypass the feature gate")
        return super().__getattr__(name)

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
