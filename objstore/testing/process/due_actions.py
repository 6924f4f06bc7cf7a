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
"""How long to wait for every partition to have a leader. After that, the test gets an error instead of hanging."""
_LEADERS_POLL_S: Final = 0.02
"""The pause between two checks for leaders. It is short, because the test waits meanwhile."""


async def advance_in_steps(
    node: Node, clock: ControlledClock, total_ms: int, *, day_s: float
) -> None:
    """Advance the clock to `total_ms`, and stop at each time at which a lifecycle action is due.

    An action can start the period of another one: a version is noncurrent from the time of its delete marker. The number of
    stops depends on the actions, not on the length of the advance. `total_ms` is the clock's final offset, which it reaches
    even after a failure. `day_s` is the length of a day in lifecycle rules. Raises `ValueError` if an action failed.
    """
    lifecycle_jobs = [job for job in node.jobs if isinstance(job, LifecycleJob)]
    # Each stop is late by 0.1% of a day, so that the retention periods of a batch of objects end at the same stop.
    # 0.1% of a day in milliseconds is the same number as a whole day in seconds.
    overshoot_ms = max(1, round(day_s))
    try:
        await run_due_actions(node)
        while clock.advanced_ms < total_ms:
            now = clock.now()
            remaining_ms = total_ms - clock.advanced_ms
            end = Instant(now + remaining_ms)
            due_times = [await job.next_due(end) for job in lifecycle_jobs]
            until_next_action_ms = max(min(due_times) - now, 0)
            clock.advanced_ms += min(until_next_action_ms + overshoot_ms, remaining_ms)
            await run_due_actions(node)
    finally:
        clock.advanced_ms = total_ms


async def run_due_actions(node: Node) -> None:
    """Run the node's lifecycle jobs until no action is due, and then abort idle uploads.

    Raises `ValueError` if an action failed, which a job shows by postponing it.
    """
    lifecycle_jobs = [job for job in node.jobs if isinstance(job, LifecycleJob)]
    postponed_before = sum(job.postponed for job in lifecycle_jobs)
    is_done = False
    while not is_done:
        await _wait_for_leaders(node)
        # Each job can make work for the other.
        states = [await job.work() for job in lifecycle_jobs]
        is_done = JobState.BUSY not in states and _has_leaders(node)
    for job in node.jobs:
        if isinstance(job, IdleUploadJob):
            await job.work()
    postponed_after = sum(job.postponed for job in lifecycle_jobs)
    if postponed_after > postponed_before:
        raise ValueError("a lifecycle action failed: see lifecycle_postponed in the server's log")


def _has_leaders(node: Node) -> bool:
    """Return whether every partition of the catalog has a leader.

    The lifecycle jobs skip a partition without one, and some have none just after a start.
    """
    statistics = node.replica_statistics()
    return statistics.states["leader"] == statistics.partitions


async def _wait_for_leaders(node: Node) -> None:
    """Wait until every partition of the catalog has a leader. Raises `ValueError` after a timeout."""
    deadline_s = monotonic() + _LEADERS_TIMEOUT_S
    while not _has_leaders(node):
        if monotonic() > deadline_s:
            raise ValueError(
                "lifecycle rules cannot run, because part of the catalog is unavailable"
            )
        await asyncio.sleep(_LEADERS_POLL_S)
