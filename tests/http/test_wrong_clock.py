"""A standalone server whose clock is days ahead at its start frees no data early and fences no uploads."""

from __future__ import annotations

import anyio

from objstore.jobs.cleanup.gc import GarbageCollector, TrashPurger
from objstore.jobs.cleanup.sweep import Sweeper
from objstore.jobs.monitoring.clock_guard import ClockGuard
from objstore.model.instant import MS_PER_DAY
from tests.http.conftest import open_web
from tests.kit.fakes.machine_clock import MachineClock


def job_of(web, kind):
    return next(job for job in web.node.jobs if isinstance(job, kind))


def test_the_sweep_and_the_trash_use_trusted_time_after_a_restart(tmp_path):
    clock = MachineClock()

    def trash():
        return [path for path in tmp_path.glob("trash/**/*") if path.is_file()]

    async def story():
        async with open_web(tmp_path, clock=clock) as web:
            await web.ask("PUT", "/box/k", body=bytes(200_000))
            await web.ask("DELETE", "/box/k")
            await job_of(web, GarbageCollector).work()
            await job_of(web, ClockGuard).work()
        clock.jump(3 * MS_PER_DAY)
        async with open_web(tmp_path, clock=clock) as web:
            await job_of(web, TrashPurger).work()
            assert trash()
            assert (await job_of(web, Sweeper).sweep()).before <= clock.real + 1_000
            clock.run(2 * MS_PER_DAY)
            await job_of(web, TrashPurger).work()
            assert not trash()

    anyio.run(story)
