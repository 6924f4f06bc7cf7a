"""The pacer of repair, rebuild and rebalance: full speed unless there is contention, and then a minimum share of the time.

The share is measured in elapsed time. It therefore bounds what clients lose, whichever resource is scarce.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from time import monotonic
from typing import Final

from objstore.jobs.job import Pause
from objstore.model.errors import ObjstoreError
from objstore.runtime.hooks import unset_hook

__all__ = ["THROTTLE_DEFAULT", "HealThrottle", "duty_percent"]

THROTTLE_DEFAULT: Final = 50
_BUSY_PERCENT: Final = 16
_POLL_S: Final = 0.1
_STEP_S_MAX: Final = 10.0
"""A longer step probably waited for a drive or a node, and the pause after it does not grow further."""


def duty_percent(throttle: int, *, is_busy: bool) -> int:
    """Return the share of the time that a job works.

    A throttle below the default also limits an idle store. A throttle above it is the share under contention.
    """
    if is_busy:
        return throttle if throttle > THROTTLE_DEFAULT else min(throttle, _BUSY_PERCENT)
    return throttle if throttle < THROTTLE_DEFAULT else 100


class HealThrottle:
    """Pauses the healing jobs of a node between their steps."""

    def __init__(self) -> None:
        self.read: Callable[[], Awaitable[tuple[int, bool]]] = unset_hook("HealThrottle.read")
        """Returns the operator's throttle, and whether there is contention. The node attaches it when it builds its jobs."""
        self._throttle, self._is_busy = THROTTLE_DEFAULT, False
        self._read_at_s = 0.0

    @classmethod
    def at_full_speed(cls) -> HealThrottle:
        """Return a throttle that never slows a job down, for a store without clients."""

        async def read() -> tuple[int, bool]:
            return THROTTLE_DEFAULT, False

        throttle = cls()
        throttle.read = read
        return throttle

    async def is_busy(self) -> bool:
        if monotonic() >= self._read_at_s:
            with suppress(ObjstoreError):
                self._throttle, self._is_busy = await self.read()
            self._read_at_s = monotonic() + _POLL_S / 2
        return self._is_busy

    async def percent(self) -> int:
        """Return the current share of the time. A throttle of 0 pauses only the rebalance, which checks that itself."""
        is_busy = await self.is_busy()
        return duty_percent(self._throttle or THROTTLE_DEFAULT, is_busy=is_busy)

    async def rest(self, pause: Pause, step_s: float) -> None:
        """Pause after a step. The pause ends early if the contention does, or if the operator raises the throttle."""
        rested_s = 0.0
        while True:
            asked_s = monotonic()
            percent = await self.percent()
            rested_s += monotonic() - asked_s  # A saturated node responds slowly.
            left_s = min(step_s, _STEP_S_MAX) * (100 - percent) / percent - rested_s
            await pause(min(max(0.0, left_s), _POLL_S))
            if left_s <= _POLL_S:
                return
            rested_s += _POLL_S
