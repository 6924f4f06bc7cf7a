"""The throttle of repair, rebuild and rebalance: full speed on an idle store, and a small share of the time under client load.

The share is measured in elapsed time. It therefore bounds what clients lose, whichever resource is scarce.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from time import monotonic
from typing import Final

from objstore.jobs.job import Pause

__all__ = ["THROTTLE_DEFAULT", "HealThrottle", "duty_percent"]

THROTTLE_DEFAULT: Final = 50
_BUSY_PERCENT: Final = 16
_POLL_S: Final = 0.5
_STEP_S_MAX: Final = 10.0
"""A longer step probably waited for a drive or a node, and the pause after it does not grow further."""


def duty_percent(throttle: int, *, is_busy: bool) -> int:
    """Return the share of the time that a job works.

    A throttle below the default also limits an idle store. A throttle above it also applies under load.
    """
    if is_busy:
        return throttle if throttle > THROTTLE_DEFAULT else min(throttle, _BUSY_PERCENT)
    return throttle if throttle < THROTTLE_DEFAULT else 100


class HealThrottle:
    """Pauses a job between its steps."""

    def __init__(self, check_load: Callable[[], Awaitable[bool]] | None = None) -> None:
        """`check_load` returns whether any node is serving clients."""
        self.check_load = check_load
        self.own_streams_count = 0
        """The reads and writes of the data store that belong to rewritten extents. They are no client load."""
        self._is_busy = False
        self._check_at_s = 0.0

    async def is_busy(self) -> bool:
        if self.check_load is not None and monotonic() >= self._check_at_s:
            self._is_busy = await self.check_load()
            self._check_at_s = monotonic() + _POLL_S
        return self._is_busy

    async def rest(self, pause: Pause, step_s: float, throttle: int = THROTTLE_DEFAULT) -> None:
        """Pause after a step. The pause ends early if the client load does."""
        rested_s = 0.0
        while True:
            percent = duty_percent(throttle, is_busy=await self.is_busy())
            left_s = min(step_s, _STEP_S_MAX) * (100 - percent) / percent - rested_s
            await pause(min(max(0.0, left_s), _POLL_S))
            if left_s <= _POLL_S:
                return
            rested_s += _POLL_S
