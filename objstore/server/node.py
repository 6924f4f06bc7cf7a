"""The composition root: opens the stores of a node, and builds everything else on them.

`open_node` lists the steps in their order. Every deployment mode, the commands on a stopped store and the test kit use it.
`objstore.server.serve` adds the ports, the signals and the worker processes.

Each step that opens something pushes its cleanup onto one stack, `Process.stack`. A node therefore closes in the reverse order:

1. The jobs stop, and then the loops that share the client load.
2. The worker processes exit.
3. The gateway and the data store close.
4. The catalog closes.
5. The backend closes the control store, and records a clean shutdown in the directories. A cluster node closes its directories
   first, because it opened them after its control store. It then stops its etcd member, and disconnects from its peers last.

A start that fails or is cancelled unwinds the same stack from the point that it has reached.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import apsw
from msgspec import Struct

from objstore.api.app import NodeApp
from objstore.cluster.control.store import ControlStore
from objstore.cluster.ring_builder import PlacementError
from objstore.config.root_keys import RootKeys
from objstore.config.settings import Settings
from objstore.drive_management.monitoring.sleep import DriveSleep
from objstore.drive_management.monitoring.slow_drive_detection import DriveJudge
from objstore.jobs.healing.repair import Repairer
from objstore.jobs.job import Job
from objstore.jobs.monitoring.clock_guard import TRUSTED_TIME, ClockGuard
from objstore.metadata.metrics import register_catalog_metrics
from objstore.metadata.replicas.hosting.statistics import ReplicaStatistics
from objstore.metadata.replicas.transfer.copy_status import copies_notice
from objstore.model.errors import ObjstoreError, StorageFull
from objstore.model.host_id import HOST_ID_BYTES, new_host_id
from objstore.model.instant import Clock, Instant
from objstore.model.limits import MIB
from objstore.model.startup import StartupError
from objstore.observability.metrics import Metrics
from objstore.observability.readiness import Readiness, health_app
from objstore.replication.erasure_coding import block_bytes_max
from objstore.runtime.tasks import background
from objstore.s3.routing.operations import require_sound_table
from objstore.server.backends.interface import Backend, in_service
from objstore.server.background import Background, build_background, open_clock_guard, start_jobs
from objstore.server.client_load import NodeLoad
from objstore.server.console.lazy import AdminApiRouter, ConsoleApps, LazyConsole
from objstore.server.gateway.instruments import check_instruments
from objstore.server.http.listener import AsgiApp
from objstore.server.initial_buckets import BucketDirectories, create_configured_buckets
from objstore.server.minio_metrics import MinioMetrics
from objstore.server.recorded_settings import record_settings, with_recorded_settings
from objstore.server.request_path import Mode, Process, RequestPath, new_ids, open_request_path
from objstore.server.store_notices import store_notices
from objstore.server.workers.propagation import propagate_from_main, skip_at_startup
from objstore.service.targets.registry import TargetRegistry
from objstore.storage.format import SHARD_PAYLOAD_BYTES_MAX

if TYPE_CHECKING:
    from objstore.server.workers.group import WorkerGroup
    from objstore.setup.file import Setup
    from objstore.setup.runner import SetupRunner

__all__ = ["Node", "open_node"]

_QUICK_START_S: Final = 1.0
"""A start that ends sooner does not pay for reading the program's files. See `_record_program`."""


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
    # 1. Check what needs no store, so that these errors change nothing.
    require_sound_table()
    check_instruments(settings.log)
    setup = setup or _configured_setup(settings, mode)
    if settings.cluster.join:
        clock = _with_cluster_time(clock)
    started_at = clock.now()

    async with AsyncExitStack() as stack:
        process = Process(stack, clock, Metrics(), readiness or Readiness(), mode)
        process.supervise_tasks()

        # 2. Open the drives, the control store and the catalog. A cluster node joins its cluster here.
        backend = await _open_stores(process, settings)

        # 3. Build the data store and the gateway, and create the buckets that the settings name.
        path, repairer, clock_guard = await _open_request_path(process, backend)
        bucket_directories = await _apply_settings(process, backend, path)

        # 4. Serve the other processes: the workers of this node, which start later, and the other nodes.
        console = LazyConsole()
        endpoints, workers = await _open_endpoints(process, backend, path, repairer, console)
        await propagate_from_main(process, path, workers, backend.leases)
        backend.serve_peers(path)

        # 5. Build the jobs, and begin to share the rate limits with the other processes.
        jobs = await build_background(
            process,
            backend,
            path,
            repairer=repairer,
            clock_guard=clock_guard,
            bucket_directories=bucket_directories,
            workers=workers,
            started_at=started_at,
        )
        load = await _share_client_load(process, backend, path, workers)

        # 6. Apply the setup file. It may refer to the targets of the environment, so they come first.
        if add_targets is not None:
            await add_targets(path.gateway.services.targets)
        setup_notices = await _apply_setup(process, backend, path, setup, started_at)

        # 7. Start the jobs, and report that the node is ready.
        await start_jobs(process, jobs)
        app = path.gateway.application(backend.settings, endpoints)
        console.make = partial(_make_console, backend, path, app, jobs, load)
        process.readiness.become_ready(is_serving=mode is Mode.SERVER)

        protection = await backend.protection()
        notices = (
            *store_notices(backend, protection, bucket_directories, jobs.pauses),
            *setup_notices,
        )
        yield _node(process, backend, path, jobs, _Served(app, console, workers, notices))


class _Served(NamedTuple):
    """The parts of a node that the server attaches to its ports and prints."""

    app: NodeApp
    console: LazyConsole
    workers: WorkerGroup | None
    notices: tuple[str, ...]


def _node(
    process: Process, backend: Backend, path: RequestPath, jobs: Background, served: _Served
) -> Node:
    offline_drives = [drive for drive in backend.inventory.counted(is_local=True) if drive.cause]
    return Node(
        app=served.app,
        readiness=process.readiness,
        root_keys=backend.root_keys,
        notices=served.notices,
        metrics=process.metrics,
        console=served.console,
        workers=served.workers,
        offline_count=len(offline_drives),
        jobs=jobs.runner.jobs,
        replica_statistics=backend.replica_statistics,
        targets=path.gateway.services.targets,
        run_job=jobs.runner.run_only,
        clock=process.clock,
        control=backend.control,
        setup_runner=partial(_setup_runner, backend, path),
    )


def _configured_setup(settings: Settings, mode: Mode) -> Setup | None:
    """Load the setup file that the settings name. Only a server applies one at its start."""
    if settings.s3.setup_file is None or mode is not Mode.SERVER:
        return None
    from objstore.setup.file import load_setup

    return load_setup(settings.s3.setup_file)


def _with_cluster_time(clock: Clock) -> Clock:
    """Wrap the machine's clock, so that it can follow the time of the other nodes. A test's clock is returned as it is."""
    from objstore.cluster.cluster_time import CorrectedClock, MachineClock

    return CorrectedClock(clock) if isinstance(clock, MachineClock) else clock


async def _open_stores(process: Process, settings: Settings) -> Backend:
    """Open the backend, and publish the state of its catalog. A server also begins to measure its drives."""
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
        # A command on a stopped store must write as the server does.
        settings = await with_recorded_settings(backend.control, backend.settings)
        return replace(backend, settings=settings)
    _check_block_size(backend)
    directories = backend.directories
    sleep = DriveSleep(
        directories.drives, backend.catalog_writers, is_enabled=settings.storage.drive_sleep
    )
    directories.detect_sleep = sleep.is_asleep
    judge = DriveJudge(directories.drives, backend.cluster_drives(), backend.replica_host(), sleep)
    await process.start(judge.run)
    return backend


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
    from objstore.server.workers.upgrade_detection import running

    await asyncio.to_thread(running)


def _check_block_size(backend: Backend) -> None:
    """Reject a block size that the redundancy scheme cannot store. The scheme is known only once the store is open."""
    scheme = backend.rings.scheme
    block_bytes = backend.settings.storage.block_bytes
    largest_bytes = block_bytes_max(scheme)
    if block_bytes > largest_bytes:
        shards = "one shard" if scheme.k == 1 else f"{scheme.k} data shards"
        raise StartupError(
            f"block_bytes: {block_bytes // MIB} MiB is too large, because this store puts each block into {shards} "
            f"of at most {SHARD_PAYLOAD_BYTES_MAX // MIB} MiB",
            next_step=f"set block_bytes to {largest_bytes // MIB}MiB or less; existing objects keep their block size",
        )


async def _open_request_path(
    process: Process, backend: Backend
) -> tuple[RequestPath, Repairer, ClockGuard]:
    """Open the request path, with the two jobs that it needs: one receives its damage reports, and one keeps the trusted time."""
    ids = await new_ids(in_service(backend.directories), process.clock)
    repairer = Repairer(backend.job_catalog, ids, process.clock)
    clock_guard = await open_clock_guard(process, backend)
    path = await open_request_path(
        process,
        backend,
        ids=ids,
        on_damage=repairer.report_damage,
        cluster_id=backend.directories.cluster_id,
        host_id=_host_id(backend),
        trusted_time=clock_guard.read,
        propagate=partial(skip_at_startup, process.readiness),
    )
    repairer.serve(path.data)
    return path, repairer, clock_guard


def _host_id(backend: Backend) -> bytes:
    cluster_id = "" if backend.peers is None else backend.directories.cluster_id
    return new_host_id(os.urandom(HOST_ID_BYTES), cluster_id)


async def _apply_settings(
    process: Process, backend: Backend, path: RequestPath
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


async def _share_client_load(
    process: Process, backend: Backend, path: RequestPath, workers: WorkerGroup | None
) -> NodeLoad:
    """Start the loops that divide the rate limits and the concurrency limit among the processes of all nodes."""
    scheduler = path.gateway.scheduler
    load = NodeLoad(scheduler.meters)
    await process.start(partial(scheduler.meters.share_limits, load.report_demands))
    await process.start(partial(scheduler.follow_limit, load.report_lanes))
    if workers is not None:
        load.serve_workers(workers.router, workers.serving)
    if backend.peers is not None:
        load.serve_peers(backend.peers.router, backend.peers.address, backend.peers.others)
    return load


async def _apply_setup(
    process: Process, backend: Backend, path: RequestPath, setup: Setup | None, started_at: Instant
) -> list[str]:
    """Apply the setup file, if there is one. Return the lines for the banner."""
    if setup is None:
        return []
    from objstore.server.setup import apply_at_start

    return [await apply_at_start(process, backend, path, setup, started_at)]


def _setup_runner(backend: Backend, path: RequestPath) -> SetupRunner:
    from objstore.server.setup import setup_runner

    return setup_runner(backend, path)


def _make_console(
    backend: Backend, path: RequestPath, app: NodeApp, jobs: Background, load: NodeLoad
) -> ConsoleApps:
    """Import and build the console and the admin API. This runs on a thread, after the start or at their first request."""
    from objstore.server.admin_operations import store_operations
    from objstore.server.console.mount import mount_console

    operations = list(store_operations(backend, path, jobs, load))
    apps = mount_console(path.gateway, app, operations)
    instrument = path.gateway.instruments.wrap
    return ConsoleApps(
        console=instrument(apps.console, "console"), api=instrument(apps.api, "admin")
    )
