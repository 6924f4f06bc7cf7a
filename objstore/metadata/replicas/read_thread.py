"""A dedicated thread for catalog lookups, so that a hung drive blocks only its own readers and never the event loop.

A read of a catalog file can hang in the kernel even if all its data is cached, because a reader writes its read mark to the
memory-mapped WAL index, and a hung filesystem blocks writes to mapped pages.

One thread serves all files, because most lookups take less time than waking a thread. The lookups of one event loop iteration
are handed over together, and the loop then blocks for up to `BLOCK_S`. If it kept running, the two threads would exchange the GIL
at every SQLite call, which costs more than the lookups themselves. Results that take longer are delivered asynchronously.

When a lookup hangs, a new thread takes over the remaining work. The hung file is reported to `on_hang` and must not be read again
until `on_end` reports that the call has returned.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from queue import Empty, SimpleQueue
from time import monotonic
from typing import Any, Final, Generic, TypeVar

import apsw

from objstore import timeouts
from objstore.metadata.replicas.scheduling_lag import SchedulingLag
from objstore.model.errors import Corrupt, DriveUnavailable

__all__ = ["FileFault", "ReadThread"]

S = TypeVar("S")
T = TypeVar("T")

WATCH_EVERY_S: Final = 0.2
BLOCK_S: Final = 0.002
"""The longest time for which the event loop blocks to wait for lookup results. Later results arrive asynchronously."""
TURN_S: Final = 0.05
"""The time slice of one catalog lookup on the shared read thread.

A lookup that has run for longer moves to the back of the queue when its coroutine next yields. Its hang timeout then restarts.
"""

_FAULTS: Final = (Corrupt, apsw.Error)

_Item = tuple[asyncio.Future[Any], Callable[[], Awaitable[Any]]]
_Result = tuple[asyncio.Future[Any], Any, BaseException | None]


class FileFault(Exception):
    """A catalog lookup failed because the catalog file is damaged or its drive is faulty."""

    def __init__(self, file: object, cause: Exception) -> None:
        super().__init__(str(cause))
        self.file = file
        self.cause = cause


class _ThreadState(Generic[S]):
    """The state of one catalog read thread. When a lookup hangs, a new thread with a new state takes over."""

    def __init__(self) -> None:
        self.is_replaced = False
        self.since: float | None = None
        self.item: _Item | None = None
        self.file: S | None = None


class ReadThread(Generic[S]):
    """Runs catalog lookups on a dedicated thread. Use from one event loop. `S` is the type that identifies a file."""

    def __init__(self, on_hang: Callable[[S], None], on_end: Callable[[S], None]) -> None:
        self._on_hang = on_hang
        self._on_end = on_end
        self._queue: SimpleQueue[_Item | None] = SimpleQueue()
        self._collected: list[_Item] = []
        """The lookups requested in this event loop iteration, which are passed to the read thread together."""
        self._results: deque[_Result] = deque()
        self._wakeups: SimpleQueue[None] = SimpleQueue()
        self._is_blocking = False
        self._state: _ThreadState[S] = _ThreadState()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._is_watched = False
        self._due = 0.0
        """The time of the next check for a hung lookup."""
        self._scheduling_lag = SchedulingLag()

    def run(self, call: Callable[[], Awaitable[T]]) -> asyncio.Future[T]:
        """Run `call` on the read thread. `call` may only read catalog files, and must never wait for the event loop.

        The future fails with `DriveUnavailable` if the call hangs, and with `FileFault` if a file is damaged or unreadable.
        """
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self._loop = loop
            self._collected = []
            self._start_thread()
        future: asyncio.Future[T] = loop.create_future()
        if not self._collected:
            loop.call_soon(self._dispatch, loop)
        self._collected.append((future, call))
        return future

    def record_file(self, file: S) -> None:
        """Record which catalog file the running lookup reads next, so that a hang or an error is attributed to that file."""
        state = getattr(_thread_local, "state", None)
        if state is not None:
            state.file = file

    def close(self) -> None:
        """Stop the read thread after it has finished the queued lookups."""
        self._enqueue()
        self._queue.put(None)

    # --- event loop

    def _enqueue(self) -> None:
        for item in self._collected:
            self._queue.put(item)
        self._collected.clear()

    def _dispatch(self, loop: asyncio.AbstractEventLoop) -> None:
        """Queue the collected lookups for the read thread. If that thread was idle, block up to `BLOCK_S` for their results."""
        self._is_blocking = self._state.since is None and self._queue.empty()
        self._enqueue()
        if self._is_blocking:
            with suppress(Empty):
                self._wakeups.get(timeout=BLOCK_S)
            self._is_blocking = False
            self._deliver()
        if not self._is_watched:
            self._is_watched = True
            self._watch_later(loop)

    def _start_thread(self) -> None:
        self._state = _ThreadState()
        threading.Thread(
            target=self._work, args=(self._state,), name="catalog reads", daemon=True
        ).start()

    def _watch_later(self, loop: asyncio.AbstractEventLoop) -> None:
        self._due = monotonic() + WATCH_EVERY_S
        loop.call_later(WATCH_EVERY_S, self._watch)

    def _watch(self) -> None:
        """Replace the read thread if its current lookup hangs. This check repeats on a timer while lookups are pending."""
        state, now = self._state, monotonic()
        self._scheduling_lag.note(now - self._due, now)
        self._deliver()  # results of lookups that finished before one hung
        if state.since is None and self._queue.empty():
            self._is_watched = False
            return
        if self._loop is not None:
            self._watch_later(self._loop)
        limit_s = timeouts.current.stall_s + self._scheduling_lag.allowance_s(now)
        if state.since is None or now - state.since <= limit_s:
            return
        state.is_replaced = True
        item, file = state.item, state.file
        self._start_thread()
        if file is not None:
            self._on_hang(file)
        if item is not None and not item[0].done():
            item[0].set_exception(DriveUnavailable("a catalog lookup is not responding"))

    def _deliver(self) -> None:
        while self._results:
            future, result, error = self._results.popleft()
            if future.done():
                continue
            if error is None:
                future.set_result(result)
            else:
                future.set_exception(error)

    # --- the thread

    def _work(self, state: _ThreadState[S]) -> None:
        _thread_local.state = state
        deliver_by = 0.0
        while not state.is_replaced and (item := self._queue.get()) is not None:
            started = monotonic()
            state.file, state.item, state.since = None, item, started
            result = _run_lookup(state, item)
            state.since = None
            if isinstance(result, _Unfinished):
                self._wake_loop()
                if not item[0].done():
                    self._queue.put((item[0], result.resume))
                continue
            if not self._results:
                deliver_by = started + BLOCK_S
            self._results.append(result)
            if self._queue.empty() or monotonic() >= deliver_by:
                self._wake_loop()
        if state.is_replaced and state.file is not None:
            self._call_loop(self._on_end, state.file)
        self._call_loop(self._deliver)

    def _wake_loop(self) -> None:
        if self._is_blocking:
            self._is_blocking = False
            self._wakeups.put(None)
        else:
            self._call_loop(self._deliver)

    def _call_loop(self, callback: Callable[..., None], *arguments: object) -> None:
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop was closed meanwhile
                self._loop.call_soon_threadsafe(callback, *arguments)


_thread_local = threading.local()


class _Unfinished:
    """A catalog lookup that was suspended because it used up its time slice (`TURN_S`). Awaiting it resumes the lookup."""

    def __init__(self, steps: Generator[Any, None, Any], file: object) -> None:
        self._steps = steps
        self._file = file

    def resume(self) -> _Unfinished:
        _thread_local.state.file = self._file
        return self

    def __await__(self) -> Generator[Any, None, Any]:
        return self._steps


def _run_lookup(state: _ThreadState[Any], item: _Item) -> _Result | _Unfinished:
    """Run a lookup's coroutine without an event loop, until it ends or uses up its time slice.

    The coroutine may yield with `sleep(0)`, but must not await a future.
    """
    future, call = item
    try:
        steps = call().__await__()
        while True:
            next(steps)
            if monotonic() - (state.since or 0.0) > TURN_S:
                return _Unfinished(steps, state.file)
    except StopIteration as done:
        return future, done.value, None
    except _FAULTS as error:
        return future, None, error if state.file is None else FileFault(state.file, error)
    except BaseException as error:  # noqa: BLE001 - every error is passed to the caller
        return future, None, error
