"""Fair queueing of the steps of requests on one event loop.

A request runs as a series of *steps*, each with an estimated cost. A step needs a *turn*, and holds it until the request takes
its next turn, waits for its client, or ends. Each tenant has two *lanes*, for small and for large requests. Two rules decide
whether a step starts or waits in its lane:

- One iteration of the event loop starts only a *slice* of work. A longer step is followed by iterations that start nothing.
  So the queue forms here and not in the loop, where heartbeats, probes and other tenants would wait behind it.
- A lane has at most a *window* of work in service. That bounds its share of the threads, the drives and the commit queue.

Waiting steps start in the order of their tenants' recent usage. Both bounds are wide while only one lane is in use.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Iterator
from time import monotonic
from typing import Final, NamedTuple, Protocol, TypeAlias

from objstore import machine
from objstore.model.errors import SlowDown

__all__ = ["PATIENCE_S", "WAIT_S_MAX", "Client", "Lane", "LaneName", "Request", "Turns"]

LaneName: TypeAlias = tuple[str, str]
"""A tenant, and `small` or `large`."""

WAIT_S_MAX: Final = 25.0
"""A request that has not begun is rejected after this time. The shortest read timeout of the AWS SDKs is 30 s."""
_STORM_WAIT_S_MAX: Final = 5.0
_STORM_CLIENTS: Final = 8
"""When this many clients of a lane have recently given up, its newest requests start first, because those can still succeed."""
PATIENCE_S: Final = 0.5
"""Only a request that has waited this long is dropped for a closed connection. Some clients close their half and still read."""

_SLICE_ALONE_S: Final = 0.016
_SLICE_SHARED_S: Final = 0.0005
_WINDOW_ALONE_S: Final = 0.128
_WINDOW_SHARED_S: Final = 0.016
_WINDOW_S_MIN: Final = 0.0005
_EXPRESS_STEPS: Final = 8
"""The small steps of light lanes that may exceed a slice."""
_HEAD_START_S: Final = 0.15
"""A request that has begun goes before new ones until it has cost this much, so that overload does not leave all half done."""
_STUCK_S: Final = 1.0
"""A step that takes longer, as on a hung drive, no longer counts toward its window."""

_PERIOD_S: Final = 0.125
_USAGE_KEPT: Final = 0.75
_LEFT_KEPT: Final = 0.97
_RECENT_S: Final = 3.0
_MEAN_S: Final = _PERIOD_S / (1 - _USAGE_KEPT)
"""Aged sums, divided by this, are rates."""
_LOADED_STEPS: Final = 0.25
_EAGER_STEPS: Final = ((0.7, 0.5), (0.3, 1.5))
"""Pairs of how busy the process is, and the mean number of steps in service from which a lane then counts as eager.

An eager lane would do more if its requests finished sooner. Holding others back for it leaves capacity unused.
"""
_SLOW_STEP_S: Final = 0.008
_SLOW_OWN_STEP_S: Final = 0.05
"""In a busy process, small steps that take so long hold back heavier tenants, or the large requests of their own tenant."""
_AHEAD_RATIO: Final = 1.15
_WINDOW_STEP: Final = 1.4


class Client(Protocol):
    """The connection of a request."""

    def has_left(self) -> bool: ...

    def give_way(self) -> bool:
        """Return whether connections or their buffers are short. If so, the request is to be rejected."""
        ...


class _Tenant:
    __slots__ = ("large", "small", "usage_s")

    def __init__(self) -> None:
        self.small = Lane(self)
        self.large = Lane(self)
        self.usage_s = 0.0
        """The cost of its steps, in which older ones count less."""


class Lane:
    """The small or the large requests of one tenant."""

    __slots__ = (
        "begun", "left", "load_s", "open_count", "own_window_s", "queue", "served", "served_s", "serving", "tenant", "usage_s",
        "used_at", "window_s",
    )  # fmt: skip

    def __init__(self, tenant: _Tenant) -> None:
        self.tenant = tenant
        self.usage_s = self.load_s = self.used_at = 0.0
        self.served = self.served_s = 0.0
        """The number and the duration of its steps, aged like the usage."""
        self.left = 0.0
        """The clients that gave up, in which earlier ones count less."""
        self.own_window_s = self.window_s = _WINDOW_SHARED_S
        """What this process finds fair, and the least of that and what other processes do."""
        self.open_count = 0
        self.serving: dict[Request, None] = {}
        """Oldest first."""
        self.begun: deque[_Waiter] = deque()
        self.queue: deque[_Waiter] = deque()

    @property
    def is_held_back(self) -> bool:
        return self.window_s < _WINDOW_SHARED_S

    @property
    def is_loaded(self) -> bool:
        return self.served_s > _LOADED_STEPS * _MEAN_S or bool(self.queue or self.begun)

    def is_slower_than(self, step_s: float) -> bool:
        return self.served > _USAGE_KEPT**8 and self.served_s > step_s * self.served

    def rank(self) -> tuple[float, float]:
        return self.tenant.usage_s, self.usage_s


class Request:
    """The state that `Turns` keeps for one request."""

    __slots__ = ("client", "lane", "spent_s", "step_at", "step_s")

    lane: Lane
    client: Client | None
    spent_s: float
    step_at: float
    step_s: float
    """The cost of the step in service, or 0."""


class _Waiter(NamedTuple):
    turn: asyncio.Future[str]
    """The reason for a rejection, or an empty text. An exception here would form a cycle with the request's buffers."""
    request: Request
    cost_s: float
    since: float
    may_reject: bool


class Turns:
    """Grants the turns of one process."""

    def __init__(self) -> None:
        self.is_shared = False
        """Whether the narrow bounds apply: several lanes were used recently, or clients are giving up."""
        self.charged_s = self.waited_s = 0.0
        self.is_loaded = asyncio.Event()
        """Set while `own_windows` has something to say."""
        self.other_windows: dict[LaneName, float] = {}
        """The windows to which other processes have narrowed lanes."""
        self._tenants: dict[str, _Tenant] = {}
        self._waiting: dict[Lane, None] = {}
        self._last: Lane | None = None
        self._credit_s = _SLICE_ALONE_S
        self._express = _EXPRESS_STEPS
        self._released_count = self._serving_count = 0
        self._busy_s = self._busy_at = self._period_at = self._cpu_s = 0.0
        self._is_release_due = self._is_review_due = False

    @property
    def busy_s(self) -> float:
        """The total time in which at least one step was in service."""
        return self._busy_s + (monotonic() - self._busy_at if self._serving_count else 0.0)

    @property
    def waiting_count(self) -> int:
        return sum(len(lane.begun) + len(lane.queue) for lane in self._waiting)

    def lane_of(self, tenant: str, *, is_large: bool) -> Lane:
        """Return a lane. It is kept while its `open_count` is positive."""
        if (now := monotonic()) - self._period_at > _PERIOD_S:
            self._end_period(now)
        found = self._tenants.get(tenant)
        if found is None:
            found = self._tenants[tenant] = _Tenant()
        return found.large if is_large else found.small

    def try_start(self, request: Request, cost_s: float) -> bool:
        """End the request's step, and start its next one if that need not wait."""
        if request.step_s:
            self.end(request)
        lane = request.lane
        window_s = self._window_s(lane) if self.is_shared else _WINDOW_ALONE_S
        if lane.load_s >= window_s or lane in self._waiting:
            return False
        if self._credit_s <= 0:
            last = self._last
            is_light = last is not None and lane is lane.tenant.small and lane.rank() < last.rank()
            if not (is_light and self._express):
                return False
            self._express -= 1
            self._release_soon()
        elif self._credit_s < _SLICE_ALONE_S / 2 and not self.is_shared:
            self._release_soon()  # Renew the credit before a request has to wait for it.
        self._start(request, cost_s, monotonic())
        return True

    async def wait(self, request: Request, cost_s: float, *, may_reject: bool) -> None:
        """Wait for a turn. With `may_reject`, raises `SlowDown` instead of waiting in vain."""
        lane, loop = request.lane, asyncio.get_running_loop()
        waiter = _Waiter(loop.create_future(), request, cost_s, monotonic(), may_reject)
        has_head_start = not may_reject and 0 < request.spent_s < _HEAD_START_S
        (lane.begun if has_head_start else lane.queue).append(waiter)
        self._waiting[lane] = None
        self._release_soon()
        if not self._is_review_due:
            self._is_review_due = True
            loop.call_later(_PERIOD_S, self._review)
        try:
            if reason := await waiter.turn:
                raise SlowDown(reason)
        finally:
            self.waited_s += monotonic() - waiter.since

    def end(self, request: Request) -> None:
        """End the step that a request has in service."""
        lane, now = request.lane, monotonic()
        del lane.serving[request]
        lane.load_s = lane.load_s - request.step_s if lane.serving else 0.0
        lane.served += 1
        lane.served_s += now - request.step_at
        request.step_s = 0.0
        self._serving_count -= 1
        if not self._serving_count:
            self._busy_s += now - self._busy_at
        if lane in self._waiting:
            self._release_soon()

    def charge(self, request: Request, cost_s: float) -> None:
        """Add to the usage of a request, or correct an estimate with a negative cost."""
        lane = request.lane
        request.spent_s += cost_s
        lane.usage_s += cost_s
        lane.tenant.usage_s += cost_s
        self.charged_s += cost_s
        self._credit_s -= cost_s

    def _start(self, request: Request, cost_s: float, now: float) -> None:
        if request.step_s:  # Several tasks of the request waited.
            self.end(request)
        lane = request.lane
        request.step_s, request.step_at = cost_s, now
        lane.serving[request] = None
        lane.load_s += cost_s
        self.charge(request, cost_s)
        if not self._serving_count:
            self._busy_at = now
        self._serving_count += 1
        if lane is lane.tenant.large:
            lane.used_at = now
            self._last = lane

    def _window_s(self, lane: Lane) -> float:
        if not self.is_shared:
            return _WINDOW_ALONE_S
        window_s = min(lane.window_s, 2 * _WINDOW_SHARED_S / (len(self._waiting) or 1))
        return window_s if lane is lane.tenant.large else window_s / 2

    def _release_soon(self) -> None:
        if not self._is_release_due:
            self._is_release_due = True
            asyncio.get_running_loop().call_soon(self._release)

    def _release(self) -> None:
        """Start one slice of the waiting steps. This runs at most once in an iteration of the event loop."""
        self._is_release_due = False
        slice_s = _SLICE_SHARED_S if self.is_shared else _SLICE_ALONE_S
        self._credit_s = min(self._credit_s + slice_s, slice_s)
        self._express = _EXPRESS_STEPS
        if self._credit_s > 0:
            now = monotonic()
            for lane in sorted(self._waiting, key=Lane.rank):
                self._release_from(lane, now)
                if self._credit_s <= 0:
                    break
        if self._credit_s <= 0 and self._waiting:
            self._release_soon()

    def _release_from(self, lane: Lane, now: float) -> None:
        window_s = self._window_s(lane)
        while lane.begun or lane.queue:
            if self._credit_s <= 0 or lane.load_s >= window_s:
                return
            self._released_count += 1
            if lane.begun:
                waiter = lane.begun.popleft()
            elif lane.left >= _STORM_CLIENTS and self._released_count % 8:
                waiter = lane.queue.pop()
            else:
                waiter = lane.queue.popleft()
            if _still_waits(waiter, now):
                waiter.turn.set_result("")
                self._start(waiter.request, waiter.cost_s, now)
                self._last = lane
        del self._waiting[lane]

    def _review(self) -> None:
        """Reject requests that wait in vain, and stop counting stuck steps. This repeats while any step waits."""
        now = monotonic()
        if now - self._period_at > _PERIOD_S:
            self._end_period(now)
        for lane in self._waiting:
            while lane.queue and not _still_waits(lane.queue[0], now):
                lane.queue.popleft()
            for request in [one for one in lane.serving if now - one.step_at > _STUCK_S]:
                self.end(request)
        self._is_review_due = bool(self._waiting)
        if self._waiting:
            self._release_soon()
            asyncio.get_running_loop().call_later(_PERIOD_S, self._review)

    def own_windows(self) -> dict[LaneName, float | None]:
        """Return the lanes with much work, and their windows if this process holds them back."""
        if (now := monotonic()) - self._period_at > _PERIOD_S:
            self._end_period(now)
        return {
            name: lane.own_window_s if lane.own_window_s < _WINDOW_SHARED_S else None
            for name, lane in self._lanes()
            if lane.is_loaded
        }

    def _lanes(self) -> Iterator[tuple[LaneName, Lane]]:
        for name, tenant in self._tenants.items():
            yield (name, "small"), tenant.small
            yield (name, "large"), tenant.large

    def _end_period(self, now: float) -> None:
        """Adjust the windows, age the sums, and forget idle tenants."""
        period_s, self._period_at = now - self._period_at, now
        self._balance(period_s)
        periods = period_s / _PERIOD_S
        kept, left_kept, used_count = _USAGE_KEPT**periods, _LEFT_KEPT**periods, 0
        for name, tenant in list(self._tenants.items()):
            tenant.usage_s *= kept
            is_needed = False
            for lane in (tenant.small, tenant.large):
                lane.usage_s *= kept
                lane.served *= kept
                lane.served_s *= kept
                lane.left *= left_kept
                is_used = now - lane.used_at < _RECENT_S
                used_count += is_used + (lane.left >= _STORM_CLIENTS)
                is_needed = is_needed or is_used or lane.open_count > 0
            if tenant.small.is_loaded or tenant.large.is_loaded:
                self.is_loaded.set()
            if not is_needed:
                del self._tenants[name]
        self.is_shared = used_count > 1 or bool(self.other_windows)

    def _balance(self, period_s: float) -> None:
        """While the process is busy, narrow the windows of lanes that get more than one that suffers.

        A tenant with few connections never waits for a turn. Only shorter queues below the scheduler help it.
        """
        busy, before_s = 0.0, self._cpu_s
        self._cpu_s = machine.wanted_cpu_s() if self.is_shared else math.inf
        if self.is_shared:
            busy = (self._cpu_s - before_s) / period_s
        is_busy = busy > _EAGER_STEPS[0][0]
        eager_s = _MEAN_S * next((steps for share, steps in _EAGER_STEPS if busy > share), math.inf)
        suffering = (
            one.usage_s
            for one in self._tenants.values()
            if one.small.served_s + one.large.served_s > eager_s
            or (is_busy and one.small.is_slower_than(_SLOW_STEP_S))
        )
        least_s = min(suffering, default=math.inf)
        for name, lane in self._lanes():
            tenant, small = lane.tenant, lane.tenant.small
            is_in_the_way = (
                is_busy
                and lane.usage_s > _AHEAD_RATIO * small.usage_s
                and small.is_slower_than(_SLOW_OWN_STEP_S)
            )
            if is_in_the_way or tenant.usage_s > _AHEAD_RATIO * least_s:
                lane.own_window_s = max(_WINDOW_S_MIN, lane.own_window_s / _WINDOW_STEP)
            elif tenant.usage_s <= least_s:
                lane.own_window_s = min(_WINDOW_SHARED_S, lane.own_window_s * _WINDOW_STEP)
            lane.window_s = min(lane.own_window_s, self.other_windows.get(name, math.inf))


def _still_waits(waiter: _Waiter, now: float) -> bool:
    """Reject a request whose client has left or that has waited too long. Return whether it still wants its turn."""
    turn, request, _, since, may_reject = waiter
    if turn.done():
        return False
    is_storm = request.lane.left >= _STORM_CLIENTS
    if not (is_storm or (may_reject and now - since > PATIENCE_S)):
        return True
    if may_reject and now - since > (_STORM_WAIT_S_MAX if is_storm else WAIT_S_MAX):
        turn.set_result("the request waited too long behind others of its tenant")
    elif request.client is not None and request.client.has_left():
        turn.set_result("the client closed the connection while the request waited")
    return not turn.done()
