"""Advancing the time of a test server, and running its lifecycle jobs without waiting for their next poll."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import Final

from objstore.jobs.job import JobState
from objstore.jobs.lifecycle.due_actions import LifecycleJob
from objstore.jobs.lifecycle.idle_uploads import IdleUploadJob
from objstore.model.instant import Instant
from objstore.server.node import Node
from objstore.testing.process.controlled_clock import ControlledClock

__all__ = ["advance_in_steps", "run_due_actions"]

_LEADERS_TIMEOUT_S: Final = 60.0
_POLL_S: Final = 0.02


async def advance_in_steps(
    node: Node, clock: ControlledClock, total_ms: int, *, day_s: float
) -> None:
    """Advance the clock to `total_ms`, and stop at each time at which a lifecycle action is due.

    An action can start the period of another one: a version is noncurrent from the time of its delete marker. The number of
    stops depends on the actions, not on the length of the advance. Raises `ValueError` if an action failed.
    """
    queues = [job for job in node.jobs if isinstance(job, LifecycleJob)]
    # Each stop is late by 0.1% of a day, so that the retention periods of a batch of objects end at the same stop.
    late_ms = max(1, round(day_s))
    try:
        await run_due_actions(node)
        while clock.advanced_ms < total_ms:
            now, left_ms = clock.now(), total_ms - clock.advanced_ms
            due = min([await job.next_due(Instant(now + left_ms)) for job in queues])
            clock.advanced_ms += min(max(due - now, 0) + late_ms, left_ms)
            await run_due_actions(node)
    finally:
        clock.advanced_ms = total_ms


async def run_due_actions(node: Node) -> None:
    """Return when no lifecycle action is due. Raises `ValueError` if an action failed."""
    queues = [job for job in node.jobs if isinstance(job, LifecycleJob)]
    postponed = sum(job.postponed for job in queues)
    is_done = False
    while not is_done:
        await _wait_for_leaders(node)
        # Each job can make work for the other.
        states = [await job.work() for job in queues]
        is_done = JobState.BUSY not in states and _has_leaders(node)
    for job in node.jobs:
        if isinstance(job, IdleUploadJob):
            await job.work()
    if sum(job.postponed for job in queues) > postponed:
        raise ValueError("a lifecycle action failed: see lifecycle_postponed in the server's log")


def _has_leaders(node: Node) -> bool:
    """The jobs do not see a partition that has no leader, as some have just after a start."""
    statistics = node.replica_statistics()
    return statistics.states["leader"] == statistics.partitions


async def _wait_for_leaders(node: Node) -> None:
    deadline_s = monotonic() + _LEADERS_TIMEOUT_S
    while not _has_leaders(node):
        if monotonic() > deadline_s:
            raise ValueError(
                "lifecycle rules cannot run, because part of the catalog is unavailable"
            )
        await asyncio.sleep(_POLL_S)
