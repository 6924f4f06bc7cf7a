"""The background work of a node: its jobs, their runner, and the parts of them that the admin API uses.

`objstore.server.jobs` builds the jobs that work on objects and buckets. This module adds the jobs that watch the node itself.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from objstore.integrity.scrub.service import Scrub
from objstore.jobs.activity import JobActivity
from objstore.jobs.healing.repair import Repairer
from objstore.jobs.monitoring.clock_guard import ClockGuard
from objstore.jobs.monitoring.gauges import DriveGauges
from objstore.jobs.monitoring.metrics_history import History
from objstore.jobs.pauses import Pauses
from objstore.jobs.runner import JobRunner
from objstore.jobs.security.key_monitor import KeyMonitor
from objstore.model.instant import Clock, Instant
from objstore.observability.metrics import Gauge
from objstore.server.backends.interface import Backend
from objstore.server.free_space_reporting import watch_space
from objstore.server.health_monitor import HealthMonitor, backup_monitor
from objstore.server.initial_buckets import BucketDirectories
from objstore.server.jobs import node_jobs, open_scrub
from objstore.server.request_path import Mode, Process, RequestPath

if TYPE_CHECKING:
    from objstore.server.workers.group import WorkerGroup

__all__ = ["Background", "build_background", "open_clock_guard", "start_jobs"]

_STATUS_JOBS: Final = (DriveGauges, KeyMonitor)
"""Jobs that write nothing, and only collect what `status` shows."""


class Background(NamedTuple):
    """The jobs of a node. They do not run until `start_jobs` is called."""

    runner: JobRunner
    activity: JobActivity
    """Collects the status of the jobs of all nodes."""
    health: HealthMonitor
    history: History
    clock_guard: ClockGuard
    scrub: Scrub
    pauses: Pauses


async def open_clock_guard(process: Process, backend: Backend) -> ClockGuard:
    """Load the node's trusted time. The request path needs it, so this job is opened before the others."""
    peers = backend.peers
    node_id = backend.directories.node_id if backend.settings.storage.dirs else None
    if peers is None:
        guard = ClockGuard(process.clock, backend.control, node_id, peers=())
    else:
        correction_ms = _clock_correction(process.clock)
        guard = ClockGuard(process.clock, backend.control, node_id, peers.others, correction_ms)
    await guard.load()
    if peers is not None:
        guard.register(peers.router)
    process.readiness.add_notice("clock", guard.notice)
    return guard


def _clock_correction(clock: Clock) -> Callable[[], int]:
    """Return a function that reports how far a cluster node's system clock is from the cluster's time."""
    from objstore.cluster.cluster_time import CorrectedClock  # noqa: PLC0415 - only clusters need it

    if isinstance(clock, CorrectedClock):
        return clock.error_ms
    return lambda: 0


async def build_background(  # noqa: PLR0913 - the parts that earlier steps of the start have opened
    process: Process,
    backend: Backend,
    path: RequestPath,
    *,
    repairer: Repairer,
    clock_guard: ClockGuard,
    bucket_directories: BucketDirectories | None,
    workers: WorkerGroup | None,
    started_at: Instant,
) -> Background:
    """Build all jobs of the node, and register their metrics, notices and RPC methods."""
    history = _metrics_history(process, backend, workers)
    pauses = await _open_pauses(process, backend)
    scrub = open_scrub(backend, path, repairer, process.readiness, workers)

    # The admin API lists the jobs in this order.
    jobs = node_jobs(
        backend, path, scrub, pauses, started_at=started_at, trusted_now=clock_guard.earliest
    )
    jobs.append(watch_space(backend, process.readiness))
    jobs.append(_key_monitor(process, path))
    jobs.extend(scrub.jobs)
    jobs.append(clock_guard)
    jobs.append(history)
    if bucket_directories is not None:
        jobs.append(bucket_directories)
    jobs.append(backup_monitor(backend, process.clock))

    # The health monitor is a job, and it also reports on all jobs. It therefore gets `activity` only when it runs.
    health = HealthMonitor(backend, process.readiness, scrub, jobs, activity=lambda: activity)
    is_coordinator = None if backend.peers is None else backend.is_coordinator
    runner = JobRunner(
        [*jobs, health], is_coordinator, are_drives_asleep=backend.directories.is_asleep
    )
    process.metrics.add(*_process_gauges(workers), *runner.gauges())
    activity = _job_activity(runner, backend)
    return Background(runner, activity, health, history, clock_guard, scrub, pauses)


async def start_jobs(process: Process, background: Background) -> None:
    """Run the jobs until the node closes. A command on a stopped store only runs the jobs that collect its status, once."""
    runner = background.runner
    if process.mode is not Mode.SERVER:
        for job in runner.jobs:
            if isinstance(job, _STATUS_JOBS):
                await job.work()
        await background.scrub.refresh()
        return
    await process.start(runner.run)
    # Until here, a failed loop ends the process, because the start might wait for that loop forever.
    process.readiness.tasks.restarts_max = inf


def _metrics_history(process: Process, backend: Backend, workers: WorkerGroup | None) -> History:
    node_id = backend.directories.node_id
    gather = None if workers is None else workers.gather
    return History(process.metrics, process.clock, backend.control, node_id, gather=gather)


async def _open_pauses(process: Process, backend: Backend) -> Pauses:
    pauses = Pauses(backend.control)
    await pauses.refresh()
    process.readiness.add_notice("paused", pauses.notice)
    process.metrics.add(pauses.gauge())
    return pauses


def _key_monitor(process: Process, path: RequestPath) -> KeyMonitor:
    monitor = KeyMonitor(path.gateway.keys, process.clock)
    process.readiness.add_notice("master-keys", monitor.notice)
    return monitor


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
