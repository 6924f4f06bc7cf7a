"""Hedged reads: query a second source if the first is slow.

A node that pauses briefly is not dead, but it delays its readers. So after the 95th percentile of the last minute's read latency,
the same bytes are requested from another source, and the first response wins. At most 5% of reads are hedged: if all reads are
slow, the cause is the network or this machine, and more requests would make it worse.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple, TypeVar

from objstore.model.errors import ObjstoreError
from objstore.runtime.tasks import cancel_and_wait

__all__ = ["ReadTimes", "Sources", "hedged_read", "read_enough"]

T = TypeVar("T")
WINDOW_S: Final = 60.0
DELAY_S_MIN: Final = 0.02
"""The shortest hedging delay. An earlier second request costs more than it gains."""
_INITIAL_DELAY_S: Final = 0.2
"""The hedging delay while there are too few samples."""
_SAMPLES_MAX: Final = 1_000
_SAMPLES_MIN: Final = 20
_READS_PER_HEDGE: Final = 20
_UPDATE_EVERY_S: Final = 1.0


class ReadTimes:
    """The hedging policy, from the recent latencies of remote reads. Times are in seconds on the caller's clock."""

    def __init__(self) -> None:
        self._taken: deque[tuple[float, float]] = deque(maxlen=_SAMPLES_MAX)
        """The end time and the duration of each recent read."""
        self._retry_timeout_s = _INITIAL_DELAY_S
        self._update_at_s = 0.0
        self._credit = 1.0

    def note(self, took_s: float, now_s: float) -> None:
        self._taken.append((now_s, took_s))

    def retry_timeout_s(self, now_s: float) -> float:
        """Add one read to the hedging budget, and return the delay after which that read may be hedged."""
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
        """Take one hedged read from the budget, or return False if the budget is used up."""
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
    """Return the first successful result. If all calls fail, raise the first error.

    `second` starts after `retry_timeout_s` if the budget allows it. If `first` fails before then, the caller must retry.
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


class Sources(NamedTuple):
    """The shard numbers for an erasure-coded read. It starts with `first`, and needs all of `wanted` or any `k` shards."""

    first: Sequence[int]
    by_preference: Sequence[int]
    wanted: Sequence[int]
    k: int


async def read_enough(
    read: Callable[[int], Awaitable[T | ObjstoreError]],
    found: dict[int, T],
    sources: Sources,
    *,
    times: ReadTimes | None,
    slow_s: float,
) -> list[ObjstoreError]:
    """Read shards into `found` in parallel. Return an empty list once there are enough, and otherwise the errors.

    If a read fails, or exceeds `slow_s` or the hedging delay of `times`, another shard is requested. A slow read is not
    cancelled, and its result still counts.
    """
    clock, batch = asyncio.get_running_loop().time, sources.first
    rest = [shard for shard in sources.by_preference if shard not in batch and shard not in found]
    begun_s, hedging = clock(), times
    slow_at_s = begun_s + (times.retry_timeout_s(begun_s) if times else slow_s)
    running: dict[asyncio.Future[T | ObjstoreError], int] = {}
    slow: set[int] = set()
    errors: list[ObjstoreError] = []
    try:
        while len(found) < sources.k and not all(shard in found for shard in sources.wanted):
            if errors or slow:
                count = max(0, sources.k - len(found) - len(set(running.values()) - slow))
                batch, rest = rest[:count], rest[count:]
            running |= {asyncio.ensure_future(read(shard)): shard for shard in batch}  # noqa: TID251 - awaited here
            if not running:
                return errors
            batch, timeout_s = (), max(0.0, slow_at_s - clock()) if rest else None
            done, _ = await asyncio.wait(running, timeout=timeout_s, return_when="FIRST_COMPLETED")
            for task in done:
                shard, result = running.pop(task), task.result()
                if isinstance(result, ObjstoreError):
                    errors.append(result)
                else:
                    found[shard] = result
            if not done:
                if hedging is None or hedging.may_ask_again():
                    slow.update(running.values())
                hedging, slow_at_s = None, clock() + slow_s
    finally:
        await cancel_and_wait(running)
    if times:
        times.note(clock() - begun_s, clock())
    return []
