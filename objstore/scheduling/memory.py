"""The memory that the requests of one process may hold, reserved before it is allocated.

Memory cannot be taken back from a slow client. So each kind of use stops at its own ceiling, and leaves room for the next:

    SPARE    read-ahead, large pieces, and blocks that a client has yet to send. A request can do without them.
    CLIENT   the least that a transfer holds at its client's pace
    SERVER   blocks whose bytes have arrived, which the drives free again

Below the first two ceilings, an owner gets at most three times what is still free. So a tenant never takes the last byte.
A request waits only for its first hold and for blocks. Blocks have their own share, and are freed without further waits.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Hashable
from enum import Enum
from typing import Final, TypeAlias

__all__ = ["Hold", "MemoryBudget", "Use"]

_OWNER_TIMES_FREE: Final = 3
_HOLDS_MIN: Final = 4
"""One hold counts for at most this part of a ceiling, so that it can be granted in the smallest budget."""


class Use(Enum):
    """A kind of use, with its ceiling as a share of the budget."""

    SPARE = 0.4
    CLIENT = 0.75
    SERVER = 1.0


_Key: TypeAlias = tuple[Hashable, float]
"""An owner and a ceiling."""
_ALL: Final = Use.SERVER.value
_CLIENT: Final = Use.CLIENT.value
_FIRST_HOLD: Final = 0.9
"""The ceiling for an owner that holds nothing, because many owners together come close to the usual one."""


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

    def room(self) -> int:
        """Return the size to which the hold can grow while it leaves most of the free memory to others."""
        return (self.size + max(0, self._budget.free(self._key))) // _HOLDS_MIN

    async def take(self, size: int) -> None:
        """Wait until an empty hold has grown to `size`. The caller must release it even if the wait is cancelled."""
        await self._budget.enqueue(self._key, self, size)

    def release(self) -> None:
        self.resize(0)


class MemoryBudget:
    """Counts reserved bytes by owner, and queues the requests that do not fit."""

    def __init__(self, total_bytes: int) -> None:
        self.total_bytes = total_bytes
        self.used_bytes = 0
        self._server_bytes = 0
        self._held: dict[_Key, int] = {}
        self._waiting: dict[_Key, deque[tuple[asyncio.Future[None], Hold, int]]] = {}
        self._is_grant_due = False

    def hold(self, owner: Hashable, use: Use) -> Hold:
        """Return an empty hold."""
        return Hold(self, (owner, use.value))

    def free(self, key: _Key) -> int:
        ceiling, held = key[1], self._held.get(key, 0)
        if ceiling == _CLIENT and not held:
            ceiling = _FIRST_HOLD
        free = int(self.total_bytes * ceiling) - self.used_bytes
        return free if ceiling == _ALL else free - held // _OWNER_TIMES_FREE

    def fits(self, key: _Key, size: int) -> bool:
        return key not in self._waiting and size <= self.free(key)

    def add(self, key: _Key, change: int) -> None:
        self.used_bytes += change
        if key[1] == _ALL:
            self._server_bytes += change
        if held := self._held.pop(key, 0) + change:
            self._held[key] = held
        if change < 0 and self._waiting:
            self._grant_soon()

    def enqueue(self, key: _Key, hold: Hold, size: int) -> asyncio.Future[None]:
        granted = asyncio.get_running_loop().create_future()
        granted.add_done_callback(lambda _: self._grant_soon())  # for those behind a cancelled one
        self._waiting.setdefault(key, deque()).append((granted, hold, size))
        self._grant_soon()
        return granted

    def _may_grant(self, key: _Key, size: int) -> bool:
        if key[1] == _ALL and not self._server_bytes:
            return True  # Otherwise a block could wait forever for the holds of uploads that wait for blocks.
        return min(size, self.total_bytes * key[1] / _HOLDS_MIN) <= self.free(key)

    def _grant_soon(self) -> None:
        if not self._is_grant_due:
            self._is_grant_due = True
            asyncio.get_running_loop().call_soon(self._grant)

    def _grant(self) -> None:
        """Serve the owners that hold the least first."""
        self._is_grant_due = False
        for key in sorted(self._waiting, key=lambda key: (-key[1], self._held.get(key, 0))):
            queue = self._waiting[key]
            while queue and queue[0][0].done():
                queue.popleft()
            if queue and self._may_grant(key, queue[0][2]):
                granted, hold, size = queue.popleft()
                hold.resize(size)
                granted.set_result(None)
            if not queue:
                del self._waiting[key]
