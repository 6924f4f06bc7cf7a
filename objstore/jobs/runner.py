"""The job runner: schedules all background jobs of a process, retries them, and reports their status."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from math import inf
from time import monotonic
from typing import Final

import structlog
from msgspec.structs import replace

from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.model.errors import ObjstoreError
from objstore.observability.metrics import Gauge
from objstore.runtime.tasks import TaskScope, supervise, supervised, until_tick

__all__ = ["JobRunner"]

_BACKOFF_S_MAX: Final = 60.0
_BUSY_S: Final = 1.0  # A run that lasts longer is reported. Periodic checks end sooner.
_ROLE_POLL_S: Final = 0.5
_RESUME_POLL_S: Final = 1.0

_log = structlog.get_logger("objstore.worker")


class JobRunner:
    """The registry of jobs. A failing job never stops the node: it is logged, counted and retried."""

    def __init__(
        self,
        jobs: Sequence[Job],
        is_coordinator: Callable[[], bool] | None = None,
        *,
        are_drives_asleep: Callable[[], bool],
    ) -> None:
        """Register the jobs, and attach `are_drives_asleep` to each. `is_coordinator` is None on a standalone node."""
        if len({job.name for job in jobs}) != len(jobs):
            raise ValueError("two jobs have the same name")
        self.jobs = tuple(jobs)
        for job in jobs:
            job.are_drives_asleep = are_drives_asleep
        self._is_coordinator = is_coordinator
        self._active: set[str] = set()
        self._error_counts: Counter[str] = Counter()
        self._errors: dict[str, str] = {}
        """The last error of each job whose last attempt failed."""
        self._started_s: dict[str, float] = {}

    async def run(self) -> None:
        """Run the jobs until cancelled."""
        is_cluster = self._is_coordinator is not None
        local = [job for job in self.jobs if job.scope is not Scope.COORDINATOR or not is_cluster]
        async with self._supervising(TaskScope(), local):
            if self._is_coordinator is None:
                await asyncio.Event().wait()
            else:
                await supervise(partial(self._run_while, self._is_coordinator))

    async def run_only(self, name: str, subject: str = "") -> None:
        """Run one job until cancelled, for a command on a stopped store."""
        job = next(job for job in self.jobs if job.name == name)
        job.subject, job.first_delay_s = subject, 0.0
        await self._run_job(job)

    async def statuses(self) -> dict[str, JobStatus]:
        """Return the jobs that have a status, are busy or are failing, by their name in the admin API."""
        found = {}
        for job in self.jobs:
            try:
                status = await job.status()
                if status is not None and job.is_suspended and await job.is_suspended():
                    status = replace(status, is_running=False, is_paused=True)
            except ObjstoreError as cause:
                status = JobStatus(error=f"its status is unknown: {cause}")
            is_busy = monotonic() - self._started_s.get(job.name, inf) >= _BUSY_S
            if is_busy and not job.is_continuous and (status is None or status.left is None):
                status = replace(status or JobStatus(), is_running=True)
            if error := self._errors.get(job.name):
                status = replace(status or JobStatus(), error=error)
            if status is not None:
                found[job.title or job.name] = status
        return found

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_job_active",
            "1 if this node runs the background job.",
            lambda: {job.name: float(job.name in self._active) for job in self.jobs},
            label="name",
        )
        yield Gauge(
            "objstore_job_errors",
            "Failed attempts of the background job since the start.",
            lambda: {job.name: self._error_counts[job.name] for job in self.jobs},
            label="name",
        )
        for job in self.jobs:
            yield from job.gauges()

    def _supervising(self, tasks: TaskScope, jobs: Sequence[Job]) -> TaskScope:
        for job in jobs:
            tasks.add(partial(self._run_job, job), name=f"job {job.name}")
        return tasks

    async def _run_while(self, is_coordinator: Callable[[], bool]) -> None:
        """Start the coordinator's jobs when this node is elected, and cancel them when it loses the role."""
        jobs = [job for job in self.jobs if job.scope is Scope.COORDINATOR]
        while True:
            while not is_coordinator():  # noqa: ASYNC110 - the election has no event
                await asyncio.sleep(until_tick(_ROLE_POLL_S))
            _log.info("jobs_begin", jobs=len(jobs))
            async with self._supervising(supervised(), jobs):
                while is_coordinator():  # noqa: ASYNC110
                    await asyncio.sleep(until_tick(_ROLE_POLL_S))
            _log.info("jobs_end", jobs=len(jobs))

    async def _run_job(self, job: Job) -> None:
        self._active.add(job.name)
        try:
            await asyncio.sleep(job.first_delay_s)
            backoff_s = 1.0
            while True:
                try:
                    while job.is_suspended and await job.is_suspended():  # noqa: ASYNC110 - any node can resume it
                        await asyncio.sleep(_RESUME_POLL_S)
                    while job.is_housekeeping and job.are_drives_asleep():  # noqa: ASYNC110 - no event
                        await asyncio.sleep(until_tick(_RESUME_POLL_S))
                    self._started_s.setdefault(job.name, monotonic())
                    if (state := await job.work()) is JobState.IDLE:
                        del self._started_s[job.name]
                    backoff_s = 1.0
                    self._errors.pop(job.name, None)
                    await (job.wait_for_work() if state is JobState.IDLE else asyncio.sleep(0))
                except Exception as error:  # noqa: BLE001 - see the class docstring
                    backoff_s = min(_BACKOFF_S_MAX, 2 * backoff_s)
                    self._started_s.pop(job.name, None)
                    self._record(job, error, backoff_s)
                    await job.pause(backoff_s)
        finally:
            self._active.discard(job.name)
            self._started_s.pop(job.name, None)
            self._errors.pop(job.name, None)

    def _record(self, job: Job, error: Exception, retry_s: float) -> None:
        is_expected = isinstance(error, ObjstoreError)
        cause = self._errors[job.name] = str(error) if is_expected else repr(error)
        self._error_counts[job.name] += 1
        if is_expected:
            _log.warning("worker_failed", worker=job.name, cause=cause, retry_s=retry_s)
        else:
            _log.error(
                "worker_failed", worker=job.name, cause=cause, retry_s=retry_s, exc_info=error
            )
