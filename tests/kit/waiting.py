"""Polling for conditions that have no event to wait on.

    wait_until(lambda: path.exists(), "the file")
    status = wait_until(read_status, server.log_tail, accept=lambda status: status.is_balanced)
    await until(lambda: queue.qsize() == 3)

Both functions return the first accepted value. After the timeout they raise `TimeoutError` with the last value and the
`context`: a description, or a function such as `server.log_tail` that is called only then. The timeout catches hangs. It is not a
limit on speed, because a loaded machine can make anything slow.
"""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, TypeVar

__all__ = ["TIMEOUT_S", "until", "wait_until"]

TIMEOUT_S: Final = 300.0
Value = TypeVar("Value")
Context = str | Callable[[], object]


def wait_until(
    probe: Callable[[], Value],
    context: Context = "",
    timeout_s: float = TIMEOUT_S,
    *,
    accept: Callable[[Value], object] = bool,
    every_s: float = 0.1,
) -> Value:
    """Call `probe` until its value is accepted. The pause between calls doubles until it is `every_s`."""
    deadline, pauses = time.monotonic() + timeout_s, _pauses(every_s)
    while not accept(value := probe()):
        if time.monotonic() > deadline:
            raise _timed_out(timeout_s, value, context)
        time.sleep(next(pauses))
    return value


async def until(
    probe: Callable[[], Any],
    context: Context = "",
    timeout_s: float = TIMEOUT_S,
    *,
    accept: Callable[[Any], object] = bool,
    every_s: float = 0.01,
) -> Any:
    """The asynchronous `wait_until`. `probe` may return an awaitable, which the timeout cancels."""
    value = None
    try:
        async with asyncio.timeout(timeout_s) as timeout:
            for pause_s in _pauses(every_s):
                result = probe()
                value = await result if inspect.isawaitable(result) else result
                if accept(value):
                    break
                await asyncio.sleep(pause_s)
    except TimeoutError:
        if not timeout.expired():
            raise
        raise _timed_out(timeout_s, value, context) from None
    return value


def _pauses(longest_s: float) -> Iterator[float]:
    pause_s = max(0.001, longest_s / 16)
    while True:
        yield min(pause_s, longest_s)
        pause_s = min(pause_s * 2, longest_s)


def _timed_out(timeout_s: float, value: object, context: Context) -> TimeoutError:
    details = context() if callable(context) else context
    return TimeoutError(f"timed out after {timeout_s:g} s; last value: {value!r}\n{details}")
