"""`Ticket`, through which the code of a request asks for turns and memory, and `Scheduler`, which holds what the tickets share.

The ticket of the running request is in `CURRENT`. Background jobs find a closed ticket there. It can wait for memory, but never
waits for a turn or a rate limit. `fair_queue` explains steps, turns and lanes.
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
_CROWDED_LANE_REQUESTS: Final = 32
"""A lane with more requests in flight gets none of a listener's last connections and buffers, which are kept for other lanes."""


class Scheduler(FairQueue):
    """The fair queue, the memory budget and the meters of one process."""

    def __init__(self, memory: MemoryBudget) -> None:
        super().__init__()
        self.memory = memory
        self.meters = Meters()
        self.is_spooling = False
        """Whether the last upload that asked for spare memory got none. Slow uploads then have it, so a wait is useless."""


class Ticket(Request):
    """The handle with which one request takes turns, obeys its rate limits and reserves memory. It must be closed."""

    __slots__ = (
        "_needed_hold",
        "_reported_cost_s",
        "_scheduler",
        "_spare_hold",
        "_unreported_bytes",
        "_unreported_wait_s",
        "is_open",
        "meter",
    )

    def __init__(
        self, scheduler: Scheduler, tenant: str, client: Client | None, *, is_large: bool
    ) -> None:
        lane = scheduler.join(tenant, is_large=is_large)
        Request.__init__(self, lane, client)
        self._scheduler = scheduler
        self.is_open = True
        self.meter: Meter | None = None
        """The usage and the rate limits of the request's tenant and bucket. It is None until the request is authorized."""
        self._reported_cost_s = 0.0
        self._unreported_wait_s = 0.0
        self._unreported_bytes = 0
        self._needed_hold: Hold | None = None
        """The memory that the request needs until it ends, if any."""
        self._spare_hold: Hold | None = None
        """The memory that only makes the request faster, if any. It is also kept until the request ends."""

    # --- turns

    def try_begin(self, cost_s: float) -> bool:
        """Take the request's first turn if that needs no wait. If this returns False, the caller awaits `begin`."""
        if self._shed_if_crowded():
            return False
        return self._scheduler.try_start(self, cost_s)

    async def begin(self, cost_s: float, memory_bytes: int = 0, *, is_large: bool = False) -> bool:
        """Wait for a turn, and reserve memory until the request ends. `is_large` first moves the request to the large lane.

        Call it before the request has changed or sent anything, because it can raise `SlowDown`. Return True if the wait was so
        long that the request must repeat its authorization and its lookups.
        """
        started_at = monotonic()
        if is_large and self.is_open:
            self._move_to_large_lane()
        if self._shed_if_crowded():
            raise SlowDown("the tenant has too many requests in flight")
        await self.turn(cost_s, may_reject=True)
        # Uploads hold their memory as the lane. With the tenant as its owner, this hold does not queue behind paused uploads.
        await self.reserve(memory_bytes, owner=self.lane.tenant)
        return monotonic() - started_at > LONG_WAIT_S

    async def admit(self, requests: float, memory_bytes: int = 0) -> bool:
        """Wait until the rate limits allow this many requests, and reserve memory until the request ends.

        Call it before the request has changed or sent anything, because it can raise `SlowDown`. Return True if the wait was so
        long that the request must repeat its authorization and its lookups.
        """
        started_at = monotonic()
        step_s = self.step_s
        await self.throttle(requests, may_reject=True)
        await self._resume_step(step_s)
        await self.reserve(memory_bytes)
        return monotonic() - started_at > LONG_WAIT_S

    async def turn(self, cost_s: float, *, may_reject: bool = False) -> None:
        """End the request's step, and wait until its next one, which costs `cost_s`, may start.

        With `may_reject`, a futile wait raises `SlowDown`. For a closed ticket or a cost of 0, this does nothing.
        """
        if not self.is_open or not cost_s:
            return
        if self.spent_s > SMALL_S_MAX and self.lane is self.lane.tenant.small:
            self._move_to_large_lane()
        if not self._scheduler.try_start(self, cost_s):
            await self._wait_without_turn(self._scheduler.wait(self, cost_s, may_reject=may_reject))

    def end_turn(self) -> None:
        """End the request's step, because it now waits for something other than the server."""
        self._scheduler.end(self)

    def detach_turn(self) -> Callable[[], None]:
        """Separate the current step from the request, and return the function that ends that step.

        The step stays in service while the request takes its next turn. An upload uses this for a block that is
        still being written.
        """
        placeholder = Request(self.lane)
        if self.step_s:
            placeholder.step_s = self.step_s
            placeholder.step_started_at = self.step_started_at
            self.step_s = 0.0
            self.lane.serving.remove(self)
            self.lane.serving.add(placeholder)
        return partial(self._scheduler.end, placeholder)

    def charge(self, cost_s: float) -> None:
        """Correct the estimated cost of the request's work by `cost_s`, without a wait. A negative cost is a refund."""
        if self.is_open:
            self._scheduler.charge(self, cost_s)
            self.lane.done_s += cost_s

    def batch_size(self, item_s: float, items_max: int) -> int:
        """Return how many items of cost `item_s` fit into one step under the lane's concurrency limit, from 1 to `items_max`."""
        items_within_limit = self.lane.limit_s / item_s
        return max(1, int(min(items_max, items_within_limit)))

    def would_wait_behind_others(self, cost_s: float) -> bool:
        """Return whether a large step of this cost would queue behind another kind of work of the same tenant.

        The cost stands for the kind: the result is True if the first step in the large lane's ordinary queue has another cost.
        """
        queue = self.lane.tenant.large.queue
        if not queue:
            return False
        return queue[0].cost_s != cost_s

    def is_abandoned(self) -> bool:
        """Return whether the request is older than `LONG_WAIT_S`, and its client has closed the connection."""
        if self.client is None:
            return False
        return monotonic() - self.opened_at > LONG_WAIT_S and self.client.has_left()

    def _shed_if_crowded(self) -> bool:
        """Return True if the request must be rejected, because its lane has many requests and the server is short of connections.

        In that case, the request's connection is also closed after the response.
        """
        if self.lane.open_count <= _CROWDED_LANE_REQUESTS or self.client is None:
            return False
        return self.client.shed_if_overloaded()

    def _move_to_large_lane(self) -> None:
        """End the request's step, and count the request in the large lane of its tenant from now on.

        Each tenant has a queue (lane) for small requests and one for large ones, so that the small do not wait behind the large.
        """
        self.end_turn()
        self.lane.open_count -= 1
        self.lane = self.lane.tenant.large
        self.lane.open_count += 1

    async def _resume_step(self, step_s: float) -> None:
        """If a wait has ended the request's step, which cost `step_s`, take a new turn for it without paying twice."""
        if not self.step_s:
            self.charge(-step_s)
            await self.turn(step_s)

    async def _wait_without_turn(self, wait: Awaitable[None]) -> None:
        """End the request's step, await `wait`, and count its duration as waiting time of the request."""
        self.end_turn()
        started_at = monotonic()
        try:
            await wait
        finally:
            self._unreported_wait_s += monotonic() - started_at

    # --- rate limits and usage

    async def throttle(
        self, requests: float, size_bytes: int = 0, *, may_reject: bool = False
    ) -> None:
        """Wait until the rate limits of the tenant and the bucket allow this many more requests and bytes.

        If a limit applies, the request's step ends first. With `may_reject`, a long wait raises `SlowDown`.
        """
        meter = self.meter
        if meter is not None and meter.is_limited and (requests or size_bytes):
            await self._wait_without_turn(meter.pace(requests, size_bytes, may_reject=may_reject))

    def count(self, size_bytes: int) -> None:
        """Count a transferred piece of a body for the usage statistics.

        A single small piece is reported when the request ends. Anything more is reported at once, so that a long transfer shows
        while it runs.
        """
        has_earlier_piece = self._unreported_bytes > 0
        self._unreported_bytes += size_bytes
        if has_earlier_piece or size_bytes > SMALL_BYTES_MAX:
            self.report()

    def report(self, requests: int = 0, rejected: int = 0) -> None:
        """Add the bytes, the cost and the waiting time since the last report to the meter, if the request has one.

        The last report of a request passes `requests=1`, and also `rejected=1` if the response was `SlowDown`.
        """
        if self.meter is None:
            return
        cost_s = self.spent_s - self._reported_cost_s
        self.meter.record(
            requests, self._unreported_bytes, cost_s, self._unreported_wait_s, rejected
        )
        self._reported_cost_s = self.spent_s
        self._unreported_wait_s = 0.0
        self._unreported_bytes = 0

    # --- memory

    @property
    def memory(self) -> MemoryBudget:
        """The budget from which the ticket reserves. A closed ticket, such as that of jobs, uses the process's `BUDGET`."""
        return self._scheduler.memory if self.is_open else BUDGET.get()

    def hold(self, use: Use) -> Hold:
        """Return an empty hold whose owner is the request's lane. The caller releases it."""
        return self.memory.hold(self.lane, use)

    async def take(self, hold: Hold, size: int, *, may_reject: bool = True) -> None:
        """Grow an empty hold to `size` bytes. If that needs a wait, the request's step ends first.

        With `may_reject`, this raises `SlowDown` if the wait reaches `WAIT_S_MAX`, or if the client has left meanwhile. A job
        waits without a time limit.
        """
        if hold.try_resize(size):
            return
        timeout_s = WAIT_S_MAX if self.is_open and may_reject else None
        try:
            async with asyncio.timeout(timeout_s):
                await self._wait_without_turn(hold.take(size))
        except TimeoutError:
            raise SlowDown("other requests use all of the memory") from None
        if may_reject and self.is_abandoned():
            raise SlowDown("the client closed the connection while the request waited")

    async def take_spare(self, hold: Hold, size: int) -> bool:
        """Try to grow an empty hold of spare memory for a block that has yet to arrive, and return whether that succeeded.

        This waits for at most `LONG_WAIT_S`. It does not wait at all if the previous attempt of any request has failed, because
        slow clients then have the spare memory.
        """
        fits_at_once = hold.try_resize(size)
        if not fits_at_once and not self._scheduler.is_spooling:
            with suppress(TimeoutError):
                async with asyncio.timeout(LONG_WAIT_S):
                    await hold.take(size)
        has_memory = hold.size > 0
        self._scheduler.is_spooling = not has_memory
        return has_memory

    async def reserve(self, size: int, *, owner: object | None = None) -> None:
        """Hold at least `size` bytes until the request ends. For a closed ticket, this does nothing.

        The call that creates the request's hold may wait, and can raise `SlowDown`. It also decides whose share of the budget
        the hold uses: that of `owner`, by default of the request's lane. Later calls ignore `owner`. They grow the hold at once,
        because requests that hold memory while they wait for more could block each other.
        """
        if self._needed_hold is not None:
            self.count_held(size)
            return
        if not size or not self.is_open:
            return
        if owner is None:
            owner = self.lane
        step_s = self.step_s
        self._needed_hold = self.memory.hold(owner, Use.CLIENT)
        await self.take(self._needed_hold, size)
        await self._resume_step(step_s)

    def count_held(self, size: int) -> None:
        """Hold at least `size` bytes until the request ends, without a check or a wait.

        This is for memory whose size was not known in advance. If it exceeds the budget, later requests wait.
        """
        if not self.is_open:
            return
        if self._needed_hold is None:
            self._needed_hold = self.hold(Use.CLIENT)
        if size > self._needed_hold.size:
            self._needed_hold.resize(size)

    def try_reserve(self, size: int) -> bool:
        """Hold `size` more bytes of spare memory until the request ends, if that much is free. Return whether it was.

        A closed ticket, such as that of a job, counts nothing and always gets True.
        """
        if not self.is_open:
            return True
        if self._spare_hold is None:
            self._spare_hold = self.hold(Use.SPARE)
        return self._spare_hold.try_resize(self._spare_hold.size + size)

    def close(self, *, is_download: bool = False) -> None:
        """End the request: leave the fair queue, and release the memory that was held until its end.

        If the client has left, the queue takes that as a sign that requests wait too long. Downloads are exempt, because clients
        often leave one that has begun.
        """
        has_given_up = not is_download and self.is_abandoned()
        self._scheduler.leave(self, has_given_up=has_given_up)
        if self._needed_hold is not None:
            self._needed_hold.release()
        if self._spare_hold is not None:
            self._spare_hold.release()
        self.is_open = False
        self.client = None
        self.meter = None


def _ticket_for_jobs() -> Ticket:
    """Return the ticket for code that runs outside any request. It is closed, so it never waits for a turn or a rate limit."""
    ticket = Ticket(Scheduler(BUDGET.get()), tenant="", client=None, is_large=True)
    ticket.close()
    return ticket


_FOR_JOBS: Final = _ticket_for_jobs()
CURRENT: Final[ContextVar[Ticket]] = ContextVar("ticket", default=_FOR_JOBS)
"""The ticket of the running request, or a closed one outside any request."""
