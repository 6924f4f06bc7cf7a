"""Task supervision: background loops, concurrent calls and cleanup that survives cancellation.

No task that is started here outlives the call that started it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine, Iterable
from contextlib import asynccontextmanager
from typing import Any, Final, TypeAlias, TypeVar

__all__ = ["Loop", "background", "cancel_and_wait", "gather", "shielded", "until_tick"]

T = TypeVar("T")

Loop: TypeAlias = Callable[[], Coroutine[Any, Any, None]]
"""A function that runs until it is cancelled."""

_CANCEL_AGAIN_S: Final = 0.5
_TIMER_ERROR_S: Final = 0.002
"""A timer can fire this much too early, because uvloop counts whole milliseconds."""


def until_tick(period_s: float) -> float:
    """Return the seconds until the event loop's clock reaches the next multiple of `period_s`.

    Periodic loops wait for this time instead of a whole period, so that they all run in the same wakeup of the process. In an
    idle process, a wakeup costs several times as much CPU time as the check for which it happens.
    """
    now_s = asyncio.get_running_loop().time()
    return period_s - (now_s + _TIMER_ERROR_S) % period_s + _TIMER_ERROR_S if period_s else 0.0


@asynccontextmanager
async def background(*loops: Loop) -> AsyncIterator[None]:
    """Run loops for the length of the block, then cancel them and wait for them.

    If a loop fails, the block is cancelled and an `ExceptionGroup` is raised. An exception of the block itself is not wrapped,
    so callers can catch it by type.
    """
    error = None
    async with asyncio.TaskGroup() as group:
        tasks = {group.create_task(loop()) for loop in loops}
        try:
            yield
        except Exception as raised:  # noqa: BLE001 - raised again outside the group
            error = raised
        finally:
            # A task can mistake a cancellation for a timeout that expires at the same moment.
            while tasks:
                for task in tasks:
                    task.cancel()
                _, tasks = await asyncio.wait(tasks, timeout=_CANCEL_AGAIN_S)
    if error is not None:
        raise error


async def gather(calls: Iterable[Awaitable[T]], *, cancel_on_error: bool = True) -> list[T]:
    """Run calls concurrently and return their results in order, or raise the first error without an `ExceptionGroup`.

    An error cancels the other calls, unless `cancel_on_error` is false. Unlike `asyncio.gather`, this always waits until every
    call has ended. It avoids `asyncio.TaskGroup`, where before Python 3.13 a failed child can hide the caller's cancellation
    or leave the caller marked as cancelled.
    """
    tasks = [asyncio.ensure_future(call) for call in calls]  # noqa: TID251 - awaited below
    if not tasks:
        return []
    until = asyncio.FIRST_EXCEPTION if cancel_on_error else asyncio.ALL_COMPLETED
    try:
        done, _ = await asyncio.wait(tasks, return_when=until)
    finally:
        await cancel_and_wait(tasks)
    return [task.result() for task in tasks if task in done]


async def shielded(work: Coroutine[Any, Any, object], *, timeout_s: float | None = None) -> None:
    """Run `work` to its end even if the caller is cancelled, once or repeatedly, and raise that cancellation afterwards.

    After `timeout_s`, the work is cancelled without an error. Unlike `asyncio.shield`, this keeps the caller waiting.
    """
    loop = asyncio.get_running_loop()
    task = loop.create_task(work)
    timer = None if timeout_s is None else loop.call_later(timeout_s, task.cancel)
    try:
        await _wait_for_all([task], cancel=False)
    finally:
        if timer is not None:
            timer.cancel()
    if not task.cancelled():
        task.result()


async def cancel_and_wait(tasks: Collection[asyncio.Future[Any]]) -> None:
    """Cancel tasks, including those that join the collection meanwhile, and wait for them. Their errors are not raised.

    A cancellation of the caller is passed on to the tasks, and raised after they have ended.
    """
    await _wait_for_all(tasks, cancel=True)


async def _wait_for_all(tasks: Collection[asyncio.Future[Any]], *, cancel: bool) -> None:
    cancellation = None
    while pending := [task for task in tasks if not task.done()]:
        if cancel:
            for task in pending:
                task.cancel()
        try:
            await asyncio.wait(pending)
        except asyncio.CancelledError as raised:
            cancellation = raised
    for task in tasks:
        if not task.cancelled():
            task.exception()  # Otherwise asyncio logs it as never retrieved.
    if cancellation is not None:
        raise cancellation
