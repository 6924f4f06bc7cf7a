"""Background tasks that can outlive their request: a write to a slow drive, the next block, or read-ahead for a download.

A request must not wait for a hung drive, and cancelling it must not cancel a write. So the data store owns such tasks, and the
request holds a `Pending` to wait on. An error stays in the `Pending` and never affects other tasks.

These are bare asyncio tasks, because each block needs several, and anything heavier would slow down small uploads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Generic, Self, TypeVar

from objstore.model.errors import InvariantError, check
from objstore.runtime.tasks import cancel_and_wait

__all__ = ["Background", "Pending"]

T = TypeVar("T")


class Pending(Generic[T]):
    """The handle of one background task."""

    __slots__ = ("_task",)

    def __init__(self, task: asyncio.Task[T]) -> None:
        self._task = task

    async def result(self) -> T:
        """Return the task's result or raise its error. Cancelling this wait does not cancel the task."""
        await self.settled()
        check(not self._task.cancelled(), "the work was cancelled by its owner")
        return self._task.result()

    async def settled(self) -> None:
        """Wait until the task has ended, without raising its error."""
        if self._task.done():
            return
        waiter = asyncio.get_running_loop().create_future()

        def wake(_: asyncio.Task[T]) -> None:
            if not waiter.done():
                waiter.set_result(None)

        self._task.add_done_callback(wake)
        await waiter

    @property
    def has_succeeded(self) -> bool:
        task = self._task
        return task.done() and not task.cancelled() and task.exception() is None

    def result_now(self) -> T:
        """Return the result of a task that has succeeded."""
        return self._task.result()

    def when_done(self, callback: Callable[[], None]) -> None:
        self._task.add_done_callback(lambda _: callback())

    def cancel(self) -> None:
        self._task.cancel()


class Background:
    """An async context manager that owns the background tasks."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()
        self._is_open = False

    async def __aenter__(self) -> Self:
        self._is_open = True
        return self

    async def __aexit__(self, *_: object) -> None:
        """Cancel the remaining tasks, such as writes to hung drives, and any cleanup that they start."""
        check(self._is_open, "the background was never opened")
        try:
            await cancel_and_wait(self._tasks)
        finally:
            self._is_open = False

    def start(self, work: Callable[[], Coroutine[Any, Any, T]]) -> Pending[T]:
        if not self._is_open:
            raise InvariantError("the data store is not open")
        task = asyncio.get_running_loop().create_task(work())
        self._tasks.add(task)
        task.add_done_callback(self._end)
        return Pending(task)

    def _end(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()  # Mark the error as retrieved, or asyncio would log it. `Pending.result` raises it.
