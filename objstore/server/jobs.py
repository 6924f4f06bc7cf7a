"""The list of a node's background jobs."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from objstore.bucket_replication.consumer import BucketReplicationConsumer, ReplicationParts
from objstore.drives.capacity import CapacityJob
from objstore.jobs.bucket_recovery import BucketRecovery
from objstore.jobs.change_consumer import ChangeConsumer
from objstore.jobs.change_log import ChangeLogJob, ChangeLogParts
from objstore.jobs.data_ring import DataRingJob
from objstore.jobs.drive_gauges import DriveGauges
from objstore.jobs.gc import GarbageCollector, TrashPurger
from objstore.jobs.idle_uploads import IdleUploadJob
from objstore.jobs.import_gauges import ImportGauges
from objstore.jobs.job import Job
from objstore.jobs.lifecycle import LifecycleContext, LifecycleJob, lifecycle_gauges
from objstore.jobs.notifications import NotificationConsumer
from objstore.jobs.pauses import Pauses
from objstore.jobs.rebalance import Rebalancer
from objstore.jobs.rebuild import Rebuilder
from objstore.jobs.repair import Repairer
from objstore.jobs.repair_gauges import RepairGauges
from objstore.jobs.rewrap import RewrapJob
from objstore.jobs.share_counters import ShareCounterJob
from objstore.jobs.sweep import Places, Sweeper, SweepSettings
from objstore.jobs.transitions import TransitionJob
from objstore.jobs.usage_history import UsageSampler
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.model.instant import Instant
from objstore.observability.metrics import Gauge
from objstore.server.backends.interface import Backend
from objstore.server.reports import inventory_job
from objstore.server.request_path import RequestPath
from objstore.server.restore import restore_jobs
from objstore.service.imports import ImportReports

__all__ = ["node_jobs"]


def node_jobs(
    backend: Backend,
    path: RequestPath,
    repairer: Repairer,
    pauses: Pauses,
    *,
    started_at: Instant,
    trusted_now: Callable[[], Instant],
) -> list[Job]:
    """Return the jobs in the order in which the admin API lists them."""
    control, catalog = backend.control, backend.job_catalog
    rings, local = backend.rings, backend.directories
    data, registry, ids, clock = path.data, path.gateway.registry, path.parts.ids, path.parts.clock
    storage = backend.settings.storage
    # In a cluster, writes and repairs of other nodes can be in flight at any time, also from before this start.
    is_standalone = backend.peers is None
    sweep = SweepSettings(
        age_s=storage.sweep_age_s,
        every_s=storage.sweep_every_s,
        begun_at=started_at if is_standalone else Instant(0),
        judges_copies=is_standalone,
    )
    rebalancer = Rebalancer(
        control,
        catalog,
        data,
        lambda: rings.version,
        ids,
        clock,
        guard=repairer.guard,
        node=local.node_id,
        late_writes_s=0.0 if is_standalone else storage.sweep_age_s,
    )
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
        Rebuilder(control, catalog, data, rings),
        rebalancer,
        Sweeper(
            catalog, Places(backend.drives, rings), ids, clock, settings=sweep, guard=repairer.guard
        ),
        GarbageCollector(catalog, data, ids, clock),
        TrashPurger(local.drives.values(), clock, retention_s=storage.trash_retention_s),
        *_pausable(
            _lifecycle_jobs(backend, path, LifecycleContext(ids, clock, trusted_now)), pauses
        ),
        _change_log_job(backend, path, trusted_now, pauses),
        RewrapJob(control, registry, path.gateway.catalog, path.gateway.keys, ids, clock),
        *restore_jobs(path),
        inventory_job(path.gateway),
        BucketRecovery(control, registry, clock),
        UsageSampler(control, registry, catalog, clock),
        ShareCounterJob(path.gateway.fetches),
        DriveGauges(local.drives),
        RepairGauges(catalog),
        ImportGauges(ImportReports(control), clock),
        CapacityJob(control, local),
        DataRingJob(control),
        *backend.jobs,
    ]


def _change_consumers(path: RequestPath) -> list[ChangeConsumer]:
    return [NotificationConsumer(path.gateway.services.configurations, path.gateway.targets)]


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
        path.gateway.feed.end_if_over,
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
    )
    return ChangeLogJob(parts, [*_change_consumers(path), BucketReplicationConsumer(sending)])


def _lifecycle_jobs(
    backend: Backend, path: RequestPath, context: LifecycleContext
) -> Iterator[Job]:
    catalog = backend.job_catalog
    if (recorder := path.gateway.pipeline.recorder) is not None:
        context.on_action = recorder.lifecycle
    queues = (LifecycleJob(catalog, context), TransitionJob(catalog, path.data, context))
    for job in queues:  # Test setups shorten the day.
        job.interval_s = min(job.interval_s, max(0.1, backend.settings.s3.lifecycle_day_s / 10))
    path.parts.metrics.add(*lifecycle_gauges(context, queues))
    yield from queues
    if idle_s := backend.settings.storage.abort_idle_uploads_s:
        yield IdleUploadJob(path.gateway.registry, catalog, context, idle_s)


def _pausable(lifecycle_jobs: Iterator[Job], pauses: Pauses) -> Iterator[Job]:
    async def is_paused() -> bool:
        return "lifecycle" in await pauses.current()

    for job in lifecycle_jobs:
        job.is_suspended = is_paused
        yield job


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
