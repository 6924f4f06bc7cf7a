"""The construction of a node's background jobs."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, cast

from objstore.bucket_replication.consumer import BucketReplicationConsumer, ReplicationParts
from objstore.cluster.feature_level import FeatureGate
from objstore.drive_management.capacity import CapacityJob
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.service import Scrub
from objstore.jobs.buckets.compress import CompressionJob
from objstore.jobs.buckets.inventory import InventoryJob, InventorySources
from objstore.jobs.buckets.pitr import RestoreJob, RestoreParts, RestoreWindowGauges
from objstore.jobs.buckets.recovery import BucketRecovery
from objstore.jobs.buckets.snapshots import SnapshotJob, SnapshotParts
from objstore.jobs.cleanup.gc import GarbageCollector, TrashPurger
from objstore.jobs.cleanup.sweep import Places, Sweeper, SweepSettings
from objstore.jobs.cleanup.sweep_cleanup import SweepCleanup
from objstore.jobs.contention import Contention
from objstore.jobs.events.change_log import ChangeLogJob, ChangeLogParts
from objstore.jobs.events.notifications import NotificationConsumer
from objstore.jobs.healing.data_ring import DataRingJob
from objstore.jobs.healing.repair import Repairer
from objstore.jobs.job import Job
from objstore.jobs.lifecycle.due_actions import LifecycleContext, LifecycleJob, lifecycle_gauges
from objstore.jobs.lifecycle.idle_uploads import IdleUploadJob
from objstore.jobs.lifecycle.transitions import TransitionJob
from objstore.jobs.monitoring.gauges import ImportGauges, RepairGauges
from objstore.jobs.monitoring.usage_history import UsageSampler
from objstore.jobs.pauses import Pauses
from objstore.jobs.security.ldap_refresh import LdapRefreshJob
from objstore.jobs.security.rewrap import RewrapJob
from objstore.jobs.security.share_counters import ShareCounterJob
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.observability.metrics import Gauge
from objstore.observability.readiness import Readiness
from objstore.replication.upload_margin import UploadMargin
from objstore.server.backends.interface import Backend
from objstore.server.gateway.build import object_delivery
from objstore.server.healing_jobs import healing_jobs
from objstore.server.request_path import RequestPath
from objstore.service.bucket_replication.imports import ImportReports
from objstore.service.compression.rewrite import BodyCompressor
from objstore.service.pitr.capacity import RestoreCapacity
from objstore.service.pitr.master_keys import MasterKeyCheck
from objstore.service.pitr.window import RestoreWindows
from objstore.service.snapshots.transitions import keeps_snapshots

if TYPE_CHECKING:
    from objstore.server.backends.single import SingleBackend
    from objstore.server.workers.group import WorkerGroup

__all__ = ["node_jobs", "open_scrub", "restore_windows"]


def node_jobs(
    backend: Backend,
    path: RequestPath,
    scrub: Scrub,
    pauses: Pauses,
    *,
    started_at: Instant,
    trusted_now: Callable[[], Instant],
) -> list[Job]:
    """Return the jobs in the order in which the admin API lists them."""
    control, catalog = backend.control, backend.job_catalog
    local = backend.directories
    data, registry, ids, clock = path.data, path.gateway.registry, path.parts.ids, path.parts.clock
    storage, repairer = backend.settings.storage, scrub.parts.repairer
    sweeper = _sweeper(backend, path, repairer, started_at, trusted_now)
    path.readiness.add_notice("sweep", sweeper.notice)
    rebuilder, rebalancer = healing_jobs(backend, path, scrub)
    path.parts.metrics.add(
        Gauge(
            "objstore_data_in_place",
            "1 if all data and the catalog match the current rings; 0 during a rebalance. Only the coordinator reports 1.",
            lambda: float(rebalancer.is_done and backend.is_catalog_balanced()),
        ),
        *_backend_gauges(backend),
    )
    return [
        repairer,
        rebuilder,
        rebalancer,
        sweeper,
        GarbageCollector(catalog, data, ids, clock),
        TrashPurger(
            local.drives.values(),
            clock,
            retention_s=storage.trash_retention_s,
            trusted_now=trusted_now,
        ),
        *_lifecycle_jobs(backend, path, trusted_now, pauses),
        _change_log_job(backend, path, trusted_now, pauses),
        RewrapJob(control, registry, path.gateway.catalog, path.gateway.keys, ids, clock),
        _compression_job(path),
        *_restore_jobs(path),
        _snapshot_job(path, pauses),
        _inventory_job(path),
        BucketRecovery(control, registry, clock),
        UsageSampler(control, registry, catalog, clock),
        ShareCounterJob(path.gateway.fetches),
        RepairGauges(catalog),
        ImportGauges(ImportReports(control), clock),
        CapacityJob(control, local),
        backend.space_meter,
        backend.inventory,
        *filter(None, [backend.drive_mark_out]),
        DataRingJob(control),
        SweepCleanup(sweeper),
        *_ldap_jobs(path),
        *backend.jobs,
    ]


def _sweeper(
    backend: Backend,
    path: RequestPath,
    repairer: Repairer,
    started_at: Instant,
    trusted_now: Callable[[], Instant],
) -> Sweeper:
    # In a cluster, writes and repairs of other nodes can be in flight at any time, also from before this start.
    storage, is_standalone = backend.settings.storage, backend.peers is None
    settings = SweepSettings(
        age_s=storage.sweep_age_s,
        every_s=storage.sweep_every_s,
        begun_at=started_at if is_standalone else Instant(0),
        judges_copies=is_standalone,
        trusted_now=trusted_now,
        is_coordinator=backend.is_coordinator,
    )

    def directories() -> list[Path]:
        listed = backend.directories.listed
        return [one.directory for one in listed if one.drive and not one.drive.is_suspended]

    def ring_slots() -> list[DriveId]:
        return [member.drive for member in backend.rings.current.members]

    def abandoned() -> list[DriveId]:
        return [one.slot for one in backend.inventory.all() if one.cause and one.is_empty]

    places = Places(
        backend.drives, backend.rings, backend.control, directories, ring_slots, abandoned
    )
    ids, clock = path.parts.ids, path.parts.clock
    return Sweeper(backend.job_catalog, places, ids, clock, settings=settings, guard=repairer.guard)


def _ldap_jobs(path: RequestPath) -> Iterator[Job]:
    if path.gateway.ldap.is_enabled:
        users = path.gateway.ldap.users
        yield LdapRefreshJob(users.refresh, users.settings.ldap_refresh_s, path.parts.clock)


def _compression_job(path: RequestPath) -> Job:
    gateway, services, parts = path.gateway, path.gateway.services, path.parts
    margin = UploadMargin(path.data)
    compressor = BodyCompressor(
        gateway.catalog, services.ingest, services.reader, margin, parts.ids, parts.clock
    )
    return CompressionJob(parts.control, gateway.registry, services.data_keys, compressor)


def _snapshot_job(path: RequestPath, pauses: Pauses) -> Job:
    gateway, parts = path.gateway, path.parts
    return SnapshotJob(
        SnapshotParts(
            parts.control,
            gateway.registry,
            gateway.catalog,
            gateway.services.snapshots,
            pauses,
            parts.clock,
            parts.trusted_time,
        )
    )


def _inventory_job(path: RequestPath) -> Job:
    gateway = path.gateway
    sources = InventorySources(
        path.parts.control,
        gateway.registry,
        gateway.catalog,
        gateway.services.lifecycle,
        object_delivery(gateway.registry, gateway.services, path.parts.clock),
        path.parts.clock,
        gateway.services.bucket_replication.status,
    )
    return InventoryJob(sources)


def _change_log_job(
    backend: Backend, path: RequestPath, trusted_now: Callable[[], Instant], pauses: Pauses
) -> Job:
    storage = backend.settings.storage
    parts = ChangeLogParts(
        backend.job_catalog,
        path.gateway.registry,
        path.parts.ids,
        path.parts.clock,
        trusted_now,
        path.gateway.services.feed.end_if_over,
        age_s=int(storage.change_log_age_s),
        bytes_max=storage.change_log_bytes,
        pauses=pauses,
    )
    services = path.gateway.services
    sending = ReplicationParts(
        backend.job_catalog,
        path.data,
        services.data_keys,
        services.configurations,
        services.targets,
        parts.ids,
        parts.clock,
        path.parts.host_id,
        services.grants,
        FeatureGate(backend.control),
    )
    notifications = NotificationConsumer(
        services.configurations, services.targets, backend.job_catalog
    )
    return ChangeLogJob(parts, [notifications, BucketReplicationConsumer(sending)])


def _lifecycle_jobs(
    backend: Backend, path: RequestPath, trusted_now: Callable[[], Instant], pauses: Pauses
) -> Iterator[Job]:
    async def is_paused() -> bool:
        return "lifecycle" in await pauses.current()

    catalog = backend.job_catalog
    gate, gateway = FeatureGate(backend.control), path.gateway
    check = partial(keeps_snapshots, gate, gateway.registry, gateway.services.lifecycle)
    on_action = recorder.lifecycle if (recorder := gateway.pipeline.recorder) else None
    context = LifecycleContext(
        path.parts.ids, path.parts.clock, trusted_now, check, is_paused, on_action=on_action
    )
    queues = (LifecycleJob(catalog, context), TransitionJob(catalog, path.data, context))
    for job in queues:  # Test setups shorten the day.
        job.interval_s = min(job.interval_s, max(0.1, backend.settings.s3.lifecycle_day_s / 10))
    path.parts.metrics.add(*lifecycle_gauges(context, queues))
    yield from queues
    if idle_s := backend.settings.storage.abort_idle_uploads_s:
        yield IdleUploadJob(path.gateway.registry, catalog, context, idle_s)


def _backend_gauges(backend: Backend) -> Iterator[Gauge]:
    peers, directories = backend.peers, backend.directories
    has_replicas = directories.is_replicated if peers is None else bool(directories.listed)
    yield Gauge(
        "objstore_metadata_partitions",
        "Partitions of the replicated catalog; 0 on a gateway and with fewer than three directories.",
        lambda: PARTITIONS_COUNT * has_replicas,
    )
    yield Gauge(
        "objstore_peers_disconnected",
        "Cluster nodes to which this node has no RPC connection.",
        lambda: 0 if peers is None else sum(not peer.is_connected for peer in peers.others),
    )
    yield Gauge(
        "objstore_control_store_up",
        "1 if this node is connected to etcd; always 1 on a standalone node.",
        lambda: float(backend.is_control_store_up()),
    )


def restore_windows(path: RequestPath) -> RestoreWindows:
    gateway, parts = path.gateway, path.parts
    return RestoreWindows(
        gateway.registry,
        gateway.catalog,
        gateway.services.configurations,
        parts.clock,
        parts.trusted_time,
        parts.ids,
    )


def _restore_jobs(path: RequestPath) -> list[Job]:
    gateway, clock = path.gateway, path.parts.clock
    parts = RestoreParts(
        control=path.parts.control,
        registry=gateway.registry,
        catalog=gateway.catalog,
        identities=gateway.identities,
        data_keys=gateway.services.data_keys,
        configurations=gateway.services.configurations,
        capacity=RestoreCapacity(
            control=path.parts.control,
            catalog=gateway.catalog,
            quota_of=gateway.directory.quota_of,
            quotas=gateway.quotas,
            drives=path.data.drives,
            scheme_of=path.data.scheme_of,
        ),
        master_keys=MasterKeyCheck(gateway.keys, gateway.services.configurations),
        windows=restore_windows(path),
        writer=gateway.services.restore_writer(clock),
        clock=clock,
    )
    return [RestoreJob(parts), RestoreWindowGauges(parts)]


def open_scrub(
    backend: Backend,
    path: RequestPath,
    repairer: Repairer,
    readiness: Readiness,
    workers: WorkerGroup | None,
) -> Scrub:
    """Build the scrub, serve its RPC methods, and add its findings to the node's status. The caller runs its jobs."""
    peers, host = backend.peers, backend.replica_host()
    contention = Contention(
        path.gateway.scheduler,
        None if workers is None else workers.serving,
        () if peers is None else peers.others,
    )
    scrub = Scrub(
        ScrubParts(
            settings=backend.settings.storage,
            clock=path.parts.clock,
            control=backend.control,
            registry=path.gateway.registry,
            catalog=backend.job_catalog,
            drives=backend.drives,
            locations=backend.rings,
            repairer=repairer,
            lost_data=path.gateway.services.lost_data,
            sites=backend.directories.listed,
            host=host,
            writer=cast("SingleBackend", backend).store.writer if host is None else None,
            peers=None if peers is None else peers.others,
            is_coordinator=backend.is_coordinator,
            is_contended=contention.exists,
        )
    )
    if peers is not None:
        scrub.register(peers.router)
        contention.register(peers.router)
    readiness.add_notice("scrub", scrub.notice)
    return scrub
