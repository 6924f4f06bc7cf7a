"""Metrics history for the console's charts: one day of minutes and one month of hours.

The history is saved to the control store once an hour, so a restart loses at most one hour.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from operator import sub
from typing import Final

import msgspec
import structlog

from objstore.cluster.control.keys import METRICS_HISTORY
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_capacities import read_drive_counts, sum_filesystems
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock, Instant
from objstore.model.versioned import RecordCodec
from objstore.observability.metrics import Metrics, Totals

__all__ = ["HOUR_S", "MINUTE_S", "History", "Past", "Point"]

MINUTE_S: Final = 60
HOUR_S: Final = 3600
_MINUTES: Final = 24 * 60
_HOURS: Final = 31 * 24
_log = structlog.get_logger("objstore.history")


class Point(msgspec.Struct, frozen=True, array_like=True):
    """The traffic of one period, and the used and free space at its end."""

    at: Instant
    """The end of the period."""
    done: Totals
    used_bytes: int
    free_bytes: int


class Past(msgspec.Struct, frozen=True, array_like=True):
    """The stored history."""

    minutes: list[Point]
    hours: list[Point]


_CODEC: Final = RecordCodec(Past, version=1)


class History(Job):
    """Records the request counts and drive usage of one node every minute."""

    name = "metrics-history"
    scope = Scope.NODE
    interval_s = first_delay_s = MINUTE_S

    def __init__(
        self,
        metrics: Metrics,
        clock: Clock,
        control: ControlStore,
        node_id: str,
        *,
        gather: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """`gather` collects the counts of the worker processes, if there are any."""
        super().__init__()
        self._metrics = metrics
        self._clock = clock
        self._control = control
        self._key = METRICS_HISTORY + node_id
        self._gather = gather
        self._before = metrics.totals()
        self._began = clock.now()
        self._is_loaded = False
        self._drive_counts: dict[str, int] = {}
        self._of_hour: list[Point] = []
        self.minutes: deque[Point] = deque(maxlen=_MINUTES)
        self.hours: deque[Point] = deque(maxlen=_HOURS)

    @property
    def since(self) -> Instant:
        """The start of the recorded history."""
        first = [points[0].at for points in (self.hours, self.minutes) if points]
        return min([self._began, *first])

    async def work(self) -> JobState:
        if self._gather is not None:
            await self._gather()
        await self.note()
        return JobState.IDLE

    async def load(self) -> None:
        """Load the saved history once. If the control store is unavailable, the next call tries again."""
        if self._is_loaded:
            return
        try:
            item = await self._control.get(self._key)
            past = Past([], []) if item is None else _CODEC.decode(item.value)
        except ObjstoreError as error:
            _log.warning("history_not_read", cause=str(error))
            return
        if not self._is_loaded:
            self._is_loaded = True
            self.minutes.extendleft(reversed(past.minutes[: _MINUTES - len(self.minutes)]))
            self.hours.extendleft(reversed(past.hours[: _HOURS - len(self.hours)]))

    async def note(self) -> None:
        """Record the traffic since the last run, and save the history at the end of each hour."""
        # Use the previous counts while the control store is unavailable.
        with suppress(ObjstoreError):
            self._drive_counts = await read_drive_counts(self._control)
        point = self._point()
        self.minutes.append(point)
        self._of_hour.append(point)
        if len(self._of_hour) * MINUTE_S < HOUR_S:
            return
        self.hours.append(_joined(self._of_hour))
        self._of_hour = []
        if self.are_drives_asleep():
            return
        await self.load()
        past = Past(list(self.minutes), list(self.hours))
        try:
            await self._control.put(self._key, _CODEC.encode(past))
        except ObjstoreError as error:
            _log.warning("history_not_kept", cause=str(error))

    def _point(self) -> Point:
        totals, before = self._metrics.totals(), self._before
        self._before = totals
        sizes, free = (
            sum_filesystems(self._metrics.value(f"objstore_drive_{name}_bytes"), self._drive_counts)
            for name in ("size", "free")
        )
        done = Totals(*map(sub, totals, before))
        return Point(self._clock.now(), done, sizes - free, free)


def _joined(points: Sequence[Point]) -> Point:
    """Merge consecutive points into one."""
    columns = zip(*(point.done for point in points), strict=True)
    return msgspec.structs.replace(points[-1], done=Totals(*map(sum, columns)))
