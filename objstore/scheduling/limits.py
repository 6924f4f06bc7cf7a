"""The token bucket with which one process enforces its share of a store-wide rate limit.

The processes exchange their `Demand` regularly, and each computes its own share. A share has two parts:

- *Prompt* work, which needed no waiting, keeps its rate and gets room to grow. So a light user of the limit is not delayed.
- The remainder of the limit is divided by the number of requests that wait right now. So it follows a client to another process
  at once, and requests wait about equally long everywhere.

The shares add up to the limit only roughly, because reports are a little out of date. So a *credit* records what the store has
used too much, or too little although requests waited, and the next seconds make up for it.

The rule guarantees that no share is 0, and that the credit never moves the store's rate below half or above twice the limit.
A process that is the only user of a limit gets exactly the limit. `tests/unit/server/test_client_load.py` checks the accuracy.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Final, NamedTuple

import msgspec

from objstore.model.errors import SlowDown

__all__ = ["WAIT_S_MAX", "Demand", "TokenBucket"]

WAIT_S_MAX: Final = 5.0
"""A request that has not begun waits at most this long for the rate limits. It then gets `SlowDown`, which the SDKs retry."""
_WAITERS_MAX: Final = 1000
"""With this many waiters, further requests are rejected at once. That leaves most connections of a process to other tenants."""
_BURST_S: Final = 0.5
"""Unused tokens accumulate for at most this long, which bounds the burst after a pause."""
_BACKLOG_POLL_S: Final = 0.5
"""The interval at which a request that takes no tokens checks whether the backlog has shrunk."""
_IDLE_S: Final = 10.0
"""A token bucket that is unused for this long is dropped, so that an idle limit causes no messages."""
_TIMER_MARGIN_S: Final = 0.001
"""This is added to a timer, so that the debt is paid off when it fires, although timers are exact only to a millisecond."""
_REPORT_PERIOD_S_MIN: Final = 0.05
"""A shorter period gives no meaningful rates, so its counts are kept for the next report."""

_PROMPT_GROWTH_MAX: Final = 2
"""Prompt work gets up to this many times its last rate, so that it can grow between two reports without waiting."""
_PROMPT_SHARE_MAX: Final = 0.7
"""The prompt work of all processes gets at most this share of the limit, so that some remains for the requests that wait."""
_EVEN_SHARE_MIN: Final = 0.1
"""This share of the remainder is divided evenly even while requests wait elsewhere, so that no process has a rate of 0."""

_CORRECTION_S: Final = 2.0
"""The time over which a credit is spent, or excess use is paid back. It also bounds the credit, so the rate at most doubles."""
_CORRECTED_SHARE_MIN: Final = 0.5
"""While the store pays back excess use, it keeps at least this share of the limit, so that its clients never stall."""
_CREDIT_S_MIN: Final = -WAIT_S_MAX
"""Excess use beyond this is forgiven, so that one large burst does not slow the store for long."""
_FULL_CREDIT_WAITING: Final = 0.5
"""The mean number of waiting requests from which the store can keep the full credit. With fewer, it keeps proportionally less."""


class Demand(msgspec.Struct, frozen=True, array_like=True):
    """What one or more processes have needed of a limit since their last report, in the limit's unit: requests or bytes."""

    used_per_s: float = 0.0
    prompt_per_s: float = 0.0
    """The part of `used_per_s` that needed no waiting."""
    waiting: float = 0.0
    """The mean number of waiting requests."""
    processes: int = 0
    """The number of processes whose demands are summed here."""

    def __add__(self, other: Demand) -> Demand:
        return Demand(
            used_per_s=self.used_per_s + other.used_per_s,
            prompt_per_s=self.prompt_per_s + other.prompt_per_s,
            waiting=self.waiting + other.waiting,
            processes=self.processes + other.processes,
        )


class _Waiter(NamedTuple):
    """Work that waits to take `amount` tokens."""

    admitted: asyncio.Future[None]
    amount: float


class TokenBucket:
    """Enforces this process's share of one rate limit. A token is one request or one byte.

    Work is admitted in order of arrival whenever the balance is not negative, and is then charged in full. That can leave a
    *debt*, for which later work waits. So no amount is too large to pass.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        """Requests or bytes per second, for the whole store."""
        self.waiters: deque[_Waiter] = deque()
        self._queued_amount = 0.0
        """The sum of the waiters' amounts."""
        self._tokens = 0.0
        """The balance. A negative one is a debt."""
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

        now = self._loop.time()
        self._refilled_at = now
        self._reported_at = now
        self._last_taken_at = now

        # These three sums cover the time since the last report.
        self._used_amount = 0.0
        self._prompt_amount = 0.0
        self._waited_s = 0.0
        self._report_period_s = 0.0
        """The time that the last report covered."""

        self._local_demand = Demand(processes=1)
        """The last report of this process."""
        self._store_demand = Demand(processes=1)
        """The sum of the last reports of all processes, including this one."""
        self._credit_s = 0.0
        """How far the store's use is behind the limit, in seconds at the limit's rate. It is negative after excess use."""

    @property
    def is_idle(self) -> bool:
        """Whether the bucket has no waiter and no debt, and had been unused for `_IDLE_S` at its last refill."""
        if self.waiters or self._tokens < 0:
            return False
        return self._refilled_at > self._last_taken_at + _IDLE_S

    def rate(self, waiting_count: int) -> float:
        """Return this process's share of the limit, in tokens per second, while `waiting_count` of its requests wait."""
        local = self._local_demand
        store = self._store_demand
        if store.processes == 1:
            return self.limit
        # Aim above the limit while the store has credit, because it has used too little. Aim below it after excess use.
        correction = max(_CORRECTED_SHARE_MIN, 1 + self._credit_s / _CORRECTION_S)
        store_rate = self.limit * correction

        # Prompt work, which needed no waiting, is served first. In every process, it gets the same multiple of its last rate.
        affordable_growth = _PROMPT_SHARE_MAX * store_rate / (store.prompt_per_s or 1)
        growth = min(_PROMPT_GROWTH_MAX, affordable_growth)
        prompt_rate = growth * local.prompt_per_s
        remainder = store_rate - growth * store.prompt_per_s
        return prompt_rate + self._share_of_remainder(waiting_count) * remainder

    def _share_of_remainder(self, waiting_count: int) -> float:
        """Return which fraction this process gets of the rate that prompt work leaves over.

        Prompt work is the work that needed no waiting. The result is the fraction that this process's `waiting_count` requests
        are of all that wait in the store, but at least a small even share.
        """
        store = self._store_demand
        waiting_elsewhere = store.waiting - self._local_demand.waiting
        # The less the other processes wait, the more of the remainder is divided evenly.
        even_share = max(_EVEN_SHARE_MIN, 1 - waiting_elsewhere) / store.processes
        if not waiting_count:
            return even_share
        # The requests that wait here may be the ones that were reported elsewhere, and must not count twice.
        waiting_in_store = min(store.waiting, waiting_count + waiting_elsewhere)
        waiting_in_store = max(waiting_count, waiting_in_store)
        return max(even_share, waiting_count / waiting_in_store)

    async def take(self, amount: float, *, may_reject: bool) -> None:
        """Wait until work of `amount` tokens may start, and charge it.

        With `may_reject`, a full queue raises `SlowDown`, and the caller must bound the wait with a timeout. An amount of 0 never
        queues. It serves to keep a new request out while the backlog is long.
        """
        self._refill()
        self._last_taken_at = self._refilled_at
        if self._tokens >= 0 and not self.waiters:
            self._prompt_amount += min(amount, self._tokens)
            self._charge(amount)
            return
        if may_reject and len(self.waiters) >= _WAITERS_MAX:
            raise SlowDown
        if amount:
            await self._wait_in_queue(amount)
        elif may_reject:
            await self._wait_for_short_backlog()

    async def _wait_in_queue(self, amount: float) -> None:
        """Join the queue, and return when `amount` has been admitted and charged. A cancelled wait leaves the queue."""
        waiter = _Waiter(self._loop.create_future(), amount)
        self.waiters.append(waiter)
        self._queued_amount += amount
        self._admit_waiters()
        try:
            await waiter.admitted
        except asyncio.CancelledError:
            if waiter in self.waiters:
                self.waiters.remove(waiter)
                self._queued_amount -= amount
            raise

    async def _wait_for_short_backlog(self) -> None:
        """Wait until the queued work and the debt together are no more than the limit allows in `WAIT_S_MAX`."""
        while self._queued_amount - self._tokens > self.limit * WAIT_S_MAX:
            await asyncio.sleep(_BACKLOG_POLL_S)
            self._refill()

    def report(self) -> Demand:
        """Return this process's demand since the last report, and start a new period.

        If the period is too short to give rates, return only the current number of waiters, and let the period go on.
        """
        self._refill()
        period_s = self._refilled_at - self._reported_at
        self._report_period_s = period_s
        if period_s < _REPORT_PERIOD_S_MIN:
            return Demand(waiting=len(self.waiters), processes=1)
        demand = Demand(
            used_per_s=self._used_amount / period_s,
            prompt_per_s=self._prompt_amount / period_s,
            waiting=self._waited_s / period_s,
            processes=1,
        )
        self._reported_at = self._refilled_at
        self._used_amount = 0.0
        self._prompt_amount = 0.0
        self._waited_s = 0.0
        return demand

    def update_share(self, local_demand: Demand, store_demand: Demand) -> None:
        """Base this process's share on its last report and on the sum of all processes' reports, and update the credit.

        The credit is how far the store's use is behind the limit, in seconds. `rate` lets the store make up for it.
        """
        self._refill()  # The time until now still counts at the old rate.
        self._local_demand = local_demand
        self._store_demand = store_demand

        # This is negative if the store has exceeded the limit. The report of a short burst stays in
        # the sum for a whole period, so the use counts as at most twice the limit.
        unused_share = max(-1, 1 - store_demand.used_per_s / self.limit)
        credit_s = self._credit_s + unused_share * self._report_period_s
        # Time in which nothing waited earns no credit, or a pause would allow a long burst.
        credit_s_max = _CORRECTION_S * min(1, store_demand.waiting / _FULL_CREDIT_WAITING)
        self._credit_s = max(_CREDIT_S_MIN, min(credit_s, credit_s_max))
        self._admit_waiters()

    def change_limit(self, limit: int) -> None:
        """Apply a new limit, also to the waiters. Drop the counted use and the credit, which refer to the old limit."""
        self.report()  # Called only because it resets the counters.
        self.limit = limit
        self._credit_s = 0.0
        self._admit_waiters()

    def admit_all(self) -> None:
        """Admit all waiting work at once, by granting more tokens than it needs. Call this when the limit has been removed."""
        self._tokens = self._queued_amount + 1
        self._admit_waiters()

    def _admit_waiters(self) -> None:
        """Admit waiters in order until the bucket is in debt. If some remain, set a timer for when the debt will be paid off."""
        if self._timer is not None:
            self._timer.cancel()
        self._refill()
        while self.waiters and self._tokens >= 0:
            waiter = self.waiters.popleft()
            self._queued_amount -= waiter.amount
            if not waiter.admitted.done():  # Otherwise its wait was cancelled.
                self._charge(waiter.amount)
                waiter.admitted.set_result(None)
        if self.waiters:
            debt = -self._tokens
            delay_s = debt / self.rate(len(self.waiters)) + _TIMER_MARGIN_S
            self._timer = self._loop.call_later(delay_s, self._admit_waiters)

    def _charge(self, amount: float) -> None:
        """Take `amount` tokens. Only the part that the balance covers counts as used now. A debt counts while it is paid off."""
        self._used_amount += min(amount, self._tokens)
        self._tokens -= amount

    def _refill(self) -> None:
        """Add the tokens that have accrued since the last refill.

        The rate depends on whether requests wait. So the elapsed time has two parts: first the time with waiters or a debt,
        and then the idle time.
        """
        now = self._loop.time()
        elapsed_s = now - self._refilled_at
        self._refilled_at = now
        idle_s = elapsed_s
        if self.waiters or self._tokens < 0:
            idle_s -= self._refill_while_waiting(elapsed_s)
        if idle_s > 0:
            rate = self.rate(0)
            self._tokens = min(self._tokens + idle_s * rate, rate * _BURST_S)

    def _refill_while_waiting(self, elapsed_s: float) -> float:
        """Add the tokens for the part of `elapsed_s` in which the bucket had waiters or a debt. Return that part's length.

        A debt without waiters counts as one waiting request until it is paid off.
        """
        debt = max(0, -self._tokens)
        waiting_count = max(1, len(self.waiters))
        rate = self.rate(waiting_count)
        waiting_s = elapsed_s if self.waiters else min(elapsed_s, debt / rate)
        earned = waiting_s * rate
        self._tokens = min(self._tokens + earned, self._queued_amount + rate * _BURST_S)
        self._used_amount += min(debt, earned)
        self._waited_s += waiting_s * waiting_count
        return waiting_s
