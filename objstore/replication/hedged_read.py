"""Hedged reads: query a second source if the first is slow.

A node that pauses briefly is not dead, but it delays its readers. So after the 95th percentile of the last minute's read latency,
the same bytes are requested from another source, and the first response wins. At most 5% of reads are hedged: if all reads are
slow, the cause is the network or this machine, and more requests would make it worse.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from objstore.model.errors import ObjstoreError

__all__ = ["ReadTimes", "hedged_read"]

T = TypeVar("T")
WINDOW_S: Final = 60.0
DELAY_S_MIN: Final = 0.02
"""Hedging sooner than this costs more than it gains."""
_INITIAL_DELAY_S: Final = 0.2
"""The delay until there are enough samples."""
_SAMPLES_MAX: Final = 1_000
_SAMPLES_MIN: Final = 20
_READS_PER_HEDGE: Final = 20
_UPDATE_EVERY_S: Final = 1.0


class ReadTimes:
    """The hedging policy, from the recent latencies of remote reads. Times are in seconds on the caller's clock."""

    def __init__(self) -> None:
        self._taken: deque[tuple[float, float]] = deque(maxlen=_SAMPLES_MAX)
        """When each read ended, and how long it took."""
        self._retry_timeout_s = _INITIAL_DELAY_S
        self._update_at_s = 0.0
        self._credit = 1.0

    def note(self, took_s: float, now_s: float) -> None:
        self._taken.append((now_s, took_s))

    def retry_timeout_s(self, now_s: float) -> float:
        """Count a read, and return the delay after which it may be hedged."""
        self._credit = min(self._credit + 1 / _READS_PER_HEDGE, 2.0)
        if now_s >= self._update_at_s:
            self._update_at_s = now_s + _UPDATE_EVERY_S
            while self._taken and self._taken[0][0] < now_s - WINDOW_S:
                self._taken.popleft()
            if len(self._taken) >= _SAMPLES_MIN:
                took = sorted(took_s for _, took_s in self._taken)
                self._retry_timeout_s = max(DELAY_S_MIN, took[len(took) * 95 // 100])
            else:
                self._retry_timeout_s = _INITIAL_DELAY_S
        return self._retry_timeout_s

    def may_ask_again(self) -> bool:
        """Return whether the budget allows another hedged read, and charge it."""
        if self._credit < 1.0:
            return False
        self._credit -= 1.0
        return True


async def hedged_read(
    first: Callable[[], Awaitable[T]],
    second: Callable[[], Awaitable[T]],
    *,
    retry_timeout_s: float,
    may_ask_again: Callable[[], bool],
) -> T:
    """Return the first successful result, or raise the first error if there is none.

    `second` is called after `retry_timeout_s`, unless `first` has failed by then; the caller handles that case.
    """
    results: asyncio.Queue[T | ObjstoreError] = asyncio.Queue()

    async def run(call: Callable[[], Awaitable[T]]) -> None:
        try:
            results.put_nowait(await call())
        except ObjstoreError as error:
            results.put_nowait(error)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(run(first))]
        try:
            async with asyncio.timeout(retry_timeout_s):
                result = await results.get()
        except TimeoutError:
            if may_ask_again():
                tasks.append(group.create_task(run(second)))
            result = await results.get()
            if isinstance(result, ObjstoreError) and len(tasks) > 1:
                other = await results.get()
                result = result if isinstance(other, ObjstoreError) else other
        for task in tasks:
            task.cancel()
    if isinstance(result, ObjstoreError):
        raise result
    return result
