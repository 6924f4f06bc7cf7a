"""Scheduling lag of this process, measured so that an overloaded machine is not mistaken for slow drives.

Drives are assessed by the duration of their operations, which includes scheduling delays. A timer that fires late measures those
delays alone, because no drive is involved. An operation has to be scheduled several times, so it is allowed a multiple of the
lag.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from time import monotonic
from typing import Final

__all__ = ["SchedulingLag"]

TURNS: Final = 5
"""An operation may wait so often: for a processor, for the interpreter, for those who wait for the same."""
HALVED_AFTER_S: Final = 5.0
"""What was seen counts half after so long: the machine has time again."""


class SchedulingLag:
    """An estimate of scheduling lag from timers that fire late. Use from one event loop."""

    def __init__(self) -> None:
        self._late_s = 0.0
        self._seen_at = 0.0

    def allowance_s(self, now: float) -> float:
        """Return how much longer than on an idle machine an operation may take at the moment."""
        return TURNS * self._left_s(now)

    def note(self, late_s: float, now: float) -> None:
        """Take note that a turn came so late."""
        if late_s >= self._left_s(now):
            self._late_s, self._seen_at = late_s, now

    async def sleep(self, seconds: float) -> None:
        """Sleep, and take note how much longer it took."""
        await self.wait(asyncio.Event(), seconds)

    async def wait(self, event: asyncio.Event, timeout_s: float) -> None:
        """Wait for an event, at most so long, and take note how much longer it took."""
        due = monotonic() + timeout_s
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await event.wait()
        now = monotonic()
        self.note(now - due, now)

    def _left_s(self, now: float) -> float:
        halvings = (now - self._seen_at) / HALVED_AFTER_S
        return self._late_s * float(0.5**halvings)
