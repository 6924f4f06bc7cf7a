"""The base class of background jobs, and the status that a job reports."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from enum import Enum, auto
from typing import Final

import msgspec

from objstore.jobs.heal_progress import HealProgress
from objstore.model.instant import Instant
from objstore.model.names import BucketId
from objstore.observability.metrics import Gauge
from objstore.runtime.hooks import unset_hook
from objstore.runtime.tasks import until_tick

__all__ = ["COUNTED_MAX", "NO_BUCKET", "Job", "JobState", "JobStatus", "Pause", "Scope"]

NO_BUCKET: Final = BucketId(bytes(16))
"""The bucket ID of catalog commands that address a whole partition."""
COUNTED_MAX: Final = 1000
"""A status counts a queue up to this length."""

Pause = Callable[[float], Awaitable[None]]


class Scope(Enum):
    """The nodes that run a job. A standalone node runs all jobs."""

    NODE = auto()
    """Every node, on its own drives and counters."""
    PARTITION_LEADER = auto()
    """Every node. The catalog gives each node the queues of the partitions that it leads."""
    COORDINATOR = auto()
    """Only the coordinator. Two nodes can overlap briefly after an election, so the job must tolerate a second run."""


class JobState(Enum):
    """The result of one unit of work."""

    BUSY = auto()
    """More work is waiting. The runner calls `work` again at once."""
    IDLE = auto()


class JobStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of a job. Nodes exchange it by field name."""

    is_running: bool = False
    left: int | None = None
    """Remaining items, or None if the job cannot count them."""
    done: int | None = None
    ended: Instant = Instant(0)
    """The end of the last complete run; 0 before the first."""
    error: str = ""
    """Set by the runner while the job is failing."""
    progress: HealProgress | None = None
    """Set while a rebuild or a rebalance is running."""
    total: int | None = None
    is_paused: bool = False
    parts: dict[str, JobStatus] = {}
    """The unfinished work by subject, such as a bucket."""
    is_blocked: bool = False
    """All of the remaining work was tried, and waits for a drive."""

    @classmethod
    def of_queue(cls, length: int, *, is_blocked: bool = False) -> JobStatus:
        return cls(is_running=length > 0, left=length, is_blocked=is_blocked and length > 0)


class Job(ABC):
    """Work that `JobRunner` repeats for as long as the node runs."""

    name: str
    """Identifies the job in logs and metrics."""
    title = ""
    """Its name in the admin API, if that differs."""
    scope: Scope
    interval_s = 5.0
    """The default wait between two runs."""
    first_delay_s = 0.0
    is_suspended: Callable[[], Awaitable[bool]] | None = None
    """If set, the runner does not call `work` while it returns True."""
    is_housekeeping = False
    """If set, the runner does not call `work` while the drives sleep."""
    are_drives_asleep: Callable[[], bool] = unset_hook("Job.are_drives_asleep")
    """Returns whether the job must leave the drives alone. `JobRunner` attaches it when it receives the job."""
    is_continuous = False  # True if a run may never end, so that its duration means nothing.
    subject = ""
    """Set for a command on a stopped store: a job with several tasks works only on this one."""

    def __init__(self, pause: Pause | None = None) -> None:
        """Simulations pass a `pause` that advances their own clock."""
        self._pause = pause

    @abstractmethod
    async def work(self) -> JobState:
        """Do one unit of work. It can be cancelled at any point. If it raises, the runner retries with backoff."""

    async def wait_for_work(self) -> None:
        await self.pause(self.interval_s)

    async def status(self) -> JobStatus | None:
        """Return what this node knows about the job's progress. Every node is asked, whatever the scope.

        The admin API lists a job without a status only while it is failing or busy.
        """
        return None

    def gauges(self) -> Iterable[Gauge]:
        return ()

    async def pause(self, seconds: float) -> None:
        """A pause of whole seconds ends on the nearest half second, when the process wakes anyway."""
        if self._pause is None and seconds and not seconds % 1:
            seconds += (until_tick(0.5) + 0.25) % 0.5 - 0.25
        await (self._pause or asyncio.sleep)(seconds)

    async def throttle(self, busy_s: float, duty_percent: int = 50) -> None:
        """Pause after a step that took `busy_s`, so that the job works only `duty_percent` of the time."""
        await self.pause(busy_s * (100 - duty_percent) / duty_percent)
