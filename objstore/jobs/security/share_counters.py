"""The job that saves the download counts of share links. Every process that serves S3 runs it."""

from __future__ import annotations

from objstore.jobs.job import Job, JobState, Scope
from objstore.service.access.share_counters import ShareCounters

__all__ = ["ShareCounterJob"]


class ShareCounterJob(Job):
    """Saves the counts once a minute."""

    name = "share-counters"
    scope = Scope.NODE
    interval_s = 60.0

    def __init__(self, counters: ShareCounters) -> None:
        super().__init__()
        self._counters = counters

    async def work(self) -> JobState:
        await self._counters.save()
        return JobState.IDLE
