"""A dedicated thread for catalog lookups, so that a hung drive blocks only its own readers and never the event loop.

A read of a catalog file can hang in the kernel even if all its data is cached, because a reader writes its read mark to the
memory-mapped WAL index, and a hung filesystem blocks writes to mapped pages.

One thread serves all files, because most lookups take less time than waking a thread. The lookups of one event loop iteration
are handed over together, and the loop then blocks for up to `BLOCK_S`. If it kept running, the two threads would exchange the GIL
at every SQLite call, which costs more than the lookups themselves. Results that take longer are delivered asynchronously.
This thread only makes the attempts that use cached pages. A lookup that needs the disk continues in `DiskLookups`.

When an attempt hangs, a new thread takes over the remaining work. A hung file is reported to `on_hang` and must not be read again
until `on_end` reports that all its hung calls have returned.
"""

from __future__ import annotations

import asyncio
import threading
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from time import monotonic
from typing import Any, Final, Generic, TypeVar

import apsw

from objstore.metadata.catalog_files import Store
from objstore.metadata.disk_lookups import TURN_S, WATCH_EVERY_S, DiskLookups
from objstore.metadata.scheduling_lag import SchedulingLag
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.shared_reader import ACCESS, LookupKind
from objstore.model.errors import Corrupt, DriveUnavailable
from objstore.model.names import PartitionId
from objstore.runtime import timeouts
from objstore.sqlite.cached_reads import WouldBlock
from objstore.sqlite.io_progress import ThreadProgress

__all__ = ["FileFault", "ReadThread", "ReplicaFiles"]

S = TypeVar("S")
T = TypeVar("T")

BLOCK_S: Final = 0.002
"""The longest time for which the event loop blocks to wait for lookup results. Later results arrive asynchronously."""

_FAULTS: Final = (Corrupt, apsw.Error)


class FileFault(Exception):
    """A catalog lookup failed because the catalog file is damaged or its drive is faulty."""

    def __init__(self, file: object, cause: Exception, partition: PartitionId | None) -> None:
        super().__init__(str(cause))
        self.file = file
        self.cause = cause
        self.partition = partition
        """The partition that the lookup was reading, or None if it has not recorded one."""


class _Lookup:
    """One lookup, from its request to its result."""

    __slots__ = ("call", "file", "future", "kind", "on_disk", "partition", "steps")

    def __init__(
        self,
        future: asyncio.Future[Any],
        call: Callable[[], Awaitable[Any]],
        kind: LookupKind,
        on_disk: Callable[[], None] | None,
    ) -> None:
        self.future = future
        self.call = call
        self.kind = kind
        self.on_disk = on_disk
        self.file: Any = None
        """The catalog file that it has used last."""
        self.partition: PartitionId | None = None
        """The partition for which it has used that file, if it has recorded one."""
        self.steps: Generator[Any, None, Any] | None = None

    def blamed(self, error: BaseException) -> BaseException:
        if isinstance(error, _FAULTS) and self.file is not None:
            return FileFault(self.file, error, self.partition)
        return error

    async def repeat(self) -> Any:
        return await self

    def __await__(self) -> Generator[Any, None, Any]:
        """Run the call from its start. Each step may be on another thread."""
        steps = self.call().__await__()
        while True:
            _thread_local.lookup = self
            try:
                next(steps)
            except StopIteration as done:
                return done.value
            except _FAULTS as error:
                raise self.blamed(error) from None
            finally:
                _thread_local.lookup = None
            yield


_Result = tuple[_Lookup, Any, BaseException | None]


class _ThreadState:
    """The state of one catalog read thread. When an attempt hangs, a new thread with a new state takes over."""

    def __init__(self, work: Callable[[_ThreadState], None]) -> None:
        self.thread = threading.Thread(target=work, args=(self,), name="catalog reads", daemon=True)
        self.progress = ThreadProgress(self.thread)
        self.is_replaced = False
        self.on_end: Callable[[], None] | None = None
        """Reports that the hung lookup of this thread has returned. None unless a lookup has hung."""
        self.turn: tuple[_Lookup, float] | None = None
        """The running attempt, and the time of its start."""

    def report_end(self) -> None:
        """Call `on_end`, if it is set. Run this on the event loop, which may still be setting it when the thread ends."""
        if self.on_end is not None:
            self.on_end()


class ReadThread(Generic[S]):
    """Runs catalog lookups off the event loop. Use from one event loop. `S` is the type that identifies a file."""

    def __init__(self, on_hang: Callable[[S], None], on_end: Callable[[S], None]) -> None:
        self._on_hang = on_hang
        self._on_end = on_end
        self.disk = DiskLookups()
        self._hung: Counter[int] = Counter()
        """The number of hung calls in each file, by its `id`."""
        self._queue: SimpleQueue[_Lookup | None] = SimpleQueue()
        self._collected: list[_Lookup] = []
        """The lookups requested in this event loop iteration, which are passed to the read thread together."""
        self._results: deque[_Result] = deque()
        self._wakeups: SimpleQueue[None] = SimpleQueue()
        self._is_blocking = False
        self._state = _ThreadState(self._work)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._is_watched = False
        self._due = 0.0
        """The time of the next check for a hung lookup."""
        self._scheduling_lag = SchedulingLag()

    def run(
        self,
        call: Callable[[], Awaitable[T]],
        kind: LookupKind = LookupKind.POINT,
        on_disk: Callable[[], None] | None = None,
    ) -> asyncio.Future[T]:
        """Run `call`, which may only read catalog files, and must never wait for the event loop.

        If it needs the disk, `on_disk` is called and `call` starts again. The future fails with `DriveUnavailable` if the call
        hangs, and with `FileFault` if a file is damaged or unreadable.
        """
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self._loop = loop
            self._collected = []
            self._start_thread()
        future: asyncio.Future[T] = loop.create_future()
        if not self._collected:
            loop.call_soon(self._dispatch, loop)
        self._collected.append(_Lookup(future, call, kind, on_disk))
        return future

    def record_file(self, file: S, partition: PartitionId | None = None) -> None:
        """Record which catalog file the running lookup reads next, so that a hang or an error is attributed to that file."""
        lookup = getattr(_thread_local, "lookup", None)
        if lookup is not None:
            lookup.file = file
            lookup.partition = partition

    def close(self) -> None:
        """Stop the read thread after it has finished the queued lookups."""
        self._enqueue()
        self._queue.put(None)

    # --- event loop

    def _enqueue(self) -> None:
        for lookup in self._collected:
            self._queue.put(lookup)
        self._collected.clear()

    def _dispatch(self, loop: asyncio.AbstractEventLoop) -> None:
        """Queue the collected lookups for the read thread. If that thread was idle, block up to `BLOCK_S` for their results."""
        self._is_blocking = self._state.turn is None and self._queue.empty()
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
        self._state = _ThreadState(self._work)
        self._state.thread.start()

    def _watch_later(self, loop: asyncio.AbstractEventLoop) -> None:
        self._due = monotonic() + WATCH_EVERY_S
        loop.call_later(WATCH_EVERY_S, self._watch)

    def _watch(self) -> None:
        """Replace the read thread if its current lookup hangs. This check repeats on a timer while lookups are pending."""
        state, now = self._state, monotonic()
        self._scheduling_lag.note(now - self._due, now)
        self._deliver()  # results of lookups that finished before one hung
        turn = state.turn
        if turn is None and self._queue.empty():
            self._is_watched = False
            return
        if self._loop is not None:
            self._watch_later(self._loop)
        if turn is None:
            return
        lookup, since = turn
        limit_s = timeouts.current.stall_s + self._scheduling_lag.allowance_s(now)
        if state.progress.stalled_s(since, now) <= limit_s or state.turn is not turn:
            return
        state.is_replaced = True
        self._start_thread()
        state.on_end = self._report_hang(lookup)
        if not lookup.future.done():
            lookup.future.set_exception(DriveUnavailable("a catalog lookup is not responding"))

    def _report_hang(self, lookup: _Lookup) -> Callable[[], None]:
        """Report the file of a hung lookup. Return the function to call when the lookup has returned."""
        file = lookup.file
        if file is None:
            return lambda: None
        self._hung[id(file)] += 1
        self._on_hang(file)
        return partial(self._report_end, file)

    def _report_end(self, file: S) -> None:
        self._hung -= Counter([id(file)])
        if id(file) not in self._hung:
            self._on_end(file)

    def _deliver(self) -> None:
        while self._results:
            lookup, result, error = self._results.popleft()
            if lookup.future.done():
                continue
            if error is None:
                lookup.future.set_result(result)
            elif isinstance(error, WouldBlock):
                if lookup.on_disk is not None:
                    lookup.on_disk()
                on_hang = partial(self._report_hang, lookup)
                self.disk.run(lookup.repeat, lookup.kind, error, lookup.future, on_hang)
            else:
                lookup.future.set_exception(error)

    # --- the thread

    def _work(self, state: _ThreadState) -> None:
        deliver_by = 0.0
        while not state.is_replaced and (lookup := self._queue.get()) is not None:
            started = monotonic()
            state.turn = lookup, started
            result = _attempt(lookup, started + TURN_S)
            state.turn = None
            if result is None:
                self._wake_loop()
                if not lookup.future.done():
                    self._queue.put(lookup)
                continue
            if not self._results:
                deliver_by = started + BLOCK_S
            self._results.append(result)
            if self._queue.empty() or monotonic() >= deliver_by:
                self._wake_loop()
        self._call_loop(state.report_end)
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


class ReplicaFiles:
    """Maps the partitions of one read to their catalog files, which were confirmed to be up to date.

    Each lookup tells the read thread which file is in use, so that a hang or an error can be attributed to that file.
    """

    def __init__(self, files: Mapping[PartitionId, Store], thread: ReadThread[Store]) -> None:
        self._files = files
        self._thread = thread

    def at(self, partition: PartitionId) -> Store:
        file = self._files[partition]
        self._thread.record_file(file)
        return file

    def scans(self) -> Iterable[tuple[CatalogReader, PartitionId]]:
        return [(self.at(partition).reader, partition) for partition in self._files]


_thread_local = threading.local()


def _attempt(lookup: _Lookup, until: float) -> _Result | None:
    """Run a lookup's coroutine without an event loop. Return None if it has yielded after the time `until`."""
    _thread_local.lookup = lookup
    ACCESS.set(lookup.kind)
    try:
        steps = lookup.steps = lookup.steps or lookup.call().__await__()
        next(steps)
        while monotonic() < until:
            next(steps)
    except StopIteration as done:
        return lookup, done.value, None
    except BaseException as error:  # noqa: BLE001 - every error is passed to the caller
        return lookup, None, lookup.blamed(error)
    return None
