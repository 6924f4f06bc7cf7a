"""Fair queueing by virtual time, for the steps of requests on one event loop.

A request runs as a series of *steps*, each with an estimated cost. A step needs a *turn*, and holds it until the request takes
its next turn, waits for its client, or ends. Each tenant has two *lanes*, for small and for large requests. A lane's virtual time
is the cost of its steps so far, and the lane with the earliest time goes first. A step waits for two reasons:

- One iteration of the event loop starts only a *slice* of work, and the next iteration follows at once. So the queue forms
  here and not in the loop, where heartbeats, probes and other tenants would wait behind it.
- The work in service has reached its limit (see `concurrency`).
"""

from __future__ import annotations

import asyncio
from bisect import insort
from collections import deque
from collections.abc import Awaitable, Callable
from math import inf
from time import monotonic
from typing import Final, NamedTuple, Protocol

from objstore.model.errors import SlowDown
from objstore.runtime.tasks import until_tick
from objstore.scheduling.concurrency import TICK_S, Limits, Sample, Samples

__all__ = ["LONG_WAIT_S", "WAIT_S_MAX", "Client", "FairQueue", "Lane", "Request"]

WAIT_S_MAX: Final = 25.0
"""A request that has not begun is rejected after this time. The shortest read timeout of the AWS SDKs is 30 s."""
LONG_WAIT_S: Final = 0.25
"""After such a wait, a request is authorized again, or dropped if its client has closed the connection."""
_SLICE_S: Final = 0.016
_SHARED_SLICE_S: Final = 0.0005
"""Applies while lanes alternate, because a request needs several iterations of the loop. Then the slice grows again."""
_LOAD_S_MAX: Final = 0.128
"""The most work in service, which keeps the catalog's queues below their bounds."""
_BURST_S: Final = 0.15
"""The work for which an idle lane goes before the others, and a request that has begun before the new ones of its lane."""
_RETRIES: Final = 8
"""For each client that gave up waiting, so many of the newest requests go first, with that much less work in service."""
_STUCK_S: Final = 5.0
"""A step that takes longer, as on a hung drive, no longer counts as in service."""


class Client(Protocol):
    """The connection of a request."""

    def has_left(self) -> bool: ...

    def shed_if_overloaded(self) -> bool:
        """If connections or their buffers are short, close this one after its response, and return True."""
        ...


class _Tenant:
    __slots__ = ("large", "small", "time_s")

    def __init__(self) -> None:
        self.small, self.large = Lane(self), Lane(self)
        self.time_s = -inf


class Lane:
    """The small or the large requests of one tenant."""

    def __init__(self, tenant: _Tenant) -> None:
        self.tenant = tenant
        self.time_s = self.load_s = 0.0
        self.limit_s = inf
        self.open_count = self.closed_count = self.limited_count = self.newest_first = 0
        self.done_s = self.load_integral = self.steps_integral = 0.0
        """Sums over this tick. A step in service counts as half done."""
        self.serving: set[Request] = set()
        self.begun: deque[_Waiter] = deque()
        self.queue: deque[_Waiter] = deque()

    def rank(self) -> tuple[float, float]:
        return self.tenant.time_s, self.time_s

    def end_tick(self, length_s: float) -> Sample:
        sums = max(0, self.done_s), self.load_integral, self.steps_integral, self.closed_count
        done, load, steps, closed = (one / length_s for one in sums)
        queued_s = max(self.load_s, sum(one.cost_s for one in self.begun + self.queue))
        sample = Sample(done, load, steps, self.open_count, closed, self.limited_count and queued_s)
        self.done_s = self.load_integral = self.steps_integral = 0.0
        self.closed_count = self.limited_count = 0
        return sample

    def pop(self) -> _Waiter:
        if self.begun:
            return self.begun.popleft()
        if self.newest_first and self.queue[0].may_reject:
            self.newest_first -= 1
            return self.queue.pop()
        return self.queue.popleft()


class Request:
    """The state that the queue keeps for one request."""

    __slots__ = ("client", "lane", "opened_at", "spent_s", "step_at", "step_s")

    def __init__(self, lane: Lane, client: Client | None = None) -> None:
        self.lane, self.client, self.opened_at = lane, client, monotonic()
        self.spent_s = self.step_at = self.step_s = 0.0
        """`step_s` is the cost of the step in service, or 0."""


class _Waiter(NamedTuple):
    turn: asyncio.Future[str]
    """The reason for a rejection, or an empty text. An exception here would form a cycle with the request's buffers."""
    request: Request
    cost_s: float
    since: float
    may_reject: bool

    def still_waits(self, now: float) -> bool:
        """Reject a request whose client has left or that has waited too long. Some clients close their half and still read."""
        if self.may_reject and now - self.since > LONG_WAIT_S and not self.turn.done():
            if now - self.since > WAIT_S_MAX:
                self.turn.set_result("the request waited too long behind others of its tenant")
            elif self.request.client is not None and self.request.client.has_left():
                self.turn.set_result("the client closed the connection while the request waited")
        return not self.turn.done()


class FairQueue:
    """Grants the turns of one process."""

    def __init__(self) -> None:
        self.charged_s = self.waited_s = 0.0
        self._has_tenants = asyncio.Event()
        self._tenants: dict[str, _Tenant] = {}
        self._waiting: dict[Lane, None] = {}
        self._serving: set[Lane] = set()
        self._last_large = self._last_closed = _Tenant().large
        self._credit_s, self._passed_s = _SLICE_S, 0.0
        self._time_s = self._load_s = self._switched_s = self._busy_s = self._busy_at = 0.0
        self._is_release_due = self._is_review_due = False

    @property
    def busy_s(self) -> float:
        """The total time in which at least one step was in service."""
        return self._busy_s + (monotonic() - self._busy_at if self._serving else 0.0)

    def join(self, tenant: str, *, is_large: bool) -> Lane:
        """Return the lane of a new request, which must `leave`."""
        if (found := self._tenants.get(tenant)) is None:
            found = self._tenants[tenant] = _Tenant()
            self._has_tenants.set()
        lane = found.large if is_large else found.small
        lane.open_count += 1
        return lane

    def leave(self, request: Request, *, has_given_up: bool) -> None:
        self.end(request)
        lane, large = request.lane, self._last_large
        lane.open_count -= 1
        lane.closed_count += 1
        lane.newest_first = min(lane.newest_first + _RETRIES * has_given_up, len(lane.queue))
        if lane is not self._last_closed or (lane is not large and large.done_s):
            self._last_closed, self._switched_s = lane, self.charged_s

    def try_start(self, request: Request, cost_s: float) -> bool:
        """End the request's step, and start its next one if that need not wait."""
        if request.step_s:
            self.end(request)
        lane = request.lane
        if lane in self._waiting or not self._has_room(lane):
            return False
        if self._credit_s <= 0:
            # A small step that would go first anyway does not wait for the slice in which a large one follows it.
            is_first = lane is lane.tenant.small and lane.rank() < self._last_large.rank()
            if not is_first or self._passed_s > _SLICE_S:
                return False
            self._passed_s += cost_s
        if self._credit_s < _SLICE_S / 2:
            self._release_soon()  # Renew the credit before a request has to wait for it.
        self._start(request, cost_s, monotonic())
        return True

    async def wait(self, request: Request, cost_s: float, *, may_reject: bool) -> None:
        """Wait for a turn. With `may_reject`, raises `SlowDown` instead of waiting in vain."""
        lane, loop = request.lane, asyncio.get_running_loop()
        waiter = _Waiter(loop.create_future(), request, cost_s, monotonic(), may_reject)
        if may_reject or request.spent_s > _BURST_S:
            lane.queue.append(waiter)
        else:  # The oldest request goes first, so that overload does not leave all half done.
            insort(lane.begun, waiter, key=lambda one: one.request.opened_at)
        self._waiting[lane] = None
        self._release_soon()
        if not self._is_review_due:
            self._is_review_due = True
            loop.call_later(LONG_WAIT_S, self._review)
        try:
            if reason := await waiter.turn:
                raise SlowDown(reason)
        finally:
            self.waited_s += monotonic() - waiter.since

    def end(self, request: Request) -> None:
        """End the step that a request has in service, if any."""
        if not (cost_s := request.step_s):
            return
        lane, now, request.step_s = request.lane, monotonic(), 0.0
        lane.serving.remove(request)
        lane.load_s -= cost_s
        lane.done_s += cost_s / 2
        lane.steps_integral += now - request.step_at
        lane.load_integral += (now - request.step_at) * cost_s
        self._load_s -= cost_s
        if not lane.serving:
            self._serving.remove(lane)
            if not self._serving:
                self._busy_s += now - self._busy_at
        if self._waiting:
            self._release_soon()

    def charge(self, request: Request, cost_s: float) -> None:
        """Add to the cost of a request, or correct an estimate with a negative cost."""
        lane = request.lane
        request.spent_s += cost_s
        lane.time_s += cost_s
        lane.tenant.time_s += cost_s
        self.charged_s += cost_s
        self._credit_s -= cost_s

    def _has_room(self, lane: Lane) -> bool:
        """A lane below its equal share always has room, because the others may be waiting for another resource."""
        if lane.load_s >= lane.limit_s and lane.serving:
            lane.limited_count += 1
            return False
        most_s = _LOAD_S_MAX / _RETRIES if lane.newest_first else _LOAD_S_MAX
        return self._load_s < most_s or lane.load_s * len(self._serving) < most_s

    def _start(self, request: Request, cost_s: float, now: float) -> None:
        lane, tenant = request.lane, request.lane.tenant
        if tenant.time_s > self._time_s:
            self._time_s = tenant.time_s
        else:
            tenant.time_s = max(tenant.time_s, self._time_s - _BURST_S)
        if lane is tenant.large:
            if lane is not self._last_large:
                self._switched_s = self.charged_s
            lane.time_s, self._last_large = max(lane.time_s, tenant.small.time_s - _BURST_S), lane
        elif lane.time_s < tenant.large.time_s - _BURST_S:
            lane.time_s = tenant.large.time_s - _BURST_S
        if not self._serving:
            self._busy_at = now
        request.step_s, request.step_at = cost_s, now
        self._serving.add(lane)
        lane.serving.add(request)
        lane.load_s += cost_s
        lane.done_s += cost_s / 2
        self._load_s += cost_s
        self.charge(request, cost_s)

    def _release_soon(self) -> None:
        if not self._is_release_due:
            self._is_release_due = True
            asyncio.get_running_loop().call_soon(self._release)

    def _release(self) -> None:
        """Start one slice of the waiting steps. This runs at most once in an iteration of the event loop."""
        self._is_release_due, now = False, monotonic()
        alone_s = self.charged_s - self._switched_s
        slice_s = min(_SLICE_S, _SHARED_SLICE_S * max(1, alone_s / _SLICE_S))
        self._credit_s, self._passed_s = min(self._credit_s, 0) + slice_s, 0.0
        for lane in sorted(self._waiting, key=Lane.rank) if self._credit_s > 0 else ():
            while (lane.begun or lane.queue) and self._credit_s > 0 and self._has_room(lane):
                if (waiter := lane.pop()).still_waits(now):
                    waiter.turn.set_result("")
                    self.end(waiter.request)  # Several tasks of one request can wait.
                    self._start(waiter.request, waiter.cost_s, now)
            if not (lane.begun or lane.queue):
                del self._waiting[lane]
        if self._credit_s <= 0 and self._waiting:
            self._release_soon()

    def _review(self) -> None:
        """Reject requests that wait in vain, and stop counting stuck steps. This repeats while any step waits."""
        now = monotonic()
        for lane in self._waiting:
            while lane.queue and not lane.queue[0].still_waits(now):
                lane.queue.popleft()
        self._end_stuck_steps()
        self._is_review_due = bool(self._waiting)
        if self._waiting:
            self._release_soon()
            asyncio.get_running_loop().call_later(LONG_WAIT_S, self._review)

    def _end_stuck_steps(self) -> None:
        """Cover every lane, because a step in service reduces the share of the others even if its own lane has no waiter."""
        begun_by = monotonic() - _STUCK_S
        stuck = [one for lane in self._serving for one in lane.serving if one.step_at < begun_by]
        for request in stuck:
            self.end(request)

    async def follow_limit(self, report: Callable[[Samples], Awaitable[Limits]]) -> None:
        """While the process is busy, report its lanes and apply their limits. Forget idle tenants."""
        since = monotonic()
        while await self._has_tenants.wait():
            await asyncio.sleep(until_tick(TICK_S))
            self._end_stuck_steps()  # Otherwise they would count as client load, which slows background jobs.
            lanes = {
                (name, lane is tenant.large): lane
                for name, tenant in self._tenants.items()
                for lane in (tenant.small, tenant.large)
                if lane.open_count or lane.closed_count or lane.done_s
            }
            self._tenants = {name: lane.tenant for (name, _), lane in lanes.items()}
            if not lanes:
                self._has_tenants.clear()
            length_s, since = monotonic() - since, monotonic()
            samples = {name: lane.end_tick(length_s) for name, lane in lanes.items()}
            is_busy = self._serving or any(one.steps > 1 / 2 for one in samples.values())
            limits = await report(samples) if samples and is_busy else {}
            for name, tenant in self._tenants.items():
                tenant.small.limit_s = limits.get((name, False), inf)
                tenant.large.limit_s = limits.get((name, True), inf)
