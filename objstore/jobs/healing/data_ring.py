"""The data ring job: publishes a new data ring when the recorded drives, capacities or nodes no longer match the current one."""

from __future__ import annotations

from objstore.cluster.control.store import ControlStore
from objstore.jobs.job import Job, JobState, Scope
from objstore.replication.data_rings import update_ring

__all__ = ["DataRingJob"]


class DataRingJob(Job):
    """Applies changes that happen without a restart or a command. A rejected ring appears as this job's error."""

    name = "data-ring"
    scope = Scope.COORDINATOR
    interval_s = 30.0
    first_delay_s = 30.0

    def __init__(self, control: ControlStore) -> None:
        super().__init__()
        self._control = control

    async def work(self) -> JobState:
        await update_ring(self._control)
        return JobState.IDLE
