"""Running the lifecycle jobs of a node until nothing is due, without waiting for their next poll."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import Final

from objstore.jobs.idle_uploads import IdleUploadJob
from objstore.jobs.job import JobState
from objstore.jobs.lifecycle import LifecycleJob
from objstore.server.node import Node

__all__ = ["run_due_actions"]

_LEADERS_TIMEOUT_S: Final = 60.0
_POLL_S: Final = 0.02


async def run_due_actions(node: Node) -> None:
    """Raises `ValueError` if an action failed."""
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
