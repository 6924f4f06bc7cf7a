"""The memory budget of one process, for transfers, jobs and connections. Memory is reserved before it is allocated.

Each kind of use stops at its own ceiling, and leaves room for the next:

    SPARE    read-ahead, large pieces, and blocks that a client has yet to send. A request can do without them.
    CLIENT   the least that an upload or a connection holds at its client's pace
    READ     the least that a download needs. A paused download gives it back on demand, with its spare memory.
    SERVER   blocks whose bytes have arrived, which the drives free again

Below the first three ceilings, an owner gets at most three times what is still free. So a tenant never takes the last byte.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from collections.abc import Callable, Hashable
from contextvars import ContextVar
from enum import IntEnum
from typing import Final, TypeAlias

__all__ = ["BUDGET", "Hold", "MemoryBudget", "Use"]


class Use(IntEnum):
    """A kind of use."""

    SPARE, CLIENT, READ, SERVER = range(4)


_SPARE_CEILING: Final = 0.3
_CLIENT_CEILING: Final = 0.75
_FIRST_CEILING: Final = 0.9
"""For an owner that holds nothing, because many owners together come close to the usual ceiling."""
_OWNER_TIMES_FREE: Final = 3
_Key: TypeAlias = tuple[Hashable, Use]


class Hold:
    """Reserved memory."""

    __slots__ = ("_budget", "_key", "size")

    def __init__(self, budget: MemoryBudget, key: _Key) -> None:
        self._budget = budget
        self._key = key
        self.size = 0

    def resize(self, size: int) -> None:
        """Set the size without a check: to release memory, or to correct an estimate."""
        change, self.size = size - self.size, size
        if change:
            self._budget.add(self._key, change)

    def try_resize(self, size: int) -> bool:
        fits = size <= self.size or self._budget.fits(self._key, size - self.size)
        if fits:
            self.resize(size)
        return fits

    def is_contended(self) -> bool:
        return self._key in self._budget.waiting

    def room(self) -> int:
        """Return the size to which the hold can grow while it leaves most of the free memory to others."""
        return (self.size + max(0, self._budget.free(self._key))) // (_OWNER_TIMES_FREE + 1)

    def take(self, size: int) -> asyncio.Future[None]:
        """Wait until an empty hold has grown to `size`. The caller must release it even if the wait is cancelled."""
        return self._budget.enqueue(self._key, self, size)

    def release(self) -> None:
        self.resize(0)


class MemoryBudget:
    """Counts reserved bytes by owner, and queues the requests that do not fit."""

    def __init__(self, total_bytes: int = sys.maxsize) -> None:
        self.total_bytes = total_bytes
        self.used_bytes = 0
        self._by_use = [0] * len(Use)
        self._held: dict[_Key, int] = {}
        self.waiting: dict[_Key, deque[tuple[asyncio.Future[None], Hold, int]]] = {}
        self._paused: dict[Callable[[], None], None] = {}
        self._is_grant_due = False

    @property
    def is_exhausted(self) -> bool:
        """Whether nearly all memory is held at the pace of clients."""
        return sum(self._by_use[: Use.READ]) > _FIRST_CEILING * self.total_bytes

    def hold(self, owner: Hashable, use: Use) -> Hold:
        """Return an empty hold."""
        return Hold(self, (owner, use))

    def pause(self, reclaim: Callable[[], None]) -> None:
        """Until `resume`, call `reclaim` once if others need memory. The longest pause goes first."""
        self._paused[reclaim] = None
        if self.waiting:
            self._grant_soon()

    def resume(self, reclaim: Callable[[], None]) -> None:
        self._paused.pop(reclaim, None)

    def free(self, key: _Key) -> int:
        use, held = key[1], self._held.get(key, 0)
        if use is Use.SERVER:
            return self.total_bytes - self.used_bytes
        ceiling = (_CLIENT_CEILING if held else _FIRST_CEILING) if use else _SPARE_CEILING
        return int(self.total_bytes * ceiling) - self.used_bytes - held // _OWNER_TIMES_FREE

    def fits(self, key: _Key, size: int) -> bool:
        return key not in self.waiting and size <= self.free(key)

    def add(self, key: _Key, change: int) -> None:
        self.used_bytes += change
        self._by_use[key[1]] += change
        if held := self._held.pop(key, 0) + change:
            self._held[key] = held
        is_over = self.used_bytes > self.total_bytes
        if (change < 0 and self.waiting) or (is_over and self._paused):
            self._grant_soon()

    def enqueue(self, key: _Key, hold: Hold, size: int) -> asyncio.Future[None]:
        granted = asyncio.get_running_loop().create_future()
        granted.add_done_callback(lambda _: self._grant_soon())  # for those behind a cancelled one
        self.waiting.setdefault(key, deque()).append((granted, hold, size))
        self._grant_soon()
        return granted

    def _may_grant(self, key: _Key, size: int) -> bool:
        if key[1] >= Use.READ and not self._by_use[key[1]]:
            return True  # The transfers that fill the budget may need this hold to finish.
        # A hold counts only up to a size that the smallest budget can grant.
        return min(size, self.total_bytes * _SPARE_CEILING) <= self.free(key)

    def _grant_soon(self) -> None:
        if not self._is_grant_due:
            self._is_grant_due = True
            asyncio.get_running_loop().call_soon(self._grant)

    def _grant(self) -> None:
        """Serve the owners that hold the least first."""
        self._is_grant_due, is_short = False, self.used_bytes > self.total_bytes
        for key in sorted(self.waiting, key=lambda key: (-key[1], self._held.get(key, 0))):
            queue = self.waiting[key]
            while queue and queue[0][0].done():
                queue.popleft()
            if queue and self._may_grant(key, queue[0][2]):
                granted, hold, size = queue.popleft()
                hold.resize(size)
                granted.set_result(None)
            elif queue:  # Others' downloads do not pay for a tenant whose uploads hold much.
                holds_little = self._held.get(key, 0) < _SPARE_CEILING * self.total_bytes
                is_short |= holds_little or key[1] >= Use.READ or (key[0], Use.READ) in self._held
            if not queue:
                del self.waiting[key]
        if is_short and self._paused:
            self.resume(reclaim := next(iter(self._paused)))
            reclaim()
            self._grant_soon()


BUDGET: Final = ContextVar("budget", default=MemoryBudget())  # noqa: B039 - shared on purpose
"""The budget of this process. A server sets it before it starts any task. Other programs have no limit."""
