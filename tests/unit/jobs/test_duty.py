"""Jobs that one node of several does."""

from __future__ import annotations

import asyncio

from objstore.jobs import duty
from objstore.jobs.duty import run_on_duty
from objstore.jobs.maintenance import WorkerState


class Job:
    """Notes that it runs, and that it was ended."""

    name = "job"

    def __init__(self):
        self.runs = asyncio.Queue()
        self.ends = asyncio.Queue()

    async def work(self):
        self.runs.put_nowait(None)
        return WorkerState.IDLE

    async def wait_for_work(self):
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.ends.put_nowait(None)
            raise


def test_jobs_follow_the_duty_from_node_to_node(monkeypatch) -> None:
    """Without a node on duty nothing would be repaired any more; with two, for long, all would be done twice."""
    monkeypatch.setattr(duty, "_LOOK_S", 0.0)

    async def scenario():
        job, has_duty = Job(), False
        async with asyncio.timeout(60), asyncio.TaskGroup() as group:
            running = group.create_task(run_on_duty(lambda: has_duty, [job]))
            for _ in range(2):
                for _ in range(10):
                    await asyncio.sleep(0)
                assert job.runs.empty()
                has_duty = True
                await job.runs.get()
                has_duty = False
                await job.ends.get()
            running.cancel()

    asyncio.run(scenario())
