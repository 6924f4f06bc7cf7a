"""The scrub's throttle: a duty cycle and a byte rate.

A pass alternates short steps with pauses. The duty cycle is measured in elapsed time, so it bounds the share of every resource at
once: CPU, drives, network and event loop. It never falls to zero, so a pass also finishes on a store that is always busy.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from time import monotonic
from typing import Final

__all__ = ["Throttle", "pause_after"]

_BUSY_PERCENT: Final = 5
_IDLE_PERCENT: Final = 50
_STEP_S_MAX: Final = 5.0
"""A longer step waited for a drive or a node, and the pause after it does not grow further."""
_POLL_S: Final = 0.5
"""How often a pass checks for contention, and for the operator's commands."""


def pause_after(step_s: float, drive_bytes: int, *, rate_bytes: int, is_busy: bool) -> float:
    """Return the pause after a step in which no drive read more than `drive_bytes`."""
    percent = _BUSY_PERCENT if is_busy else _IDLE_PERCENT
    duty_s = min(step_s, _STEP_S_MAX) * (100 - percent) / percent
    return max(duty_s, drive_bytes / rate_bytes - step_s)


class Throttle:
    """Everything between two calls of `step` counts as work. `poll` may raise to interrupt the pass."""

    def __init__(
        self,
        rate_bytes: int,
        is_busy: Callable[[], Awaitable[bool]],
        poll: Callable[[], Awaitable[None]],
    ) -> None:
        self._rate_bytes = rate_bytes
        self._check_load = is_busy
        self._poll = poll
        self._is_busy = False
        self._poll_at_s = 0.0
        self._started_s = monotonic()

    async def step(self, drive_bytes: int = 0) -> None:
        """End a step, and pause."""
        if monotonic() >= self._poll_at_s:
            self._is_busy = await self._check_load()
            await self._poll()
            self._poll_at_s = monotonic() + _POLL_S
        step_s = monotonic() - self._started_s
        await self.wait(
            pause_after(step_s, drive_bytes, rate_bytes=self._rate_bytes, is_busy=self._is_busy)
        )

    async def wait(self, seconds: float) -> None:
        """Pause without working."""
        until_s = monotonic() + seconds
        while until_s - monotonic() > _POLL_S:
            await asyncio.sleep(_POLL_S)
            await self._poll()
        await asyncio.sleep(until_s - monotonic())
        self._started_s = monotonic()
