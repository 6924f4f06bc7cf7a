"""The composition root: opens a backend and builds a node on it. Every deployment mode and the test kit use `open_node`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final

import apsw
import structlog
from msgspec import Struct

from objstore.api.app import NodeApp
from objstore.cluster.control.store import ControlStore
from objstore.cluster.ring_builder import PlacementError
from objstore.config.root_keys import RootKeys
from objstore.config.settings import Settings
from objstore.drive_management.monitoring.judge import DriveJudge
from objstore.drive_management.monitoring.sleep import DriveSleep
from objstore.drive_management.startup.ephemeral import ephemeral_directories
from objstore.integrity.scrub.service import Scrub
from objstore.jobs.activity import JobActivity
from objstore.jobs.healing.repair import Repairer
from objstore.jobs.job import Job
from objstore.jobs.monitoring.clock_guard import TRUSTED_TIME, ClockGuard
from objstore.jobs.monitoring.gauges import DriveGauges
from objstore.jobs.monitoring.metrics_history import History
from objstore.jobs.pauses import Pauses
from objstore.jobs.runner import JobRunner
from objstore.jobs.security.key_monitor import KeyMonitor
from objstore.metadata.metrics import register_catalog_metrics
from objstore.metadata.replicas.hosting.statistics import ReplicaStatistics
from objstore.metadata.replicas.transfer.copy_status import copies_notice
from objstore.model.errors import ObjstoreError, StorageFull
from objstore.model.host_id import HOST_ID_BYTES, new_host_id
from objstore.model.instant import Clock, Instant
from objstore.model.limits import MIB
from objstore.model.startup import StartupError
from objstore.observability.health import Readiness, health_app
from objstore.observability.metrics import Gauge, Metrics
from objstore.operating_system.hung_directories import responding
from objstore.replication.coding import block_bytes_max
from objstore.replication.protection import Protection
from objstore.runtime.tasks import background
from objstore.s3.routing.operations import require_sound_table
from objstore.server.backends.interface import Backend, in_service
from objstore.server.client_load import NodeLoad
from objstore.server.console.lazy import AdminApiRouter, ConsoleApps, LazyConsole
from objstore.server.gateway.instruments import check_instruments
from objstore.server.health import HealthMonitor, backup_monitor
from objstore.server.http.listener import AsgiApp
from objstore.server.initial_buckets import BucketDirectories, create_configured_buckets
from objstore.server.jobs import node_jobs, open_scrub
from objstore.server.minio_metrics import MinioMetrics
from objstore.server.recorded_settings import record_settings, with_recorded_settings
from objstore.server.request_path import Mode, Process, RequestPath, new_ids, open_request_path
from objstore.server.space import watch_space
from objstore.server.workers.propagation import propagate_from_main, skip_at_startup
from objstore.service.targets.registry import TargetRegistry
from objstore.storage.format import SHARD_PAYLOAD_BYTES_MAX
from objstore.storage.volume_probe import volume_notices

if TYPE_CHECKING:
    from objstore.server.workers.group import WorkerGroup
    from objstore.setup.file import Setup
    from objstore.setup.runner import SetupRunner

__all__ = ["Node", "open_node"]

_QUICK_START_S: Final = 1.0

_log = structlog.get_logger("objstore.node")
_STATUS_JOBS: Final = (DriveGauges, KeyMonitor)
"""Jobs that write nothing, and only collect what `status` shows."""


class Node(Struct, frozen=True):
    """An open node, ready to be served on a port."""

    app: NodeApp
    readiness: Readiness
    root_keys: RootKeys
    notices: tuple[str, ...]
    """Lines for the start banner."""
    metrics: Metrics
    console: LazyConsole
    workers: WorkerGroup | None
    offline_count: int
    """Directories that were offline at the start."""
    jobs: tuple[Job, ...]
    replica_statistics: Callable[[], ReplicaStatistics]
    targets: TargetRegistry
    run_job: Callable[[str, str], Coroutine[None, None, None]]
    """Offline: runs the job with a name, on one subject, until cancelled."""
    clock: Clock
    control: ControlStore
    setup_runner: Callable[[], SetupRunner]


@asynccontextmanager
async def open_node(
    settings: Settings,
    readiness: Readiness | None = None,
    *,
    clock: Clock,
    mode: Mode = Mode.SERVER,
    setup: Setup | None = None,
    add_targets: Callable[[TargetRegistry], Awaitable[None]] | None = None,
) -> AsyncIterator[Node]:
    """Keep a node open for the length of the block. `readiness` shows the progress of its start. Raises `StartupError`."""
    require_sound_table()
    check_instruments(settings.log)
    setup = setup or _configured_setup(settings, mode)
    clock = _corrected(clock) if settings.cluster.join else clock
    started_at, metrics, readiness = clock.now(), Metrics(), readiness or Readiness()
    async with AsyncExitStack() as stack:
        process = Process(stack, clock, metrics, readiness, mode)
        backend = await _open_store(process, settings)
        path, repairer, guard = await _open_path(process, backend)
        folders = await _prepare_store(process, path, backend)
        console = LazyConsole()
        endpoints, workers = await _open_endpoints(process, backend, path, repairer, console)
        await propagate_from_main(process, path, workers, backend.leases)
        backend.serve_peers(path)
        history = _history(process, backend, workers)
        pauses = await _open_pauses(process, backend)
        scrub = open_scrub(backend, path, repairer, readiness, workers)
        jobs = node_jobs(
            backend, path, scrub, pauses, started_at=started_at, trusted_now=guard.earliest
        )
        jobs += [watch_space(backend, readiness), _key_monitor(process, path)]
        jobs += filter(None, [*scrub.jobs, guard, history, folders, backup_monitor(backend, clock)])
        health = HealthMonitor(backend, readiness, scrub, jobs, lambda: activity)
        runner = JobRunner([*jobs, health], backend.is_coordinator if backend.peers else None)
        metrics.add(*_process_gauges(workers), *runner.gauges())
        activity = _job_activity(runner, backend)
        load = await _node_load(process, backend, path, workers)
        if add_targets:  # The setup may refer to them.
            await add_targets(path.gateway.services.targets)
        applied = await _apply_setup(process, backend, path, setup, started_at)
        await _start_jobs(process, runner, scrub, backend)
        app = path.gateway.application(backend.settings, endpoints)
        sources = activity, health, history, guard, scrub, pauses, load
        console.make = partial(_make_console, backend, path, app, *sources)
        readiness.become_ready(is_serving=mode is Mode.SERVER)
        yield Node(
            app,
            readiness,
            backend.root_keys,
            (*_notices(backend, await backend.protection(), folders, pauses), *applied),
            metrics,
            console,
            workers,
            sum(bool(one.cause) for one in backend.inventory.counted(is_local=True)),
            runner.jobs,
            backend.replica_statistics,
            path.gateway.services.targets,
            runner.run_only,
            clock,
            backend.control,
            partial(_setup_runner, backend, path),
        )


async def _open_path(
    process: Process, backend: Backend
) -> tuple[RequestPath, Repairer, ClockGuard]:
    ids = await new_ids(in_service(backend.directories), process.clock)
    repairer = Repairer(backend.job_catalog, ids, process.clock)
    guard = await _open_clock_guard(process, backend)
    path = await open_request_path(
        process,
        backend,
        ids=ids,
        on_damage=repairer.report_damage,
        cluster_id=backend.directories.cluster_id,
        host_id=_host_id(backend),
        trusted_time=guard.read,
        propagate=partial(skip_at_startup, process.readiness),
    )
    repairer.serve(path.data)
    return path, repairer, guard


def _configured_setup(settings: Settings, mode: Mode) -> Setup | None:
    if settings.s3.setup_file is None or mode is not Mode.SERVER:
        return None
    from objstore.setup.file import load_setup

    return load_setup(settings.s3.setup_file)


def _setup_runner(backend: Backend, path: RequestPath) -> SetupRunner:
    from objstore.server.setup import setup_runner

    return setup_runner(backend, path)


async def _apply_setup(
    process: Process, backend: Backend, path: RequestPath, setup: Setup | None, started_at: Instant
) -> list[str]:
    if setup is None:
        return []
    from objstore.server.setup import apply_at_start

    return [await apply_at_start(process, backend, path, setup, started_at)]


def _corrected(clock: Clock) -> Clock:
    """A clock that is not a machine's, such as a test's, is used as it is."""
    from objstore.cluster.cluster_time import CorrectedClock, MachineClock

    return CorrectedClock(clock) if isinstance(clock, MachineClock) else clock


async def _open_store(process: Process, settings: Settings) -> Backend:
    process.supervise_tasks()
    try:
        backend = await _open_backend(process, settings)
    except PlacementError as error:
        raise StartupError(error.message, next_step=error.next_step) from error
    except (StorageFull, apsw.FullError) as error:
        raise StartupError(
            f"the store cannot be opened: {error}",
            next_step="free some space or inodes on the drives (see `df -h` and `df -i`)",
        ) from error
    await backend.inventory.work()
    register_catalog_metrics(process.metrics, backend.catalog_writers, backend.replica_statistics)
    process.readiness.add_notice(
        "replica-copies", lambda: copies_notice(backend.replica_statistics().copy_problems)
    )
    if process.mode is not Mode.SERVER:
        settings = await with_recorded_settings(backend.control, backend.settings)
        return replace(backend, settings=settings)
    _check_block_size(backend)
    local = backend.directories
    sleep = DriveSleep(
        local.drives, backend.catalog_writers, is_enabled=settings.storage.drive_sleep
    )
    local.is_asleep = sleep.is_asleep
    judge = DriveJudge(local.drives, backend.cluster_drives(), backend.replica_host(), sleep)
    await process.start(judge.run)
    return backend


def _check_block_size(backend: Backend) -> None:
    """Reject a block size that the redundancy scheme cannot store. The scheme is known only once the store is open."""
    scheme, size = backend.rings.scheme, backend.settings.storage.block_bytes
    if size > (most := block_bytes_max(scheme)):
        shards = "one shard" if scheme.k == 1 else f"{scheme.k} data shards"
        raise StartupError(
            f"block_bytes: {size // MIB} MiB is too large, because this store puts each block into {shards} "
            f"of at most {SHARD_PAYLOAD_BYTES_MAX // MIB} MiB",
            next_step=f"set block_bytes to {most // MIB}MiB or less; existing objects keep their block size",
        )


async def _start_jobs(process: Process, runner: JobRunner, scrub: Scrub, backend: Backend) -> None:
    """A node that a command opens on a stopped store only collects its status."""
    if process.mode is Mode.SERVER:
        for job in runner.jobs:
            job.are_drives_asleep = backend.directories.is_asleep
        await process.start(runner.run)
        process.readiness.tasks.restarts_max = inf  # The start can no longer hang on a loop.
    else:
        for job in runner.jobs:
            if isinstance(job, _STATUS_JOBS):
                await job.work()
        await scrub.refresh()


async def _open_backend(process: Process, settings: Settings) -> Backend:
    """Import and open the one backend that this node needs."""
    if settings.workers > 1:
        await process.stack.enter_async_context(background(_record_program))
    if settings.cluster.join:
        from objstore.server.backends.cluster import open_cluster

        return await open_cluster(process, settings)
    from objstore.server.backends.standalone import open_directories

    process.readiness.step = "opening the directories"
    directories, settings = await open_directories(process, settings)
    process.readiness.step = "opening the catalog"
    if directories.is_replicated:
        from objstore.server.backends.multidrive import open_multidrive

        return await open_multidrive(process, settings, directories)
    from objstore.server.backends.single import open_single

    return await open_single(process, settings, directories)


async def _record_program() -> None:
    """Record the running program during a slow start, before an upgrade can replace it. After a quick start, the workers do."""
    await asyncio.sleep(_QUICK_START_S)
    from objstore.server.workers.program import running

    await asyncio.to_thread(running)


def _host_id(backend: Backend) -> bytes:
    cluster_id = "" if backend.peers is None else backend.directories.cluster_id
    return new_host_id(os.urandom(HOST_ID_BYTES), cluster_id)


async def _open_clock_guard(process: Process, backend: Backend) -> ClockGuard:
    peers, directories = backend.peers, backend.directories
    node_id = directories.node_id if backend.settings.storage.dirs else None
    correction_ms: Callable[[], int] = int
    if peers is not None:
        from objstore.cluster.cluster_time import CorrectedClock

        if isinstance(process.clock, CorrectedClock):
            correction_ms = process.clock.error_ms
    others = peers.others if peers else ()
    guard = ClockGuard(process.clock, backend.control, node_id, others, correction_ms)
    await guard.load()
    if peers is not None:
        guard.register(peers.router)
    process.readiness.add_notice("clock", guard.notice)
    return guard


async def _open_pauses(process: Process, backend: Backend) -> Pauses:
    pauses = Pauses(backend.control)
    await pauses.refresh()
    process.readiness.add_notice("paused", pauses.notice)
    process.metrics.add(pauses.gauge())
    return pauses


def _history(process: Process, backend: Backend, workers: WorkerGroup | None) -> History:
    node_id = backend.directories.node_id
    gather = None if workers is None else workers.gather
    return History(process.metrics, process.clock, backend.control, node_id, gather=gather)


def _key_monitor(process: Process, path: RequestPath) -> KeyMonitor:
    monitor = KeyMonitor(path.gateway.keys, process.clock)
    process.readiness.add_notice("master-keys", monitor.notice)
    return monitor


async def _prepare_store(
    process: Process, path: RequestPath, backend: Backend
) -> BucketDirectories | None:
    """Apply a server's settings to the store. Return the job that watches for bucket directories, if that is enabled."""
    if process.mode is not Mode.SERVER:
        return None
    process.readiness.step = "creating buckets"
    if backend.peers is None:
        await record_settings(backend.control, backend.settings)
        # No deletion is in progress yet. In a cluster, `BucketRecovery` waits to be sure.
        await path.gateway.registry.recover(path.parts.clock.now())
    await create_configured_buckets(path)
    if not backend.settings.storage.bucket_directories:
        return None
    job = BucketDirectories(path, backend.settings.storage.dirs)
    with suppress(ObjstoreError):  # The job runner retries and logs the error.
        await job.work()
    return job


async def _open_endpoints(
    process: Process, backend: Backend, path: RequestPath, repairer: Repairer, console: LazyConsole
) -> tuple[AsgiApp, WorkerGroup | None]:
    """Prepare the worker group, if any. Return the application for `/_/`, which answers for all processes."""
    health = partial(
        health_app,
        readiness=process.readiness,
        metrics=process.metrics,
        clock=process.clock,
        cluster=backend.health,
    )
    if backend.settings.workers <= 1:
        return AdminApiRouter(MinioMetrics(backend, path, health()), console), None
    from objstore.server.worker_setup import make_workers
    from objstore.server.workers.endpoints import register_endpoints

    workers = make_workers(process, backend, path, repairer.report_damage)
    pages = MinioMetrics(backend, path, health(gather=workers.gather), workers.gather)
    endpoints = AdminApiRouter(pages, console)
    register_endpoints(workers.router, endpoints)
    workers.router.register(TRUSTED_TIME, lambda _: path.parts.trusted_time())
    await process.stack.enter_async_context(workers)
    return endpoints, workers


async def _node_load(
    process: Process, backend: Backend, path: RequestPath, workers: WorkerGroup | None
) -> NodeLoad:
    scheduler = path.gateway.scheduler
    load = NodeLoad(scheduler.accounts)
    await process.start(partial(scheduler.accounts.share_limits, load.report_demands))
    await process.start(partial(scheduler.follow_limit, load.report_lanes))
    if workers is not None:
        load.serve_workers(workers.router, workers.serving)
    if backend.peers is not None:
        load.serve_peers(backend.peers.router, backend.peers.address, backend.peers.others)
    return load


def _job_activity(runner: JobRunner, backend: Backend) -> JobActivity:
    peers = () if backend.peers is None else backend.peers.others
    activity = JobActivity(runner, peers, lambda: backend.replica_statistics().unaligned)
    if backend.peers is not None:
        activity.register(backend.peers.router)
    return activity


def _process_gauges(workers: WorkerGroup | None) -> Iterator[Gauge]:
    yield Gauge(
        "objstore_requests_recognised",
        "Deprecated and always 0. It counted the requests of a fast path that no longer exists.",
        lambda: 0,
    )
    yield Gauge(
        "objstore_restart_wanted",
        "1 if a worker exited and is not restarted, because an upgrade replaced the program.",
        lambda: float(workers is not None and bool(workers.replaced_by())),
    )
    yield Gauge(
        "objstore_workers_down",
        "Worker processes that have exited and do not serve again yet.",
        lambda: 0 if workers is None else workers.down(),
    )


def _make_console(  # noqa: PLR0913, PLR0917 - the sources of the admin API
    backend: Backend,
    path: RequestPath,
    app: NodeApp,
    activity: JobActivity,
    health: HealthMonitor,
    history: History,
    guard: ClockGuard,
    scrub: Scrub,
    pauses: Pauses,
    load: NodeLoad,
) -> ConsoleApps:
    from objstore.admin.store.jobs import resume_operation
    from objstore.admin.store.scrub import ScrubView
    from objstore.server.admin_operations import store_operations
    from objstore.server.console.mount import mount_console

    operations = list(store_operations(backend, path, activity, health, history, guard, load))
    operations += [*ScrubView(scrub).operations(), resume_operation(pauses)]
    apps = mount_console(path.gateway, app, operations)
    wrap = path.gateway.instruments.wrap
    return apps._replace(console=wrap(apps.console, "console"), api=wrap(apps.api, "admin"))


def _notices(
    backend: Backend, protection: Protection, folders: BucketDirectories | None, pauses: Pauses
) -> Iterator[str]:
    settings = backend.settings
    if not backend.is_removed():
        yield f"Durability    {backend.describe_durability()}"
        if len(backend.rings.current.members) > 1:
            yield f"Lost drives   {protection.text()} (at full redundancy)"
        if text := protection.catalog_text():
            yield f"Catalog       {text}"
    yield from backend.notices
    yield from backend.root_key_manager.notices()
    if notice := pauses.notice():
        yield f"PAUSED        {notice} with this store's --data and --url"
    if not settings.dev:
        for directory, cause in ephemeral_directories(
            responding(settings.storage.all_dirs)
        ).items():
            _log.warning("data_will_not_last", directory=str(directory), cause=cause)
            yield f"TEMPORARY     {directory} {cause}"
    for directory, lack in volume_notices(responding(settings.storage.all_dirs)):
        yield f"Filesystem    {directory} {lack}"
    yield from backend.inventory.notices()
    for folder, cause in folders.rejected.items() if folders else ():
        yield f"NOT SERVED    {folder} {cause}"
