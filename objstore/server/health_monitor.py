"""Connects the health report to its sources on a node, and keeps the metric `objstore_health` current."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final

import msgspec

from objstore.health.backups import RECORD_BACKUP, RECORD_RESULT, BackupMonitor
from objstore.health.diagnosis import NODE_CHECK_S, Problem, no_response
from objstore.integrity.scrub.service import Scrub
from objstore.jobs.activity import JobActivity
from objstore.jobs.heal_progress import HEALING, HealingStatus
from objstore.jobs.healing.engine import HealingJob
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.observability.metrics import Gauge
from objstore.observability.readiness import Readiness
from objstore.server.backends.interface import Backend
from objstore.setup.ledger import last_run_problems

if TYPE_CHECKING:
    from objstore.health.report import HealthReport

__all__ = ["HealthMonitor", "backup_monitor"]

_PRUNE_S: Final = 2.0
_STATES: Final = ("healthy", "healing", "unknown", "degraded", "failing")


def backup_monitor(backend: Backend, clock: Clock) -> BackupMonitor:
    directories = backend.directories if backend.peers is None else None
    expected_s = backend.settings.storage.backup_interval_s
    monitor = BackupMonitor(backend.control, directories, clock, expected_s)
    if backend.peers is not None:
        backend.peers.router.register(RECORD_BACKUP, monitor.record)
        backend.peers.router.register(RECORD_RESULT, monitor.record_result)
    return monitor


class HealthMonitor(Job):
    """Builds the health report on request, and once a minute for the metric."""

    name = "health"
    scope = Scope.NODE
    first_delay_s = 30.0
    interval_s = 60.0
    is_continuous = True

    def __init__(
        self,
        backend: Backend,
        readiness: Readiness,
        scrub: Scrub,
        jobs: Sequence[Job],
        activity: Callable[[], JobActivity],
    ) -> None:
        """`activity` is called late, because it reports on all jobs, including this one."""
        super().__init__()
        self._backend = backend
        self._readiness = readiness
        self._scrub = scrub
        self._healers = [job for job in jobs if isinstance(job, HealingJob)]
        self.backups = next(job for job in jobs if isinstance(job, BackupMonitor))
        self._activity = activity
        self._health, self._health_at_s = "unknown", 0.0
        if backend.peers is not None:
            from objstore.health.report import HEALTH  # noqa: PLC0415 - a standalone server loads it after the start

            backend.peers.router.register(HEALTH, lambda _: self.report())
            backend.peers.router.register(HEALING, lambda _: self._healing())

    async def report(self, *, is_brief: bool = False) -> HealthReport:
        """A brief report has the same verdict and problems, and omits the costly details."""
        from objstore.health.summary import summarize  # noqa: PLC0415 - a standalone server loads it after the start

        checks = self._backend.health_checks(self._readiness)
        if is_brief:
            tolerance = partial(self._backend.tolerance_handler().report, only_drives=True)
            checks = type(checks)(
                problems=checks.problems, nodes=checks.nodes, fault_tolerance=tolerance
            )
        problems = {**checks.problems, "the background jobs": self._jobs, "the setup": self._setup}
        for name in self._readiness.private_notices:
            problems[f"the notices on {name}"] = partial(self._notices, name)
        checks = replace(
            checks, problems=problems, healing=self._healing, backup=self.backups.check
        )
        begun_s, report = monotonic(), await checks.report()
        if begun_s >= self._health_at_s:  # A slow report must not replace a newer one.
            self._health, self._health_at_s = report.health, begun_s
        return msgspec.structs.replace(report, summary=summarize(report))

    async def work(self) -> JobState:
        await self.report(is_brief=True)
        return JobState.IDLE

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_health",
            "1 for the state of the latest health report on the whole store.",
            lambda: {state: float(state == self._health) for state in _STATES},
            label="state",
        )

    async def _notices(self, name: str) -> list[Problem]:
        texts = await asyncio.to_thread(self._readiness.private_notices[name])
        return [Problem(name=name, text=text) for text in texts]

    async def _jobs(self) -> list[Problem]:
        """The errors of jobs can name object keys, so the problem has only the names of the jobs."""
        jobs, silent = await self._activity().collect(NODE_CHECK_S)
        problems = [no_response("its background jobs", address) for address in silent]
        if failing := ", ".join(sorted(name for name, job in jobs.items() if job.error)):
            text = f"background jobs are failing: {failing}. `objstore-node job list` shows why"
            problems.append(Problem(name="jobs", text=text))
        return problems

    async def _setup(self) -> list[Problem]:
        texts = await last_run_problems(self._backend.control)
        return [Problem(name="setup", text=text) for text in texts]

    async def _healing(self) -> HealingStatus:
        # Listing drops the objects that were just deleted, which must not be reported as lost.
        with suppress(ObjstoreError, TimeoutError):
            async with asyncio.timeout(_PRUNE_S):
                await self._scrub.unrecoverable()
        progress = {
            job.title: (await job.status() or JobStatus()).progress for job in self._healers
        }
        return HealingStatus(
            rebuild=progress["rebuild"],
            rebalance=progress["move"],
            unrecoverable=await self._scrub.count_unrecoverable(),
        )
