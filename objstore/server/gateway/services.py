"""Construction of the S3 services, and the table from handler names to their methods."""

from __future__ import annotations

import asyncio
from concurrent.futures import Executor
from functools import partial
from pathlib import Path

from objstore.api.pipeline import Handler
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.config.settings import Settings
from objstore.encryption.key_service import KeyService
from objstore.iam.state.directory import Directory
from objstore.iam.state.principals import PrincipalIds
from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import CLUSTER_SPREAD, STANDALONE_SPREAD
from objstore.model.errors import BadRequestError, check
from objstore.model.features import ICEBERG_VIEWS
from objstore.model.instant import Clock
from objstore.model.trusted_time import ReadTrustedTime
from objstore.observability.metrics import Metrics
from objstore.replication.store import DataStore
from objstore.s3.cors import default_configuration
from objstore.s3.routing.operations import OPERATIONS
from objstore.s3.signature.outcome import RegionPolicy
from objstore.service.bucket_replication.merge import MergeService
from objstore.service.bucket_replication.minio_replication import MinioReplicationService
from objstore.service.bucket_replication.rules import ReplicationRules
from objstore.service.bucket_replication.status import BucketReplicationService
from objstore.service.buckets.cors import CorsService
from objstore.service.buckets.lifecycle import LifecycleService
from objstore.service.buckets.operations import BucketService
from objstore.service.buckets.policy import BucketAccessService
from objstore.service.buckets.unset import UnsetService
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.events.change_feed import ChangeFeed
from objstore.service.events.listeners import Listeners
from objstore.service.events.notifications import NotificationService
from objstore.service.multipart.operations import MultipartService
from objstore.service.object_data.applied_encryption import AppliedEncryption
from objstore.service.object_data.compression_policy import CompressionPolicy
from objstore.service.object_data.encryption import DataKeys
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.linking import Linker
from objstore.service.object_data.lost_data import LostData
from objstore.service.object_data.reading import ObjectReader
from objstore.service.object_data.spool import SpoolFile
from objstore.service.objects.acl import AclService
from objstore.service.objects.attribute_updates import AttributeUpdater
from objstore.service.objects.copying import CopyService, CopySources
from objstore.service.objects.encryption_update import ObjectEncryptionService
from objstore.service.objects.linked_copies import LinkedCopies
from objstore.service.objects.listing import ListingService
from objstore.service.objects.object_lock import ObjectLockService
from objstore.service.objects.operations import ObjectService
from objstore.service.objects.renaming import RenameService
from objstore.service.objects.tagging import TaggingService
from objstore.service.pitr.records import RestoreRecords
from objstore.service.pitr.writer import RestoreWriter
from objstore.service.ports import Ids
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.quotas.bucket_quota import QuotaService
from objstore.service.registry import BucketRegistry
from objstore.service.reports.access_log import AccessLogTargets
from objstore.service.reports.delivery import DeliveryAuthorizer
from objstore.service.reports.inventory import InventoryService
from objstore.service.snapshots.operations import SnapshotService
from objstore.service.snapshots.registry import SnapshotRegistry
from objstore.service.targets.grants import Grants
from objstore.service.targets.registry import TargetRegistry
from objstore.service.writes.command_pipeline import CommandPipeline
from objstore.service.writes.locking import LockedBuckets
from objstore.service.writes.merge_rules import MergeRules
from objstore.service.writes.path import WritePath
from objstore.storage.layout import TMP_NAME
from objstore.storage.posix_drive import PosixDrive

__all__ = ["Services"]


class Services:
    """The services that implement the S3 operations."""

    def __init__(  # noqa: PLR0913 - one parameter for each dependency
        self,
        settings: Settings,
        *,
        registry: BucketRegistry,
        catalog: CommandPipeline,
        data: DataStore,
        ids: Ids,
        hash_pool: Executor,
        directory: Directory,
        control: ControlStore,
        keys: KeyService,
        metrics: Metrics,
        targets: TargetRegistry,
        clock: Clock,
        quotas: AccountQuotas,
        trusted_time: ReadTrustedTime,
        lost_data: LostData,
        is_offline: bool,
    ) -> None:
        self.targets, self.hash_pool, self.lost_data = targets, hash_pool, lost_data
        self.configurations = configurations = ConfigurationService(registry, control, ids)
        self.feed = ChangeFeed(catalog, registry, configurations, clock, is_read_only=is_offline)
        self.data_keys = data_keys = DataKeys(keys, self.configurations, metrics)
        self.applied_encryption = AppliedEncryption(catalog, data_keys)
        merge_rules = MergeRules(catalog, self.configurations, trusted_time, ids)
        locks = LockedBuckets(ids, trusted_time, metrics)
        writes = WritePath(catalog, quotas, locks, merge_rules, clock)
        self.notifications = NotificationService(self.configurations, targets)
        self._locks = ObjectLockService(
            registry,
            catalog,
            writes,
            self.configurations,
            ids,
            requires_checksums=not settings.s3.allow_lock_without_checksum,
        )
        self.buckets = self._bucket_service(settings, registry, catalog, ids)
        self._features = FeatureGate(control)
        updater = AttributeUpdater(writes, ids, self._features)
        self.lists = AclService(registry, catalog, updater)
        self.lifecycle = self._lifecycle_service(settings, catalog)
        self.bucket_replication = BucketReplicationService(catalog, self.configurations)
        self.replication_rules = ReplicationRules(registry, self.configurations, targets)
        self.grants = Grants(directory, targets, clock)
        self.deliveries = deliveries = DeliveryAuthorizer(directory, data_keys)
        self.access_logs = AccessLogTargets(registry, control, self.configurations, deliveries)
        self.inventories = InventoryService(registry, control, deliveries)
        self.compression = CompressionPolicy(control, settings.storage.fixed_compression)
        self._check_catalog = partial(_check_catalog, self._features)
        self._linker = Linker(catalog, data, self._features, ids, self.lost_data)
        self.snapshots = SnapshotRegistry(registry, control, catalog, ids, clock)
        self._all: tuple[object, ...] = (
            *self._data_services(settings, registry, catalog, writes, data, ids),
            self.inventories,
            self.buckets,
            BucketAccessService(registry, PrincipalIds(directory)),
            ListingService(catalog),
            TaggingService(catalog, updater),
            ObjectEncryptionService(catalog, writes, keys, ids),
            self.lists,
            Listeners(self.feed, catalog, writes, self.buckets.list_buckets),
            MinioReplicationService(catalog, self.replication_rules),
            self._locks,
            self.configurations,
            CorsService(registry, default_configuration(settings.s3.default_cors_origins)),
            QuotaService(registry, catalog),
            SnapshotService(self.snapshots, RestoreRecords(control).require_unused),
            UnsetService(catalog),
        )

    def _data_services(
        self,
        settings: Settings,
        registry: BucketRegistry,
        catalog: Catalog,
        writes: WritePath,
        data: DataStore,
        ids: Ids,
    ) -> tuple[object, ...]:
        """Return the services that read or store object data."""
        keys, hash_pool = self.data_keys, self.hash_pool

        def healthy() -> list[Path]:
            local = (drive for drive in data.drives.values() if isinstance(drive, PosixDrive))
            return [d.directory / TMP_NAME for d in local if not (d.is_slow or d.is_suspended)]

        self.ingest = ingest = Ingest(
            data,
            self.compression,
            SpoolFile([one.absolute() / TMP_NAME for one in settings.storage.dirs], healthy),
            inline_bytes_max=settings.storage.inline_bytes_max,
            default_class=settings.s3.default_storage_class,
        )
        self.reader = reader = ObjectReader(catalog, data)
        sources = CopySources(registry, catalog, reader, hash_pool, keys)
        linker = self._linker
        links = LinkedCopies(catalog, writes, linker, ids, keys, ingest)
        self.restore_writer = partial(
            RestoreWriter, catalog, writes, ingest, linker, keys, self.snapshots, hash_pool, ids
        )
        self._merges = MergeService(
            catalog, writes, ingest, ids, keys, hash_pool, self._check_catalog
        )
        return (
            self._merges,
            ObjectService(catalog, writes, ingest, reader, ids, keys),
            CopyService(catalog, writes, ingest, sources, ids, keys, links=links),
            MultipartService(
                catalog, writes, ingest, sources, ids, keys, links=links, features=self._features
            ),
            RenameService(catalog, writes, linker, ids, keys),
        )

    def _bucket_service(
        self, settings: Settings, registry: BucketRegistry, catalog: Catalog, ids: Ids
    ) -> BucketService:
        return BucketService(
            registry,
            catalog,
            ids,
            self.configurations,
            regions=RegionPolicy(settings.s3.region, settings.s3.region_strict),
            spread=CLUSTER_SPREAD if settings.cluster.join else STANDALONE_SPREAD,
            ownership="BucketOwnerPreferred" if settings.s3.takes_acls else "",
        )

    def _lifecycle_service(self, settings: Settings, catalog: Catalog) -> LifecycleService:
        return LifecycleService(
            self.configurations,
            catalog,
            day_s=settings.s3.lifecycle_day_s,
            transition_bytes_min=settings.s3.lifecycle_min_transition_bytes,
        )

    def handlers(self) -> dict[str, Handler]:
        """Return the method for every handler that the operations table names."""
        found: dict[str, Handler] = {}
        for row in OPERATIONS:
            if row.handler is None or row.handler in found:
                continue
            methods = [getattr(s, row.handler) for s in self._all if hasattr(s, row.handler)]
            check(
                len(methods) == 1,
                f"{row.name} names handler {row.handler}, which {len(methods)} services have",
            )
            found[row.handler] = methods[0]
        found = self._locks.with_checks(self._merges.with_merges(found))
        put = self.notifications.validating(
            self.lifecycle.completing(found["set_bucket_configuration"])
        )
        found["set_bucket_configuration"] = self.replication_rules.saving(
            self.access_logs.checking(put)
        )
        return found


async def _check_catalog(features: FeatureGate, data: bytes, bucket: str) -> None:
    from objstore.iceberg import errors, state  # noqa: PLC0415 - loaded on first use

    try:
        catalog = await asyncio.to_thread(state.decode_state, data, bucket)
        await asyncio.to_thread(catalog.validate)
    except errors.CatalogError as error:
        raise BadRequestError(error.message) from error
    if catalog.has_views:
        await features.require(ICEBERG_VIEWS)
