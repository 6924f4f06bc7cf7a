"""Catalog lookups that need the disk. They run on threads, in parallel and in slices, and are judged by their progress.

Each catalog file has a *lane* for each kind of lookup, with its own number of threads. So a slow drive delays no other drive's
lookups, and no number of listings delays a point lookup by more than their share of the seeks. A lookup that yields after its
time slice goes to the back of its lane, and holds neither a thread nor a connection while it waits.

A lookup hangs if neither it nor another lookup of the same file has made progress for the stall limit. It then fails, as do all
further lookups of that file until it has returned.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass, field
from functools import partial
from threading import current_thread
from time import monotonic
from typing import Any, Final, TypeVar, cast

from objstore.metadata.scheduling_lag import SchedulingLag
from objstore.metadata.sqlite.shared_reader import ACCESS, Borrower, DiskConnections, LookupKind
from objstore.model.errors import DriveUnavailable
from objstore.runtime import timeouts
from objstore.runtime.threads import ThreadCall, Threads
from objstore.sqlite.cached_reads import WouldBlock
from objstore.sqlite.io_progress import ThreadProgress

__all__ = ["TURN_S", "WATCH_EVERY_S", "DiskLookups"]

T = TypeVar("T")

LANE_THREADS: Final = {
    LookupKind.POINT: 4,
    LookupKind.LISTING: 2,
    LookupKind.SCAN: 2,
    LookupKind.POLL: 1,
}
"""The lookups of one file and process that run at once. More would hardly speed up a disk, but lengthen its queue."""
THREADS_MAX: Final = 64
TURN_S: Final = 0.05
"""The time slice of a lookup. After it, the lookup gives up its thread when its coroutine next yields."""
WATCH_EVERY_S: Final = 0.1


class _Turn:
    """One time slice of a lookup. Create it on the thread that runs it."""

    def __init__(self, file: DiskConnections) -> None:
        self.began_at = self.moved_at = monotonic()
        self.borrower = Borrower(file, self._note_rows)
        self._progress = ThreadProgress(current_thread())
        self._is_polled = False

    def _note_rows(self) -> bool:
        self.moved_at = monotonic()
        return False

    def poll(self, now: float) -> None:
        """Count each read that has returned as progress. Where the kernel does not tell, only rows count."""
        is_moving = not self._progress.stalled_s(self.began_at, now)
        if is_moving and self._is_polled:
            self.moved_at = now
        self._is_polled = now > self.began_at


@dataclass(eq=False, slots=True)
class _Lookup:
    future: asyncio.Future[Any]
    call: Callable[[], Awaitable[Any]]
    on_hang: Callable[[], Callable[[], None]] | None
    lane: _Lane
    steps: Generator[Any, None, Any] | None = None
    turn: _Turn | None = None
    """Set while it is on a thread."""
    outcome: tuple[Any, BaseException | None] | None = None
    on_end: Callable[[], None] | None = None
    hangs_in: DiskConnections | None = None

    def fail(self) -> None:
        if not self.future.done():
            self.future.set_exception(DriveUnavailable("a catalog lookup is not responding"))


@dataclass(eq=False, slots=True)
class _Lane:
    file: DiskConnections
    free_count: int
    waiting: deque[_Lookup] = field(default_factory=deque)


class DiskLookups:
    """Use it from one event loop. Its threads start on demand, and end when it is discarded."""

    def __init__(self, *, is_only_copy: bool = False) -> None:
        """With `is_only_copy`, no other replica could serve a lookup, so it may stall until its drive counts as offline."""
        self._is_only_copy = is_only_copy
        self._threads = Threads(THREADS_MAX, "catalog disk")
        self._lanes: dict[DiskConnections, dict[LookupKind, _Lane]] = {}
        self._running: set[_Lookup] = set()
        self._moved_at: dict[DiskConnections, float] = {}
        """When a lookup of each file last made progress."""
        self._hung: Counter[DiskConnections] = Counter()
        self._watched_by: asyncio.AbstractEventLoop | None = None
        self._scheduling_lag = SchedulingLag()

    @property
    def is_busy(self) -> bool:
        """Whether lookups are running that do not hang."""
        return bool(self._running)

    def run(
        self,
        call: Callable[[], Awaitable[T]],
        kind: LookupKind,
        blocked: WouldBlock,
        future: asyncio.Future[T] | None = None,
        on_hang: Callable[[], Callable[[], None]] | None = None,
    ) -> asyncio.Future[T]:
        """Repeat a lookup whose attempt has failed with `blocked`. Its coroutine may yield, but must not await a future.

        The result goes to `future`, or to a new one. If it hangs, the future fails with `DriveUnavailable`, and `on_hang`
        is called. The function which that returns is called when the hang is over.
        """
        file, loop = cast("DiskConnections", blocked.file), asyncio.get_running_loop()
        if file not in self._lanes:
            self._lanes[file] = {each: _Lane(file, count) for each, count in LANE_THREADS.items()}
        lookup = _Lookup(future or loop.create_future(), call, on_hang, self._lanes[file][kind])
        lookup.lane.waiting.append(lookup)
        self._advance(lookup.lane)
        if self._watched_by is not loop:
            self._watched_by = loop
            self._watch_later()
        return lookup.future

    def _advance(self, lane: _Lane) -> None:
        while lane.waiting and (lane.free_count or lane.file in self._hung):
            lookup = lane.waiting.popleft()
            if lane.file in self._hung:
                lookup.fail()
            if not lookup.future.done():
                lane.free_count -= 1
                self._running.add(lookup)
                call = ThreadCall(partial(_take_turn, lookup), partial(self._end_turn, lookup))
                try:
                    self._threads.submit(call)
                except RuntimeError:  # The process may start no thread.
                    call.run()

    def _end_turn(self, lookup: _Lookup, _call: object) -> None:
        lane = lookup.lane
        if lookup.hangs_in is not None:
            self._hung -= Counter([lookup.hangs_in])
            if lookup.on_end is not None:
                lookup.on_end()
            return
        self._running.remove(lookup)
        self._moved_at[lane.file] = monotonic()
        lane.free_count += 1
        if lookup.outcome is None:
            lane.waiting.append(lookup)
        elif not lookup.future.done():
            result, error = lookup.outcome
            if error is None:
                lookup.future.set_result(result)
            else:
                lookup.future.set_exception(error)
        self._advance(lane)

    def _watch_later(self) -> None:
        due = monotonic() + WATCH_EVERY_S
        asyncio.get_running_loop().call_later(WATCH_EVERY_S, self._watch, due)

    def _watch(self, due: float) -> None:
        now, limits = monotonic(), timeouts.current
        self._scheduling_lag.note(now - due, now)
        stall_s = limits.hung_s if self._is_only_copy else limits.stall_s
        allowance_s = self._scheduling_lag.allowance_s(now)
        turns = [(one, turn.borrower.file, turn) for one in self._running if (turn := one.turn)]
        for _, file, turn in turns:
            turn.poll(now)
            if turn.moved_at > turn.began_at:
                self._moved_at[file] = max(self._moved_at.get(file, 0.0), turn.moved_at)
        for lookup, file, turn in turns:
            moved_at = self._moved_at.get(file, 0.0) if file.is_cache_known else 0.0
            # Other lookups excuse one that is last in the drive's queue, but not for ever.
            deadline = min(max(turn.moved_at, moved_at) + stall_s, turn.moved_at + limits.hung_s)
            if now > deadline + allowance_s:
                self._give_up(lookup, file)
        if self._running:
            self._watch_later()
        else:
            self._watched_by = None
            self._lanes.clear()
            self._moved_at.clear()

    def _give_up(self, lookup: _Lookup, file: DiskConnections) -> None:
        self._running.remove(lookup)
        self._hung[file] += 1
        lookup.hangs_in = file
        lookup.lane.free_count += 1
        if lookup.on_hang is not None:
            lookup.on_end = lookup.on_hang()
        lookup.fail()
        for lane in (lookup.lane, *self._lanes.get(file, {}).values()):
            self._advance(lane)


def _take_turn(lookup: _Lookup) -> None:
    """On a thread, run a lookup's coroutine without an event loop, until it ends or has used up its time slice."""
    turn = lookup.turn = _Turn(lookup.lane.file)
    borrower, until = turn.borrower, turn.began_at + TURN_S
    token = ACCESS.set(borrower)
    try:
        steps = lookup.steps = lookup.steps or lookup.call().__await__()
        next(steps)
        while monotonic() < until:
            next(steps)
    except StopIteration as done:
        lookup.outcome = done.value, None
    except BaseException as error:  # noqa: BLE001 - every error is passed to the caller
        lookup.outcome = None, error
    finally:
        ACCESS.reset(token)
        borrower.give_back()
        lookup.turn = None
