"""A bounded thread pool for coroutines, with the cheapest possible handoff.

`loop.run_in_executor` chains two futures through locks and conditions, which costs more CPU time than a direct read of 300 KiB.
Here a call is one queue entry, and its result one callback on the event loop.
"""

from __future__ import annotations

import asyncio
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, Generic, TypeVar

__all__ = ["ThreadCall", "Threads"]

T = TypeVar("T")


class ThreadCall(Generic[T]):
    """One blocking call queued for the thread pool. It is skipped if its future is cancelled or failed before it starts."""

    __slots__ = ("_on_end", "_work", "future")

    def __init__(
        self, work: Callable[[], T], on_end: Callable[[ThreadCall[T]], None] | None = None
    ) -> None:
        """`on_end` is called on the event loop after `work` has run or been skipped, even if the caller no longer waits."""
        self.future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._work = work
        self._on_end = on_end

    def run(self) -> None:
        if self.future.done():
            self.skip()
            return
        try:
            result = self._work()
        except BaseException as error:  # noqa: BLE001 - raised by the future
            self._report(self.future.set_exception, error)
            del self  # the traceback refers to this frame, and a cycle would keep buffers and files
        else:
            self._report(self.future.set_result, result)

    def skip(self) -> None:
        self._report(self.future.cancel, None)

    def _report(self, settle: Callable[[Any], object], outcome: object) -> None:
        del self._work  # releases its buffers before the caller continues
        try:  # noqa: SIM105 - `suppress` costs three calls
            self.future.get_loop().call_soon_threadsafe(self._end, settle, outcome)
        except RuntimeError:  # the loop is closed
            pass

    def _end(self, settle: Callable[[Any], object], outcome: object) -> None:
        if self._on_end is not None:
            self._on_end(self)
        if not self.future.done():
            settle(outcome)


class Threads:
    """A pool of up to `count_max` daemon threads, started on demand. A hung thread does not keep the process from exiting."""

    def __init__(self, count_max: int, name: str) -> None:
        self._count_max = count_max
        self._name = name
        self._count = 0
        self._queue: SimpleQueue[ThreadCall[Any] | None] = SimpleQueue()
        self._idle: deque[None] = deque(maxlen=count_max)
        """Holds one entry per idle thread. It serves as a semaphore, because deque operations are atomic without a lock."""
        weakref.finalize(self, self._queue.put, None)

    def submit(self, call: ThreadCall[Any]) -> None:
        """Queue a call. Raises `RuntimeError` if the pool has no thread and cannot start one."""
        if self._idle:
            self._idle.pop()
        elif self._count < self._count_max:
            self._start_thread()
        self._queue.put(call)

    def close(self, *, cancels: bool) -> None:
        """Shut down the pool without waiting. Queued calls still run, unless `cancels` is true."""
        with suppress(Empty):
            while cancels and (call := self._queue.get_nowait()) is not None:
                call.skip()
        self._queue.put(None)

    def _start_thread(self) -> None:
        name = f"{self._name}_{self._count}"
        try:
            Thread(target=_serve, args=(self._queue, self._idle), name=name, daemon=True).start()
        except RuntimeError:  # a container's process limit: the call waits for an existing thread
            if not self._count:
                raise
        else:
            self._count += 1


def _serve(queue: SimpleQueue[ThreadCall[Any] | None], idle: deque[None]) -> None:
    while (call := queue.get()) is not None:
        call.run()
        del call
        idle.append(None)
    queue.put(None)  # for the next thread
