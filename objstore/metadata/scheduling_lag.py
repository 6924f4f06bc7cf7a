"""Scheduling lag of this process, measured so that an overloaded machine is not mistaken for slow drives.

A drive counts as slow if its operations take too long, but their duration includes scheduling delays. The lateness of a timer
measures those delays alone, because no drive is involved. A drive operation has to be scheduled several times, so its time limit
is extended by a multiple of the lag.
"""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import Final

from objstore.runtime.tasks import wait_for_event

__all__ = ["SchedulingLag"]

WAITS_PER_OPERATION: Final = 5
"""How many times one drive operation is assumed to wait to be scheduled: for a CPU, for the GIL, or behind other threads."""
HALF_LIFE_S: Final = 5.0
"""The time in which an observed scheduling lag decays to half its value."""


class SchedulingLag:
    """An estimate of scheduling lag from timers that fire late. Use from one event loop."""

    def __init__(self) -> None:
        self._late_s = 0.0
        self._seen_at = 0.0

    def allowance_s(self, now: float) -> float:
        """Return the seconds to add to the time limit of a drive operation, to allow for the current scheduling lag."""
        return WAITS_PER_OPERATION * self._decayed_s(now)

    def note(self, late_s: float, now: float) -> None:
        """Record that a timer fired `late_s` seconds late."""
        if late_s >= self._decayed_s(now):
            self._late_s, self._seen_at = late_s, now

    async def sleep(self, seconds: float) -> None:
        """Sleep, and record any delay in waking up as scheduling lag."""
        due = monotonic() + seconds
        await asyncio.sleep(seconds)
        now = monotonic()
        self.note(now - due, now)

    async def wait(self, event: asyncio.Event, timeout_s: float) -> None:
        """Wait for an event or a timeout. If the wait outlasts the timeout, record the excess as scheduling lag."""
        due = monotonic() + timeout_s
        await wait_for_event(event, timeout_s)
        now = monotonic()
        self.note(now - due, now)

    def _decayed_s(self, now: float) -> float:
        halvings = (now - self._seen_at) / HALF_LIFE_S
        return self._late_s * float(0.5**halvings)
