"""`Ticket`, through which the code of a request asks for turns and memory, and `Scheduler`, which issues the tickets.

The ticket of the running request is in `CURRENT`. Jobs get one that never waits for a turn.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from time import monotonic
from typing import Final

from objstore.model.errors import SlowDown
from objstore.model.limits import KIB, MIB
from objstore.scheduling.accounts import Account, Accounts
from objstore.scheduling.costs import SMALL_S_MAX
from objstore.scheduling.memory import Hold, MemoryBudget, Use
from objstore.scheduling.turns import PATIENCE_S, WAIT_S_MAX, Client, Lane, Request, Turns

__all__ = ["CLIENT", "CURRENT", "STALE_S", "Scheduler", "Ticket"]

CLIENT: Final = "objstore.client"
"""The key of the `Client` in an ASGI scope."""

STALE_S: Final = 0.25
"""After a longer wait, a request is authorized again before it begins."""
_LONG_QUEUE_S: Final = 0.02
_CROWD_REQUESTS: Final = 32
"""A lane with this many requests gets no more of a listener's last connections and buffers."""
_SPARE_WAIT_S: Final = 0.25
"""Fast clients return their blocks within this time. If none comes back, slow clients have them."""
_STAGNANT_S: Final = 2.0
_REPORTED_BYTES_MIN: Final = 32 * KIB
_JOB_BYTES: Final = 256 * MIB


class Scheduler(Turns):
    """The turns, the memory and the accounts of one process."""

    def __init__(self, memory_bytes: int = _JOB_BYTES) -> None:
        super().__init__()
        self.memory = MemoryBudget(memory_bytes)
        self.accounts = Accounts()
        self.stagnant_until = 0.0
        """Until then, uploads do not wait for spare memory."""


class Ticket(Request):
    """One request of a tenant. It must be closed."""

    __slots__ = (
        "_moved_bytes", "_needed", "_opened_at", "_recorded_s", "_scheduler", "_spare", "account", "is_open", "prefetch",
        "recheck", "waited_s",
    )  # fmt: skip

    def __init__(self, scheduler: Scheduler, lane: Lane, client: Client | None = None) -> None:
        self.lane = lane
        self.client = client
        self.spent_s = self.step_at = self.step_s = self.waited_s = self._recorded_s = 0.0
        self._moved_bytes = 0
        self.is_open = True
        self.account: Account | None = None
        """Set when the request is authorized."""
        self.prefetch: Callable[[int], Awaitable[bool]] | None = None
        """Waits until so many more bytes of the request's body have arrived, outside memory. Returns whether it could."""
        self.recheck: Callable[[], Awaitable[object]] | None = None
        """Authorizes the request again."""
        self._scheduler = scheduler
        self._needed: Hold | None = None
        self._spare: Hold | None = None
        self._opened_at = monotonic()
        lane.open_count += 1

    # --- turns

    def try_begin(self, cost_s: float) -> bool:
        """Take the first turn if it is free. Otherwise the caller awaits `begin`."""
        if self.lane.open_count > _CROWD_REQUESTS and self._is_unwelcome():
            return False
        return self._scheduler.try_start(self, cost_s)

    async def begin(self, cost_s: float) -> None:
        """Take a turn before the request has changed or sent anything. Raises `SlowDown`."""
        if self.lane.open_count > _CROWD_REQUESTS and self._is_unwelcome():
            raise SlowDown("the tenant has too many requests in flight")
        await self.turn(cost_s, may_reject=True)

    async def begin_large(
        self, cost_s: float, memory_bytes: int = 0, *, is_long: bool = False
    ) -> bool:
        """Like `begin` and `reserve`, for a request that has turned out to be large.

        Return whether that took so long that the request should repeat its lookups.
        """
        since = monotonic()
        if self.is_open:
            self._enlarge()
            await self.begin(cost_s)
        await self._recheck_after(since)
        if memory_bytes:
            await self.reserve(memory_bytes, is_long=is_long)
        return monotonic() - since > STALE_S

    async def _recheck_after(self, since: float) -> None:
        if self.recheck is not None and monotonic() - since > STALE_S:
            await self.recheck()

    async def turn(self, cost_s: float, *, may_reject: bool = False) -> None:
        """End the request's step, and wait until its next one may start."""
        if not self.is_open:
            return
        if self.spent_s > SMALL_S_MAX and self.lane is self.lane.tenant.small:
            self._enlarge()
        if not self._scheduler.try_start(self, cost_s):
            since = monotonic()
            try:
                await self._scheduler.wait(self, cost_s, may_reject=may_reject)
            finally:
                self.waited_s += monotonic() - since

    def rest(self) -> None:
        """End the request's step, because it now waits for something other than the server."""
        if self.step_s:
            self._scheduler.end(self)

    def charge(self, cost_s: float) -> None:
        """Correct the estimated cost of the step."""
        if self.is_open:
            self._scheduler.charge(self, cost_s)

    @property
    def is_shared(self) -> bool:
        """Whether other requests need short steps from this one."""
        return self._scheduler.is_shared

    @property
    def has_large_ahead(self) -> bool:
        """Whether a large request of this tenant would now wait long behind others."""
        queue = self.lane.tenant.large.queue
        return bool(queue) and monotonic() - queue[0].since > _LONG_QUEUE_S

    def is_abandoned(self) -> bool:
        client = self.client
        return bool(client and monotonic() - self._opened_at > PATIENCE_S and client.has_left())

    def _is_unwelcome(self) -> bool:
        return self.client is not None and self.client.give_way()

    def _enlarge(self) -> None:
        self.rest()
        self.lane.open_count -= 1
        self.lane = self.lane.tenant.large
        self.lane.open_count += 1

    # --- limits

    async def obey(self, requests: float, size_bytes: int = 0, *, may_reject: bool = False) -> None:
        """Wait, without a turn, until the rate limits of the tenant and the bucket allow more work."""
        if self.account is None or not self.account.is_limited or not (requests or size_bytes):
            return
        self.rest()
        since = monotonic()
        try:
            await self.account.pace(requests, size_bytes, may_reject=may_reject)
        finally:
            self.waited_s += monotonic() - since

    def count(self, size_bytes: int) -> None:
        """Count transferred bytes. A long transfer shows in the account while it runs."""
        self._moved_bytes += size_bytes
        if size_bytes > _REPORTED_BYTES_MIN or self._moved_bytes > size_bytes:
            self.report()

    def report(self, requests: int = 0, shed: int = 0) -> None:
        """Add the bytes, the cost and the waiting time since the last report to the account."""
        if self.account is not None:
            cost_s, self._recorded_s = self.spent_s - self._recorded_s, self.spent_s
            self.account.record(requests, self._moved_bytes, cost_s, self.waited_s, shed)
            self.waited_s, self._moved_bytes = 0.0, 0

    # --- memory

    async def reserve(self, size: int, *, is_long: bool = False) -> None:
        """Hold at least `size` bytes until the request ends. Only a request that holds none waits. Raises `SlowDown`.

        Long transfers wait apart from a tenant's other requests, because they keep their memory for minutes.
        """
        if not self.is_open:
            return
        if self._needed is not None:
            self.count_held(size)
            return
        self._needed = hold = self._scheduler.memory.hold((self.lane, is_long), Use.CLIENT)
        if not hold.try_resize(size):
            step_s, since = self.step_s, monotonic()
            await self._wait_for(hold, size)
            if step_s:
                await self.turn(step_s)
                self.charge(-step_s)
            await self._recheck_after(since)

    def count_held(self, size: int) -> None:
        """Like `reserve`, for memory whose size was not known in advance. Later requests wait for any excess."""
        if self.is_open:
            hold = self._needed or self._scheduler.memory.hold((self.lane, False), Use.CLIENT)
            hold.resize(max(size, hold.size))
            self._needed = hold

    def try_reserve(self, size: int) -> bool:
        """Hold `size` more bytes until the request ends, if that much is spare."""
        if not self.is_open:
            return True
        self._spare = hold = self._spare or self.spare()
        return hold.try_resize(hold.size + size)

    def spare(self) -> Hold:
        """Return an empty hold for memory that the request can do without. The caller releases it."""
        return self._scheduler.memory.hold(self.lane, Use.SPARE)

    async def reserve_block(self, size: int, body_bytes: int) -> Hold:
        """Reserve `size` bytes for a block of `body_bytes`, which the caller releases. Raises `SlowDown`.

        If spare memory is short, the client has to send the block first. So slow uploads cannot occupy the budget.
        """
        scheduler, hold, use = self._scheduler, self.spare(), Use.SERVER
        try:
            if hold.try_resize(size):
                return hold
            if self.prefetch is not None:
                if monotonic() > scheduler.stagnant_until:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(_SPARE_WAIT_S):
                            await hold.take(size)
                    if hold.size:
                        return hold
                    scheduler.stagnant_until = monotonic() + _STAGNANT_S
                if not await self.prefetch(body_bytes):
                    use = Use.CLIENT
            hold = scheduler.memory.hold(self.lane, use)
            if not hold.try_resize(size):
                await self._wait_for(hold, size)
        except BaseException:
            hold.release()
            raise
        return hold

    async def _wait_for(self, hold: Hold, size: int) -> None:
        self.rest()
        since = monotonic()
        try:
            async with asyncio.timeout(WAIT_S_MAX if self.is_open else None):
                await hold.take(size)
        except TimeoutError:
            raise SlowDown("other requests use all of the memory") from None
        finally:
            self.waited_s += monotonic() - since
        if self.is_abandoned():
            raise SlowDown("the client closed the connection while the request waited")

    def close(self) -> None:
        lane, now = self.lane, monotonic()
        if self.step_s:
            self._scheduler.end(self)
        if self._needed is not None:
            self._needed.release()
        if self._spare is not None:
            self._spare.release()
        if now - self._opened_at > PATIENCE_S and self.is_abandoned():
            lane.left += 1
        lane.open_count -= 1
        lane.used_at = now
        self.is_open = False
        self.prefetch = self.recheck = self.client = self.account = None


def _for_jobs() -> Ticket:
    scheduler = Scheduler()
    ticket = Ticket(scheduler, scheduler.lane_of("", is_large=True))
    ticket.close()
    return ticket


CURRENT: Final[ContextVar[Ticket]] = ContextVar("ticket", default=_for_jobs())  # noqa: B039 - shared on purpose
