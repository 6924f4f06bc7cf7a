"""`Ticket`, through which the code of a request asks for turns and memory, and `Scheduler`, which issues the tickets.

The ticket of the running request is in `CURRENT`. Jobs get one that waits for memory, but never for a turn.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from time import monotonic
from typing import Final

from objstore.model.errors import SlowDown
from objstore.scheduling.costs import SMALL_BYTES_MAX, SMALL_S_MAX
from objstore.scheduling.fair_queue import LONG_WAIT_S, WAIT_S_MAX, Client, FairQueue, Request
from objstore.scheduling.memory import BUDGET, Hold, MemoryBudget, Use
from objstore.scheduling.meters import Meter, Meters

__all__ = ["CLIENT", "CURRENT", "Scheduler", "Ticket"]

CLIENT: Final = "objstore.client"
"""The key of the `Client` in an ASGI scope."""
_CROWD_REQUESTS: Final = 32
"""A lane with this many requests gets no more of a listener's last connections and buffers."""


class Scheduler(FairQueue):
    """The turns, the memory and the meters of one process."""

    def __init__(self, memory: MemoryBudget) -> None:
        super().__init__()
        self.memory = memory
        self.meters = Meters()
        self.accounts = self.meters
        """The name under which `objstore.server` uses `meters`."""
        self.is_spooling = False
        """Whether slow uploads have the spare memory, so that a wait for it is useless."""


class Ticket(Request):
    """One request of a tenant. It must be closed.

    The methods that wait before a request begins raise `SlowDown`. They return whether the wait was so long that the request
    must repeat its authorization and its lookups.
    """

    __slots__ = ("_moved_bytes", "_needed", "_recorded_s", "_scheduler", "_spare", "is_open", "meter", "waited_s")  # fmt: skip

    def __init__(
        self, scheduler: Scheduler, tenant: str, client: Client | None, *, is_large: bool
    ) -> None:
        Request.__init__(self, scheduler.join(tenant, is_large=is_large), client)
        self.waited_s = self._recorded_s = 0.0
        self._moved_bytes = 0
        self.is_open = True
        self.meter: Meter | None = None
        """Set when the request is authorized."""
        self._scheduler = scheduler
        self._needed: Hold | None = None
        self._spare: Hold | None = None

    # --- turns

    def try_begin(self, cost_s: float) -> bool:
        """Take the first turn if it is free. Otherwise the caller awaits `begin`."""
        return not self._is_shed() and self._scheduler.try_start(self, cost_s)

    async def begin(self, cost_s: float, memory_bytes: int = 0, *, is_large: bool = False) -> bool:
        """Take a turn and reserve memory, before the request has changed or sent anything."""
        since = monotonic()
        if is_large and self.is_open:
            self._enlarge()
        if self._is_shed():
            raise SlowDown("the tenant has too many requests in flight")
        await self.turn(cost_s, may_reject=True)
        await self.reserve(memory_bytes, owner=self.lane.tenant)  # not behind its paused uploads
        return monotonic() - since > LONG_WAIT_S

    async def admit(self, requests: float, memory_bytes: int = 0) -> bool:
        """Wait for the rate limits and for memory, before the request has changed or sent anything."""
        since, step_s = monotonic(), self.step_s
        await self.throttle(requests, may_reject=True)
        await self._resume(step_s)
        await self.reserve(memory_bytes)
        return monotonic() - since > LONG_WAIT_S

    async def turn(self, cost_s: float, *, may_reject: bool = False) -> None:
        """End the request's step, and wait until its next one may start."""
        if not (self.is_open and cost_s):
            return
        if self.spent_s > SMALL_S_MAX and self.lane is self.lane.tenant.small:
            self._enlarge()
        if not self._scheduler.try_start(self, cost_s):
            await self._timed(self._scheduler.wait(self, cost_s, may_reject=may_reject))

    def end_turn(self) -> None:
        """End the request's step, because it now waits for something other than the server."""
        self._scheduler.end(self)

    def detach_turn(self) -> Callable[[], None]:
        """Leave the step in service while the request goes on. Return the function that ends it."""
        step = Request(self.lane)
        if self.step_s:
            step.step_at, step.step_s, self.step_s = self.step_at, self.step_s, 0.0
            self.lane.serving ^= {self, step}
        return partial(self._scheduler.end, step)

    def charge(self, cost_s: float) -> None:
        """Correct the estimated cost of the step."""
        if self.is_open:
            self._scheduler.charge(self, cost_s)
            self.lane.done_s += cost_s

    def batch_size(self, item_s: float, most: int) -> int:
        """Return how many items of this cost one step should have."""
        return max(1, int(min(most, self.lane.limit_s / item_s)))

    def would_wait_behind_others(self, cost_s: float) -> bool:
        """Return whether a large step would wait behind steps of another size, and so of another kind."""
        queue = self.lane.tenant.large.queue
        return bool(queue) and queue[0].cost_s != cost_s

    def is_abandoned(self) -> bool:
        client = self.client
        return bool(client and monotonic() - self.opened_at > LONG_WAIT_S and client.has_left())

    def _is_shed(self) -> bool:
        is_crowd = self.lane.open_count > _CROWD_REQUESTS
        return is_crowd and self.client is not None and self.client.shed_if_overloaded()

    def _enlarge(self) -> None:
        self.end_turn()
        self.lane.open_count -= 1
        self.lane = self.lane.tenant.large
        self.lane.open_count += 1

    async def _resume(self, step_s: float) -> None:
        """Continue a step that a wait has ended."""
        if not self.step_s:
            self.charge(-step_s)
            await self.turn(step_s)

    async def _timed(self, wait: Awaitable[None]) -> None:
        self.end_turn()
        since = monotonic()
        try:
            await wait
        finally:
            self.waited_s += monotonic() - since

    # --- limits

    async def throttle(
        self, requests: float, size_bytes: int = 0, *, may_reject: bool = False
    ) -> None:
        """Wait, without a turn, until the rate limits of the tenant and the bucket allow more work."""
        if self.meter is not None and self.meter.is_limited and (requests or size_bytes):
            await self._timed(self.meter.pace(requests, size_bytes, may_reject=may_reject))

    def count(self, size_bytes: int) -> None:
        """Count transferred bytes. A long transfer shows in the meter while it runs."""
        self._moved_bytes += size_bytes
        if size_bytes > SMALL_BYTES_MAX or self._moved_bytes > size_bytes:
            self.report()

    def report(self, requests: int = 0, shed: int = 0) -> None:
        """Add the bytes, the cost and the waiting time since the last report to the meter."""
        if self.meter is not None:
            cost_s, self._recorded_s = self.spent_s - self._recorded_s, self.spent_s
            self.meter.record(requests, self._moved_bytes, cost_s, self.waited_s, shed)
            self.waited_s, self._moved_bytes = 0.0, 0

    # --- memory

    @property
    def memory(self) -> MemoryBudget:
        return self._scheduler.memory if self.is_open else BUDGET.get()

    def hold(self, use: Use) -> Hold:
        """Return an empty hold. The caller releases it."""
        return self.memory.hold(self.lane, use)

    async def take(self, hold: Hold, size: int, *, may_reject: bool = True) -> None:
        """Grow an empty hold, and wait if necessary. Raises `SlowDown`."""
        if hold.try_resize(size):
            return
        try:
            async with asyncio.timeout(WAIT_S_MAX if self.is_open and may_reject else None):
                await self._timed(hold.take(size))
        except TimeoutError:
            raise SlowDown("other requests use all of the memory") from None
        if may_reject and self.is_abandoned():
            raise SlowDown("the client closed the connection while the request waited")

    async def take_spare(self, hold: Hold, size: int) -> bool:
        """Grow an empty hold for a block that has yet to arrive, unless slow clients have the spare memory."""
        if not (hold.try_resize(size) or self._scheduler.is_spooling):
            with suppress(TimeoutError):
                async with asyncio.timeout(LONG_WAIT_S):
                    await hold.take(size)
        self._scheduler.is_spooling = not hold.size
        return bool(hold.size)

    async def reserve(self, size: int, *, owner: object | None = None) -> None:
        """Hold at least `size` bytes until the request ends. Only a request that holds none waits. Raises `SlowDown`."""
        if self._needed is not None:
            self.count_held(size)
        elif size and self.is_open:
            step_s, self._needed = self.step_s, self.memory.hold(owner or self.lane, Use.CLIENT)
            await self.take(self._needed, size)
            await self._resume(step_s)

    def count_held(self, size: int) -> None:
        """Like `reserve`, for memory whose size was not known in advance. Later requests wait for any excess."""
        if self.is_open:
            self._needed = hold = self._needed or self.hold(Use.CLIENT)
            hold.resize(max(size, hold.size))

    def try_reserve(self, size: int) -> bool:
        """Hold `size` more bytes until the request ends, if that much is spare."""
        if not self.is_open:
            return True
        self._spare = hold = self._spare or self.hold(Use.SPARE)
        return hold.try_resize(hold.size + size)

    def close(self, *, is_download: bool = False) -> None:
        """Clients often leave a download that has begun. That does not mean that they have waited too long."""
        self._scheduler.leave(self, has_given_up=not is_download and self.is_abandoned())
        for hold in (self._needed, self._spare):
            if hold is not None:
                hold.release()
        self.is_open = False
        self.client = self.meter = None


_FOR_JOBS: Final = Ticket(Scheduler(BUDGET.get()), "", None, is_large=True)
_FOR_JOBS.close()
CURRENT: Final[ContextVar[Ticket]] = ContextVar("ticket", default=_FOR_JOBS)
