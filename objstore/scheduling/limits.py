"""The token bucket with which one process enforces its share of a store-wide rate limit.

A share has two parts. Work that needed no waiting keeps its rate, with room to grow. The rest of the limit is divided by the
number of requests that wait right now, so it follows a client to another process at once, and requests wait about equally long
everywhere. What the store has used too much, or too little although requests waited, is made up for in the next seconds.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Final

import msgspec

from objstore.model.errors import SlowDown

__all__ = ["WAIT_S_MAX", "Demand", "TokenBucket"]

WAIT_S_MAX: Final = 5.0
_WAITERS_MAX: Final = 1000
"""Leaves most connections of a process to others."""
_BURST_S: Final = 0.5
_IDLE_S: Final = 10.0
_KEPT_SHARE_MAX: Final = 0.7
_EVEN_SHARE_MIN: Final = 0.1
"""Divided evenly even while requests wait elsewhere, so that no share is 0."""
_CORRECTION_S: Final = 2.0
_PERIOD_S_MIN: Final = 0.05


class Demand(msgspec.Struct, frozen=True, array_like=True):
    """What one or more processes have needed of a limit since their last report."""

    used_per_s: float = 0.0
    prompt_per_s: float = 0.0
    """The part of `used_per_s` that needed no waiting."""
    waiting: float = 0.0
    """The mean number of waiting requests."""
    processes: int = 0

    def __add__(self, other: Demand) -> Demand:
        return Demand(
            self.used_per_s + other.used_per_s,
            self.prompt_per_s + other.prompt_per_s,
            self.waiting + other.waiting,
            self.processes + other.processes,
        )


class TokenBucket:
    """Admits work in order of arrival while it has no debt, and then charges it. So no amount is too large to pass."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        """Requests or bytes per second, for the whole store."""
        self.waiters: deque[tuple[asyncio.Future[None], float]] = deque()
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._tokens = self._queued = 0.0
        self._filled_s = self._reported_s = self._taken_s = self._loop.time()
        self._used = self._prompt = self._waited_s = self._period_s = 0.0
        self._own = self._total = Demand(processes=1)
        self._credit_s = 0.0
        """How far the store's use is behind the limit, in seconds of it."""

    @property
    def is_idle(self) -> bool:
        return not self.waiters and self._tokens >= 0 and self._filled_s > self._taken_s + _IDLE_S

    def rate(self, waiting: int) -> float:
        """Return this process's share of the limit while that many of its requests wait."""
        own, total = self._own, self._total
        if total.processes == 1:
            return self.limit
        limit = self.limit * max(0.5, 1 + self._credit_s / _CORRECTION_S)
        growth = min(2, _KEPT_SHARE_MAX * limit / (total.prompt_per_s or 1))
        elsewhere = total.waiting - own.waiting
        part = max(_EVEN_SHARE_MIN, 1 - elsewhere) / total.processes
        if waiting:
            part = max(part, waiting / max(waiting, min(total.waiting, waiting + elsewhere)))
        return growth * own.prompt_per_s + part * (limit - growth * total.prompt_per_s)

    async def take(self, amount: float, *, may_reject: bool) -> None:
        """Wait until the work may start. With `may_reject`, the caller bounds the wait, and a full queue raises `SlowDown`."""
        self._refill()
        self._taken_s = self._filled_s
        if self._tokens >= 0 and not self.waiters:
            self._prompt += min(amount, self._tokens)
            self._charge(amount)
            return
        if may_reject and len(self.waiters) >= _WAITERS_MAX:
            raise SlowDown
        if not amount:
            while may_reject and self._queued - self._tokens > self.limit * WAIT_S_MAX:
                await asyncio.sleep(_BURST_S)
                self._refill()
            return
        turn: asyncio.Future[None] = self._loop.create_future()
        self.waiters.append((turn, amount))
        self._queued += amount
        self._release()
        try:
            await turn
        except asyncio.CancelledError:
            if (turn, amount) in self.waiters:
                self.waiters.remove((turn, amount))
                self._queued -= amount
            raise

    def report(self) -> Demand:
        """Return the demand since the last report."""
        self._refill()
        period_s = self._period_s = self._filled_s - self._reported_s
        demand = Demand(waiting=len(self.waiters), processes=1)
        if period_s >= _PERIOD_S_MIN:
            sums = self._used, self._prompt, self._waited_s
            used, prompt, waiting = (one / period_s for one in sums)
            demand = Demand(used, prompt, waiting, 1)
            self._reported_s, self._used, self._prompt, self._waited_s = self._filled_s, 0, 0, 0
        return demand

    def share(self, own: Demand, total: Demand) -> None:
        """Take this process's last report, and the sum of the reports of all processes including it."""
        self._refill()
        self._own, self._total = own, total
        # The report of a short burst stays for a whole period, so its weight is limited.
        behind_s = max(-1, 1 - total.used_per_s / self.limit) * self._period_s
        # Time in which nothing waited earns no credit, or a pause would allow a long burst.
        credit_s_max = _CORRECTION_S * min(1, 2 * total.waiting)
        self._credit_s = max(-WAIT_S_MAX, min(self._credit_s + behind_s, credit_s_max))
        self._release()

    def change_limit(self, limit: int) -> None:
        """Forget the use so far, which the new limit would misjudge."""
        self.report()
        self.limit, self._credit_s = limit, 0.0
        self._release()

    def open(self) -> None:
        """Admit all waiting work, because the limit was removed."""
        self._tokens = self._queued + 1
        self._release()

    def _release(self) -> None:
        """Admit what the tokens allow, and set a timer for the rest."""
        if self._timer is not None:
            self._timer.cancel()
        self._refill()
        while self.waiters and self._tokens >= 0:
            turn, amount = self.waiters.popleft()
            self._queued -= amount
            if not turn.done():
                self._charge(amount)
                turn.set_result(None)
        if self.waiters:
            delay_s = -self._tokens / self.rate(len(self.waiters)) + 0.001
            self._timer = self._loop.call_later(delay_s, self._release)

    def _charge(self, amount: float) -> None:
        self._used += min(amount, self._tokens)
        self._tokens -= amount

    def _refill(self) -> None:
        """A debt counts as one waiting request, and as used while it is paid off."""
        now_s, debt = self._loop.time(), max(0, -self._tokens)
        elapsed_s, self._filled_s = now_s - self._filled_s, now_s
        if waiting := len(self.waiters) or int(debt > 0):
            rate = self.rate(waiting)
            waited_s = elapsed_s if self.waiters else min(elapsed_s, debt / rate)
            self._tokens = min(self._tokens + waited_s * rate, self._queued + rate * _BURST_S)
            self._used += min(debt, waited_s * rate)
            self._waited_s += waited_s * waiting
            elapsed_s -= waited_s
        if elapsed_s > 0:
            rate = self.rate(0)
            self._tokens = min(self._tokens + elapsed_s * rate, rate * _BURST_S)
