"""Fair queueing by virtual time, for the steps of requests on one event loop.

A request runs as a series of *steps*, each with an estimated cost in seconds. A step needs a *turn*. It is then *in service*
until the request takes its next turn, waits for its client, or ends. The *load* is the cost of the steps in service.

Each tenant has two *lanes*, for small and for large requests. The *virtual time* of a tenant or a lane is the cost of its steps
so far. The tenant with the earliest virtual time goes first, and of its lanes the earlier one. A step waits for two reasons:

- One iteration of the event loop starts only a *slice* of work, and the next iteration follows at once. So the queue forms
  here and not in the loop, where heartbeats, probes and other tenants would wait behind it.
- The load has reached a limit: the fixed one of the process, or the adaptive one of the lane (see `concurrency`).

Every request passes through `join`, `try_start`, `end` and `leave`, so these avoid function calls where they can.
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
from objstore.scheduling.concurrency import TICK_S, LaneName, Limits, Sample, Samples

__all__ = ["LONG_WAIT_S", "WAIT_S_MAX", "Client", "FairQueue", "Lane", "Request"]

WAIT_S_MAX: Final = 25.0
"""A request that has not begun is rejected after this time. The shortest read timeout of the AWS SDKs is 30 s."""
LONG_WAIT_S: Final = 0.25
"""After a wait of this length, a request is authorized again, or dropped if its client has closed the connection."""

_SLICE_S_MAX: Final = 0.016
"""The most work that one iteration of the event loop starts. It bounds the delay of heartbeats and probes."""
_SLICE_S_MIN: Final = 0.0005
"""The slice while lanes alternate. It is short, because a request waits for one slice in each of several loop iterations."""
_RENEWAL_S: Final = _SLICE_S_MAX / 2
"""When less than this remains of the slice, the next one is scheduled, so that a request need not wait for it."""

_LOAD_S_MAX: Final = 0.128
"""The most work in service, which keeps the catalog's queues below their bounds."""
_NEWEST_FIRST_LOAD_S_MAX: Final = _LOAD_S_MAX / 8
"""The same for a lane whose clients give up waiting. With less work in service, a request can finish in time."""
_NEWEST_FIRST_REQUESTS: Final = 8
"""For each client that gave up waiting, this many of the lane's newest requests go first, because those can still succeed."""

_HEAD_START_S: Final = 0.15
"""The most work for which a tenant or lane that was idle goes before the others. Without a bound, it could save up its share."""
_PRIORITY_WORK_S: Final = 0.15
"""Until it has cost this much, a request that has begun goes before the new ones of its lane.

Without this bound, long transfers would keep new requests waiting.
"""
_STUCK_S: Final = 5.0
"""A step that takes longer, as on a hung drive, no longer counts as in service, so that it does not block other steps."""
_BUSY_STEPS_MIN: Final = 0.5
"""A process counts as busy if a lane had more than this many steps in service on average. Idle processes send no reports."""


class Client(Protocol):
    """The connection of a request."""

    def has_left(self) -> bool:
        """Return whether the client has closed the connection."""
        ...

    def shed_if_overloaded(self) -> bool:
        """If the server is short of connections or their buffers, close this one after its response, and return True."""
        ...


class _Tenant:
    """The two lanes of one tenant, and the virtual time of both together."""

    __slots__ = ("large", "small", "virtual_time_s")

    def __init__(self) -> None:
        self.small = Lane(self)
        self.large = Lane(self)
        self.virtual_time_s = -inf


class Lane:
    """The small or the large requests of one tenant."""

    def __init__(self, tenant: _Tenant) -> None:
        self.tenant = tenant
        self.virtual_time_s = 0.0
        self.open_count = 0
        """The number of requests in flight."""

        self.serving: set[Request] = set()
        """The requests that have a step in service."""
        self.load_s = 0.0
        """The cost of the steps in service."""
        self.limit_s = inf
        """The load at which no further step starts. `concurrency` adapts it."""

        self.priority_queue: deque[_Waiter] = deque()
        """The waiting steps of requests that have begun and have cost little so far, the oldest request first."""
        self.queue: deque[_Waiter] = deque()
        """The other waiting steps, in order of arrival."""
        self.newest_first_count = 0
        """How many more steps are taken from the end of `queue`, because clients have given up waiting."""

        # The remaining counters cover the current tick.
        self.done_s = 0.0
        """The cost of the work done. Half of a step's cost counts at its start, and half at its end."""
        self.steps_integral = 0.0
        """The sum of the durations of the steps that have ended."""
        self.load_integral = 0.0
        """The same, with each duration multiplied by the step's cost."""
        self.closed_count = 0
        """The number of requests that have ended."""
        self.was_limited = False
        """Whether `limit_s` has held a step back."""

    def rank(self) -> tuple[float, float]:
        """Return the lane's sort key: its tenant's virtual time, and then its own. The lane with the lowest key goes first."""
        return self.tenant.virtual_time_s, self.virtual_time_s

    def end_tick(self, length_s: float) -> Sample:
        """Return the lane's mean activity during the tick of `length_s` that ends now, and reset the counters for the next."""
        limited_s: float = 0
        if self.was_limited:
            waiting_s = sum(waiter.cost_s for waiter in self.priority_queue + self.queue)
            limited_s = max(self.load_s, waiting_s)
        sample = Sample(
            # The correction of an estimate can make `done_s` negative.
            throughput=max(0, self.done_s) / length_s,
            load_s=self.load_integral / length_s,
            steps=self.steps_integral / length_s,
            open_count=self.open_count,
            closed_per_s=self.closed_count / length_s,
            limited_s=limited_s,
        )
        self.done_s = 0.0
        self.steps_integral = 0.0
        self.load_integral = 0.0
        self.closed_count = 0
        self.was_limited = False
        return sample

    def pop_next_waiter(self) -> _Waiter:
        """Remove and return the waiting step that goes next. The lane must have one."""
        if self.priority_queue:
            return self.priority_queue.popleft()
        # While clients give up, the newest request has the best chance to finish in time. It does not
        # overtake if the oldest step belongs to a request that has begun and so cannot be rejected.
        if self.newest_first_count and self.queue[0].may_reject:
            self.newest_first_count -= 1
            return self.queue.pop()
        return self.queue.popleft()


class Request:
    """The state that the queue keeps for one request."""

    __slots__ = ("client", "lane", "opened_at", "spent_s", "step_s", "step_started_at")

    def __init__(self, lane: Lane, client: Client | None = None) -> None:
        self.lane = lane
        self.client = client
        """The request's connection, or None if it has none."""
        self.opened_at = monotonic()
        self.spent_s = 0.0
        """The cost of all its steps so far."""
        self.step_s = 0.0
        """The cost of its step in service, or 0 if it has none."""
        self.step_started_at = 0.0


class _Waiter(NamedTuple):
    """A step that waits for its turn."""

    outcome: asyncio.Future[str]
    """Its result is empty if the step got its turn, and otherwise the reason for its rejection.

    An exception in its place would form a reference cycle with the request's buffers.
    """
    request: Request
    cost_s: float
    queued_at: float
    may_reject: bool
    """Whether the request has changed and sent nothing yet, so that it can still get `SlowDown`."""

    def reject_if_futile(self, now: float) -> None:
        """Reject the step if that is allowed, and it has waited too long or its client has closed the connection."""
        waited_s = now - self.queued_at
        # A short wait is never ended, because some clients close their half of the connection and still read.
        if not self.may_reject or waited_s <= LONG_WAIT_S or self.outcome.done():
            return
        client = self.request.client
        if waited_s > WAIT_S_MAX:
            self.outcome.set_result("the request waited too long behind others of its tenant")
        elif client is not None and client.has_left():
            self.outcome.set_result("the client closed the connection while the request waited")


class FairQueue:
    """Grants the turns of one process."""

    def __init__(self) -> None:
        self.charged_s = 0.0
        """The total cost of all steps so far."""
        self.waited_s = 0.0
        """The total time for which steps have waited for their turns."""
        self._past_busy_s = 0.0
        """`busy_s` without the current busy period."""
        self._busy_since = 0.0

        self._tenants: dict[str, _Tenant] = {}
        self._has_tenants = asyncio.Event()
        self._waiting_lanes: dict[Lane, None] = {}
        """The lanes that have waiting steps. The dictionary serves as an ordered set."""
        self._serving_lanes: set[Lane] = set()
        """The lanes that have steps in service."""
        self._load_s = 0.0
        """The cost of the steps in service in all lanes."""
        self._virtual_time_s = 0.0
        """The latest virtual time at which any tenant has started a step."""

        self._slice_remaining_s = _SLICE_S_MAX
        """The work that may still start in the current slice. The last step can make it negative."""
        self._overtaking_s = 0.0
        """The cost of the small steps that have started although the current slice was used up."""
        placeholder = _Tenant().large
        self._last_large_lane = placeholder
        """The lane that last started a large step."""
        self._last_closed_lane = placeholder
        """The lane in which a request last ended."""
        self._charged_at_switch_s = 0.0
        """The value of `charged_s` when lanes last alternated. The slice grows with the work since then."""

        self._is_slice_scheduled = False
        self._is_review_scheduled = False

    @property
    def busy_s(self) -> float:
        """The total time in which at least one step was in service."""
        if not self._serving_lanes:
            return self._past_busy_s
        current_period_s = monotonic() - self._busy_since
        return self._past_busy_s + current_period_s

    # --- requests and their steps

    def join(self, tenant_name: str, *, is_large: bool) -> Lane:
        """Count a new request in the small or large lane of its tenant, and return that lane. The request must `leave` later."""
        tenant = self._tenants.get(tenant_name)
        if tenant is None:
            tenant = _Tenant()
            self._tenants[tenant_name] = tenant
            self._has_tenants.set()
        lane = tenant.large if is_large else tenant.small
        lane.open_count += 1
        return lane

    def leave(self, request: Request, *, has_given_up: bool) -> None:
        """End a request and its step. `has_given_up` says that its client stopped waiting for the response."""
        self.end(request)
        lane = request.lane
        lane.open_count -= 1
        lane.closed_count += 1

        # If clients give up, the lane serves some of its newest requests first, because those can still finish in time.
        if has_given_up:
            lane.newest_first_count += _NEWEST_FIRST_REQUESTS
        if lane.newest_first_count:
            lane.newest_first_count = min(lane.newest_first_count, len(lane.queue))

        # The slice is the work that one iteration of the event loop may start. It grows with the work since
        # `_charged_at_switch_s`, so setting that makes it short again, and lanes that alternate wait little for each other.
        # They alternate if the previous request ended in another lane, or if another lane has done large work (`done_s`)
        # in the current sampling period of `TICK_S`.
        large_lane = self._last_large_lane
        if lane is not self._last_closed_lane or (lane is not large_lane and large_lane.done_s):
            self._last_closed_lane = lane
            self._charged_at_switch_s = self.charged_s

    def try_start(self, request: Request, cost_s: float) -> bool:
        """End the request's current step, and start its next one if that need not wait. If this returns False, call `wait`."""
        if request.step_s:
            self.end(request)
        lane = request.lane
        if lane in self._waiting_lanes or not self._has_room(lane):
            return False
        if self._slice_remaining_s <= 0:
            # The slice is used up. A small step may still overtake if it would go before the large
            # steps of the next slice anyway. At most one full slice of work overtakes in this way.
            goes_first = lane is lane.tenant.small and lane.rank() < self._last_large_lane.rank()
            if not goes_first or self._overtaking_s > _SLICE_S_MAX:
                return False
            self._overtaking_s += cost_s
        if self._slice_remaining_s < _RENEWAL_S:
            self._schedule_slice()
        self._start(request, cost_s, monotonic())
        return True

    async def wait(self, request: Request, cost_s: float, *, may_reject: bool) -> None:
        """Queue a step of the request, and return when it has started.

        With `may_reject`, this raises `SlowDown` if the step waits for `WAIT_S_MAX`, or if its client closes the connection.
        """
        loop = asyncio.get_running_loop()
        lane = request.lane
        waiter = _Waiter(loop.create_future(), request, cost_s, monotonic(), may_reject)
        if may_reject or request.spent_s > _PRIORITY_WORK_S:
            lane.queue.append(waiter)
        else:
            # The request has begun. The oldest such request goes first, so that overload does not leave all of them half done.
            insort(lane.priority_queue, waiter, key=lambda queued: queued.request.opened_at)
        self._waiting_lanes[lane] = None

        self._schedule_slice()
        if not self._is_review_scheduled:
            self._is_review_scheduled = True
            loop.call_later(LONG_WAIT_S, self._review_waiters)
        try:
            rejection = await waiter.outcome
            if rejection:
                raise SlowDown(rejection)
        finally:
            self.waited_s += monotonic() - waiter.queued_at

    def end(self, request: Request) -> None:
        """End the step that a request has in service, if any, so that waiting steps can take its place."""
        cost_s = request.step_s
        if not cost_s:
            return
        now = monotonic()
        request.step_s = 0.0
        lane = request.lane
        lane.serving.remove(request)
        lane.load_s -= cost_s
        self._load_s -= cost_s

        # Count the step for the lane's next sample. `_start` has counted the other half of its cost.
        duration_s = now - request.step_started_at
        lane.done_s += cost_s / 2
        lane.steps_integral += duration_s
        lane.load_integral += duration_s * cost_s

        if not lane.serving:
            self._serving_lanes.remove(lane)
            if not self._serving_lanes:
                self._past_busy_s += now - self._busy_since
        if self._waiting_lanes:
            self._schedule_slice()

    def charge(self, request: Request, cost_s: float) -> None:
        """Add a cost to a request, to the virtual times of its lane and tenant, and to the slice. A negative cost is a refund."""
        lane = request.lane
        request.spent_s += cost_s
        lane.virtual_time_s += cost_s
        lane.tenant.virtual_time_s += cost_s
        self.charged_s += cost_s
        self._slice_remaining_s -= cost_s

    def _has_room(self, lane: Lane) -> bool:
        """Return whether the limits on the load let the lane start a step. A denial by its own limit sets `was_limited`."""
        # The adaptive limit never holds back a lane that has nothing in service.
        if lane.load_s >= lane.limit_s and lane.serving:
            lane.was_limited = True
            return False
        load_s_max = _NEWEST_FIRST_LOAD_S_MAX if lane.newest_first_count else _LOAD_S_MAX
        if self._load_s < load_s_max:
            return True
        # The process is full. A lane below its equal share still has room, because the steps of the
        # other lanes may be waiting for a different resource.
        return lane.load_s * len(self._serving_lanes) < load_s_max

    def _start(self, request: Request, cost_s: float, now: float) -> None:
        """Put a step of the request into service, and charge its cost."""
        lane = request.lane
        self._catch_up(lane)
        if lane is lane.tenant.large and lane is not self._last_large_lane:
            # Large lanes alternate, so the slice becomes short again.
            self._last_large_lane = lane
            self._charged_at_switch_s = self.charged_s
        if not self._serving_lanes:
            self._busy_since = now

        request.step_s = cost_s
        request.step_started_at = now
        self._serving_lanes.add(lane)
        lane.serving.add(request)
        lane.load_s += cost_s
        self._load_s += cost_s
        lane.done_s += cost_s / 2  # `end` counts the other half.
        self.charge(request, cost_s)

    def _catch_up(self, lane: Lane) -> None:
        """Advance the virtual times of a lane and its tenant if they lag far behind, so that idle time earns only a head start.

        A tenant lags at most `_HEAD_START_S` behind the leading tenant, and a lane as much behind the other lane of its tenant.
        """
        tenant = lane.tenant
        if tenant.virtual_time_s > self._virtual_time_s:
            self._virtual_time_s = tenant.virtual_time_s  # This tenant leads.
        elif tenant.virtual_time_s < self._virtual_time_s - _HEAD_START_S:
            tenant.virtual_time_s = self._virtual_time_s - _HEAD_START_S

        other_lane = tenant.small if lane is tenant.large else tenant.large
        earliest_s = other_lane.virtual_time_s - _HEAD_START_S
        if lane.virtual_time_s < earliest_s:  # noqa: PLR1730 - `max` costs more, and every step comes here
            lane.virtual_time_s = earliest_s

    # --- slices

    def _schedule_slice(self) -> None:
        """Have the next iteration of the event loop start a slice, unless that is already scheduled."""
        if not self._is_slice_scheduled:
            self._is_slice_scheduled = True
            asyncio.get_running_loop().call_soon(self._run_slice)

    def _run_slice(self) -> None:
        """Begin a new slice, and spend it on the waiting steps in fair order.

        A slice is the work that one iteration of the event loop may start, so this runs at most once per iteration.
        """
        self._is_slice_scheduled = False
        now = monotonic()
        # What the last slice has overdrawn is deducted from this one. What it has not used is dropped.
        self._slice_remaining_s = min(self._slice_remaining_s, 0) + self._next_slice_s()
        self._overtaking_s = 0.0
        if self._slice_remaining_s > 0:
            for lane in sorted(self._waiting_lanes, key=Lane.rank):
                self._start_waiters(lane, now)
        # Steps that wait for room need no further slice yet. `end` schedules one for them.
        if self._slice_remaining_s <= 0 and self._waiting_lanes:
            self._schedule_slice()

    def _next_slice_s(self) -> float:
        """Return the size of the next slice: the cost of the steps that one iteration of the event loop may start.

        It is shortest while lanes alternate, and grows as one lane does work alone.
        """
        work_alone_s = self.charged_s - self._charged_at_switch_s
        growth = max(1, work_alone_s / _SLICE_S_MAX)
        return min(_SLICE_S_MAX, _SLICE_S_MIN * growth)

    def _start_waiters(self, lane: Lane, now: float) -> None:
        """Start waiting steps of a lane until none waits, the slice is used up, or the lane has no room."""
        while lane.priority_queue or lane.queue:
            if self._slice_remaining_s <= 0 or not self._has_room(lane):
                return
            waiter = lane.pop_next_waiter()
            waiter.reject_if_futile(now)
            if waiter.outcome.done():
                continue  # It was rejected or cancelled.
            waiter.outcome.set_result("")
            # Several tasks of one request can wait, but a request has only one step in service.
            self.end(waiter.request)
            self._start(waiter.request, waiter.cost_s, now)
        del self._waiting_lanes[lane]

    # --- periodic work

    def _review_waiters(self) -> None:
        """Reject the requests that wait in vain, and end stuck steps. This repeats every `LONG_WAIT_S` while any step waits."""
        now = monotonic()
        for lane in self._waiting_lanes:
            # Only the front of a queue is checked. The steps behind it are checked when they get there.
            while lane.queue:
                oldest = lane.queue[0]
                oldest.reject_if_futile(now)
                if not oldest.outcome.done():
                    break
                lane.queue.popleft()
        self._end_stuck_steps()
        if self._waiting_lanes:
            self._schedule_slice()
            asyncio.get_running_loop().call_later(LONG_WAIT_S, self._review_waiters)
        else:
            self._is_review_scheduled = False

    def _end_stuck_steps(self) -> None:
        """Stop counting the steps that have been in service for longer than `_STUCK_S`. Their requests keep running.

        This covers every lane, because a step in service reduces the share of the others even if its own lane has no waiter.
        """
        cutoff = monotonic() - _STUCK_S
        stuck: list[Request] = []
        for lane in self._serving_lanes:
            stuck.extend(request for request in lane.serving if request.step_started_at < cutoff)
        for request in stuck:
            self.end(request)

    async def follow_limit(self, report: Callable[[Samples], Awaitable[Limits]]) -> None:
        """Once per tick, pass the activity of the lanes to `report`, and apply the concurrency limits that it returns.

        A process that is not busy reports nothing and has no limits. The loop sleeps while there are no tenants, and runs until
        it is cancelled.
        """
        tick_started_at = monotonic()
        while True:
            await self._has_tenants.wait()
            await asyncio.sleep(until_tick(TICK_S))
            # Stuck steps would count as client load, which slows background jobs.
            self._end_stuck_steps()
            lanes = self._active_lanes()
            self._forget_tenants_without(lanes)

            now = monotonic()
            samples = {name: lane.end_tick(now - tick_started_at) for name, lane in lanes.items()}
            tick_started_at = now

            limits: Limits = {}
            if samples and self._is_busy(samples):
                limits = await report(samples)
            for tenant_name, tenant in self._tenants.items():
                tenant.small.limit_s = limits.get((tenant_name, False), inf)
                tenant.large.limit_s = limits.get((tenant_name, True), inf)

    def _active_lanes(self) -> dict[LaneName, Lane]:
        """Return the lanes that have a request in flight, or have had a request or done work in the current tick."""
        lanes: dict[LaneName, Lane] = {}
        for tenant_name, tenant in self._tenants.items():
            for lane in (tenant.small, tenant.large):
                if lane.open_count or lane.closed_count or lane.done_s:
                    is_large = lane is tenant.large
                    lanes[tenant_name, is_large] = lane
        return lanes

    def _forget_tenants_without(self, active_lanes: dict[LaneName, Lane]) -> None:
        """Forget the tenants that have none of the given lanes, so that idle tenants take no memory."""
        self._tenants = {
            tenant_name: lane.tenant for (tenant_name, _is_large), lane in active_lanes.items()
        }
        if not self._tenants:
            self._has_tenants.clear()

    def _is_busy(self, samples: Samples) -> bool:
        """Return whether a step is in service now, or a lane had steps in service for much of the sampled tick."""
        if self._serving_lanes:
            return True
        return any(sample.steps > _BUSY_STEPS_MIN for sample in samples.values())
