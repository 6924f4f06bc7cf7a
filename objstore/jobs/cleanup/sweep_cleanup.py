"""The job that deletes the scratch files of abandoned sweeps."""

from __future__ import annotations

from objstore.jobs.cleanup.sweep import Sweeper
from objstore.jobs.job import Job, JobState, Scope

__all__ = ["SweepCleanup"]


class SweepCleanup(Job):
    """Deletes the scratch files of a sweep that this node began and another coordinator has finished or replaced."""

    name = "sweep-cleanup"
    is_housekeeping = True
    scope = Scope.NODE
    interval_s = first_delay_s = 600.0

    def __init__(self, sweeper: Sweeper) -> None:
        super().__init__()
        self._sweeper = sweeper

    async def work(self) -> JobState:
        await self._sweeper.remove_unused_scratch()
        return JobState.IDLE
