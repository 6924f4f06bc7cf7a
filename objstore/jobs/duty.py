"""Jobs that one node of several does: repairs, moves, garbage. They begin with its duty, and end at once when it is over.

For a moment two nodes may both believe that they are on duty. Nothing rests on there being one: each record is changed by a
command that refuses what has changed meanwhile, and what both made is the same shard at the same place.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import structlog

from objstore.jobs.maintenance import Job, run_worker

__all__ = ["run_on_duty"]

_LOOK_S: Final = 0.5

_log = structlog.get_logger("objstore.worker")


async def run_on_duty(is_on_duty: Callable[[], bool], jobs: Sequence[Job]) -> None:
    """Run jobs whenever this node is the one to do them, until cancelled."""
    while True:
        while not is_on_duty():  # noqa: ASYNC110 - nobody tells
            await asyncio.sleep(_LOOK_S)
        _log.info("jobs_begin", jobs=len(jobs))
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(run_worker(job)) for job in jobs]
            while is_on_duty():  # noqa: ASYNC110 - the same
                await asyncio.sleep(_LOOK_S)
            for task in tasks:
                task.cancel()
        _log.info("jobs_end", jobs=len(jobs))
