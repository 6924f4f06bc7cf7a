"""The memory budget of one process, for transfers, jobs and connections. Memory is reserved before it is allocated.

A reservation is a `Hold`. It has an *owner*, usually a lane, and a kind of `Use`. A hold may grow while the reserved memory of
all owners and uses together stays below the ceiling of its use:

    SPARE           30% of the budget
    CLIENT, READ    75%, or 90% for an owner that holds nothing of that use
    SERVER          100%

Except for SERVER, an owner must also leave a third of what it already holds of that use free below the ceiling. So an owner that
reserves piece by piece stops at about three quarters of the room, and leaves the rest to others.

READ has the same ceiling as CLIENT, but waiting holds are served in the order SERVER, READ, CLIENT, SPARE.

The budget is not a hard bound. It can be exceeded in three ways, so that every transfer can finish:

- `Hold.resize` counts memory that is already allocated, and checks nothing.
- A waiting READ or SERVER hold is granted whenever no other hold of its use exists.
- A waiting hold that is larger than 30% of the budget is granted as soon as that much is free.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from collections.abc import Callable, Hashable
from contextvars import ContextVar
from enum import IntEnum
from typing import Final, NamedTuple, TypeAlias

__all__ = ["BUDGET", "Hold", "MemoryBudget", "Use"]


class Use(IntEnum):
    """What memory is reserved for. Among waiting holds, a higher value goes first."""

    SPARE = 0
    """Read-ahead, large pieces, and blocks that a client has yet to send. A request can do without them."""
    CLIENT = 1
    """The least that a request or a connection needs. The client's speed decides how long it is held."""
    READ = 2
    """The least that a download needs. A paused download gives it back on demand, with its spare memory."""
    SERVER = 3
    """Blocks whose bytes have arrived. They are freed as fast as the drives write, whatever the client does."""


_SPARE_CEILING: Final = 0.3
"""The share of the budget up to which spare memory is granted. The rest is kept for memory that requests cannot do without."""
_CLIENT_CEILING: Final = 0.75
"""The share up to which CLIENT and READ memory is granted. The rest is kept for blocks, so that uploads can finish."""
_FIRST_HOLD_CEILING: Final = 0.9
"""The same for an owner that holds nothing. It is higher, because many owners together come close to the usual ceiling."""
_HELD_PER_FREE_BYTE: Final = 3
"""For this many bytes that an owner holds, it must leave one byte free, so that the next owner still finds memory."""
_CHECKED_SHARE_MAX: Final = _SPARE_CEILING
"""A waiting hold needs at most this share of the budget to be free. A hold that is larger than its ceiling would wait forever."""
_LARGE_OWNER_SHARE: Final = _SPARE_CEILING
"""An owner that holds this share of the budget for uploads cannot make the paused downloads of others give up their memory."""

_Key: TypeAlias = tuple[Hashable, Use]
"""An owner and a use. Memory is counted, and holds are queued, separately for each such pair."""


class Hold:
    """A reservation of `size` bytes in a budget. It starts empty, and its user must release it."""

    __slots__ = ("_budget", "_key", "size")

    def __init__(self, budget: MemoryBudget, key: _Key) -> None:
        self._budget = budget
        self._key = key
        self.size = 0

    def resize(self, size: int) -> None:
        """Set the size without checking the budget. This serves to release memory, or to correct an estimate."""
        change = size - self.size
        self.size = size
        if change:
            self._budget.add(self._key, change)

    def try_resize(self, size: int) -> bool:
        """Set the size if the budget allows that without a wait, and return whether it did. Shrinking always succeeds."""
        if size > self.size and not self._budget.can_grant_at_once(self._key, size - self.size):
            return False
        self.resize(size)
        return True

    def is_contended(self) -> bool:
        """Return whether a hold of the same owner and use waits for memory."""
        return self._key in self._budget.waiting

    def room(self) -> int:
        """Return a size for this hold that leaves most of the free memory to others: a quarter of the most that it could have."""
        largest_size = self.size + max(0, self._budget.free_bytes(self._key))
        return largest_size // (_HELD_PER_FREE_BYTE + 1)

    def take(self, size: int) -> asyncio.Future[None]:
        """Queue this empty hold for `size` bytes, and return a future that is done when it has them.

        The caller must release the hold even if the wait is cancelled, because the memory may just have been granted.
        """
        return self._budget.enqueue(self._key, self, size)

    def release(self) -> None:
        """Give all of the memory back. The hold can be used again."""
        self.resize(0)


class _Waiter(NamedTuple):
    """An empty hold that waits to grow to `size` bytes."""

    granted: asyncio.Future[None]
    hold: Hold
    size: int


class MemoryBudget:
    """Counts reserved bytes by owner and use, and queues the holds that do not fit."""

    def __init__(self, total_bytes: int = sys.maxsize) -> None:
        self.total_bytes = total_bytes
        self.used_bytes = 0
        self.waiting: dict[_Key, deque[_Waiter]] = {}
        """The waiting holds of each owner and use, in order of arrival."""
        self._bytes_by_use = [0] * len(Use)
        self._bytes_by_key: dict[_Key, int] = {}
        """It has no entry for an owner and use that hold nothing."""
        self._paused_downloads: dict[Callable[[], None], None] = {}
        """The functions that reclaim the memory of paused downloads, the longest pause first. It serves as an ordered set."""
        self._is_grant_scheduled = False

    @property
    def is_exhausted(self) -> bool:
        """Whether nearly all of the budget is held as SPARE and CLIENT memory, whose release depends on the speed of clients."""
        client_paced_bytes = self._bytes_by_use[Use.SPARE] + self._bytes_by_use[Use.CLIENT]
        return client_paced_bytes > _FIRST_HOLD_CEILING * self.total_bytes

    def hold(self, owner: Hashable, use: Use) -> Hold:
        """Return an empty hold."""
        return Hold(self, (owner, use))

    def pause(self, reclaim: Callable[[], None]) -> None:
        """Register a download that waits for its client. If memory runs short before `resume`, `reclaim` is called once.

        `reclaim` must release the download's holds.
        """
        self._paused_downloads[reclaim] = None
        if self.waiting:
            self._schedule_grant()

    def resume(self, reclaim: Callable[[], None]) -> None:
        """Undo `pause`, so that `reclaim` is not called. This does nothing if it has been called already."""
        self._paused_downloads.pop(reclaim, None)

    # --- for `Hold`

    def free_bytes(self, key: _Key) -> int:
        """Return how many more bytes an owner may reserve for a use. The result is negative if it is above its ceiling."""
        _owner, use = key
        if use is Use.SERVER:  # Blocks that only wait for the drives may fill the whole budget.
            return self.total_bytes - self.used_bytes
        held_bytes = self._bytes_by_key.get(key, 0)
        if use is Use.SPARE:
            ceiling = _SPARE_CEILING
        elif held_bytes:
            ceiling = _CLIENT_CEILING
        else:
            ceiling = _FIRST_HOLD_CEILING
        kept_for_others = held_bytes // _HELD_PER_FREE_BYTE
        return int(self.total_bytes * ceiling) - self.used_bytes - kept_for_others

    def can_grant_at_once(self, key: _Key, size: int) -> bool:
        """Return whether `size` more bytes fit, and no earlier hold of the same owner and use is waiting."""
        return key not in self.waiting and size <= self.free_bytes(key)

    def add(self, key: _Key, change: int) -> None:
        """Count `change` more bytes for an owner and use, without a check. A negative change releases memory."""
        _owner, use = key
        self.used_bytes += change
        self._bytes_by_use[use] += change
        held_bytes = self._bytes_by_key.pop(key, 0) + change
        if held_bytes:
            self._bytes_by_key[key] = held_bytes

        if change < 0 and self.waiting:
            self._schedule_grant()  # A waiting hold may fit now.
        if self.used_bytes > self.total_bytes and self._paused_downloads:
            self._schedule_grant()  # It also reclaims the memory of a paused download.

    def enqueue(self, key: _Key, hold: Hold, size: int) -> asyncio.Future[None]:
        """Queue an empty hold behind those of the same owner and use. Return a future that is done when it has `size` bytes."""
        granted = asyncio.get_running_loop().create_future()
        # Whether this wait is granted or cancelled, the next hold in the queue then gets its chance.
        granted.add_done_callback(lambda _: self._schedule_grant())
        queue = self.waiting.setdefault(key, deque())
        queue.append(_Waiter(granted, hold, size))
        self._schedule_grant()
        return granted

    # --- waiting holds

    def _schedule_grant(self) -> None:
        """Have the next iteration of the event loop serve the waiting holds, unless that is already scheduled."""
        if not self._is_grant_scheduled:
            self._is_grant_scheduled = True
            asyncio.get_running_loop().call_soon(self._grant_waiting)

    def _grant_waiting(self) -> None:
        """Grant the first waiting hold of each owner and use, if it fits. If memory is short, take a paused download's back."""
        self._is_grant_scheduled = False
        must_reclaim = self.used_bytes > self.total_bytes
        for key in sorted(self.waiting, key=self._rank):
            queue = self.waiting[key]
            while queue and queue[0].granted.done():
                queue.popleft()  # Its wait was cancelled.
            if queue and self._may_grant(key, queue[0].size):
                waiter = queue.popleft()
                waiter.hold.resize(waiter.size)
                waiter.granted.set_result(None)
            elif queue and self._may_reclaim_for(key):
                must_reclaim = True
            if not queue:
                del self.waiting[key]
        if must_reclaim and self._paused_downloads:
            self._reclaim_longest_paused()

    def _rank(self, key: _Key) -> tuple[int, int]:
        """Return the sort key of a queue of waiting holds: the highest use first, and then the owner that holds the least."""
        _owner, use = key
        return -use, self._bytes_by_key.get(key, 0)

    def _may_grant(self, key: _Key, size: int) -> bool:
        """Return whether a waiting hold of `size` bytes may be granted now.

        This is more lenient than `can_grant_at_once` and can exceed the budget, so that no hold waits forever.
        """
        _owner, use = key
        if use in (Use.READ, Use.SERVER) and not self._bytes_by_use[use]:
            # READ is the least that a download needs, and SERVER is for blocks that wait for the drives.
            return True  # The transfers that fill the budget may need this hold to finish.
        checked_size = min(size, self.total_bytes * _CHECKED_SHARE_MAX)
        return checked_size <= self.free_bytes(key)

    def _may_reclaim_for(self, key: _Key) -> bool:
        """Return whether a paused download must give its memory back for a waiting hold of this owner and use.

        It must, unless the owner already holds much memory for uploads and has no download itself. The downloads of other tenants
        should not pay for that.
        """
        owner, use = key
        if use in (Use.READ, Use.SERVER):
            return True
        holds_little = self._bytes_by_key.get(key, 0) < _LARGE_OWNER_SHARE * self.total_bytes
        has_downloads = (owner, Use.READ) in self._bytes_by_key
        return holds_little or has_downloads

    def _reclaim_longest_paused(self) -> None:
        """Take the memory of the download that has been paused for the longest time, and then serve the waiting holds again."""
        reclaim = next(iter(self._paused_downloads))
        del self._paused_downloads[reclaim]
        reclaim()
        self._schedule_grant()


BUDGET: Final = ContextVar("budget", default=MemoryBudget())  # noqa: B039 - shared on purpose
"""The budget of this process. A server sets it before it starts any task. Other programs have no limit."""
