"""The job runner: scheduling, retries, scopes and status."""

from __future__ import annotations

import asyncio

import pytest
from structlog.testing import capture_logs

from objstore.jobs import runner
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.jobs.runner import JobRunner
from objstore.model.errors import DriveUnavailable
from objstore.runtime.hooks import UnsetHookError
from objstore.runtime.tasks import background


class Scripted(Job):
    """Returns or raises its steps in order, then blocks."""

    name = "scripted"
    scope = Scope.NODE

    def __init__(self, steps):
        super().__init__()
        self._steps = list(steps)
        self.pauses = []
        self.finished = asyncio.Event()

    async def work(self):
        if not self._steps:
            self.finished.set()
            await asyncio.Event().wait()
        step = self._steps.pop(0)
        if isinstance(step, Exception):
            raise step
        return step

    async def pause(self, seconds):
        self.pauses.append(seconds)


def gauge(jobs, name):
    return {gauge.name: gauge for gauge in jobs.gauges()}[name].read()


def run_script(steps):
    """Return the job's pauses, its status and its error count after the last step."""

    async def scenario():
        job = Scripted(steps)
        jobs = JobRunner([job], are_drives_asleep=lambda: False)
        async with background(jobs.run):
            await job.finished.wait()
            return job.pauses, await jobs.statuses(), gauge(jobs, "objstore_job_errors")[job.name]

    return asyncio.run(scenario())


def test_only_an_idle_job_waits():
    assert run_script([JobState.BUSY, JobState.BUSY, JobState.IDLE]) == ([Job.interval_s], {}, 0)


def test_backoff_doubles_up_to_a_minute_and_resets_after_a_success():
    offline = DriveUnavailable("gone")
    pauses, statuses, errors = run_script([*[offline] * 7, JobState.BUSY, offline, JobState.BUSY])
    assert pauses == [2, 4, 8, 16, 32, 60, 60, 2]
    assert (statuses, errors) == ({}, 8)


def test_an_unexpected_exception_is_reported_and_does_not_stop_the_node():
    with capture_logs() as logs:
        _, statuses, errors = run_script([KeyError("bug")])
    assert statuses == {"scripted": JobStatus(error="KeyError('bug')")}
    assert errors == 1
    assert [(log["event"], log["log_level"], type(log["exc_info"])) for log in logs] == [
        ("worker_failed", "error", KeyError)
    ]


def test_a_job_learns_from_its_runner_whether_the_drives_sleep():
    job = Scripted([])
    with pytest.raises(UnsetHookError):
        job.are_drives_asleep()
    JobRunner([job], are_drives_asleep=lambda: True)
    assert job.are_drives_asleep()


def test_two_jobs_cannot_share_a_name():
    with pytest.raises(ValueError, match="same name"):
        JobRunner([Scripted([]), Scripted([])], are_drives_asleep=lambda: False)


def test_coordinator_jobs_start_and_stop_with_the_role(monkeypatch):
    monkeypatch.setattr(runner, "_ROLE_POLL_S", 0.0)

    async def scenario():
        everywhere, coordinated, is_coordinator = Scripted([]), Scripted([]), False
        coordinated.name, coordinated.scope = "coordinated", Scope.COORDINATOR
        jobs = JobRunner(
            [everywhere, coordinated], lambda: is_coordinator, are_drives_asleep=lambda: False
        )
        async with asyncio.timeout(60), background(jobs.run):
            await everywhere.finished.wait()
            for _ in range(2):
                assert gauge(jobs, "objstore_job_active") == {"scripted": 1, "coordinated": 0}
                is_coordinator = True
                await coordinated.finished.wait()
                coordinated.finished.clear()
                assert gauge(jobs, "objstore_job_active") == {"scripted": 1, "coordinated": 1}
                is_coordinator = False
                while gauge(jobs, "objstore_job_active")["coordinated"]:  # noqa: ASYNC110 - a gauge has no event
                    await asyncio.sleep(0)

    asyncio.run(scenario())
