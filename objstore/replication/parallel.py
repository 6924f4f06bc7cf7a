"""Concurrent calls with a limit on their number and total weight, used to repair or move several blocks or extents at once."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, TypeVar

from objstore.runtime.tasks import cancel_and_wait

__all__ = ["in_parallel"]

T = TypeVar("T")
Item = TypeVar("Item")


async def in_parallel(
    items: Iterable[Item],
    call: Callable[[Item], Awaitable[T]],
    count_max: int,
    *,
    weigh: Callable[[Item], int] = lambda _: 0,
    weight_max: int = 0,
) -> list[T]:
    """Like `tasks.gather`, but start the calls in order and within both limits. An item heavier than `weight_max` runs alone."""
    results: list[Any] = []
    running: dict[asyncio.Future[T], tuple[int, int]] = {}

    async def finish_some() -> int:
        """Wait until at least one call has finished, store the results, and return the total weight of the finished calls."""
        done, _ = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            results[running[task][0]] = task.result()
        return sum(running.pop(task)[1] for task in done)

    total = 0
    try:
        for number, item in enumerate(items):
            weight = weigh(item)
            while running and (len(running) >= count_max or total + weight > weight_max):
                total -= await finish_some()
            results.append(None)
            running[asyncio.ensure_future(call(item))] = number, weight  # noqa: TID251 - awaited here
            total += weight
        while running:
            await finish_some()
    finally:
        await cancel_and_wait(running)
    return results
