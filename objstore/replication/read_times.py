"""The hedging policy for remote reads: the delay before a second request, and a budget for such requests. Pure.

A node that pauses briefly is not dead, but it delays its readers. So after the 95th percentile of the last minute's read latency,
the same bytes are requested from another source, and the first response wins. At most 5% of reads are hedged: if all reads are
slow, the cause is the network or this machine, and more requests would make it worse.

Times are in seconds, on the caller's clock.
"""

from __future__ import annotations

from collections import deque
from typing import Final

__all__ = ["ReadTimes"]

WINDOW_S: Final = 60.0
PATIENCE_S_MIN: Final = 0.02
"""Hedging sooner than this costs more than it gains."""
_PATIENCE_S_FIRST: Final = 0.2
"""The delay until there are enough samples."""
_SAMPLES_MAX: Final = 1_000
_SAMPLES_MIN: Final = 20
_TWICE_OF: Final = 20
_JUDGED_FOR_S: Final = 1.0


class ReadTimes:
    """The recent latencies of remote reads."""

    def __init__(self) -> None:
        self._taken: deque[tuple[float, float]] = deque(maxlen=_SAMPLES_MAX)
        """When each read ended, and how long it took."""
        self._retry_timeout_s = _PATIENCE_S_FIRST
        self._judge_at_s = 0.0
        self._credit = 1.0

    def note(self, took_s: float, now_s: float) -> None:
        self._taken.append((now_s, took_s))

    def retry_timeout_s(self, now_s: float) -> float:
        """Count a read, and return the delay after which it may be hedged."""
        self._credit = min(self._credit + 1 / _TWICE_OF, 2.0)
        if now_s >= self._judge_at_s:
            self._judge_at_s = now_s + _JUDGED_FOR_S
            while self._taken and self._taken[0][0] < now_s - WINDOW_S:
                self._taken.popleft()
            if len(self._taken) >= _SAMPLES_MIN:
                took = sorted(took_s for _, took_s in self._taken)
                self._retry_timeout_s = max(PATIENCE_S_MIN, took[len(took) * 95 // 100])
            else:
                self._retry_timeout_s = _PATIENCE_S_FIRST
        return self._retry_timeout_s

    def may_ask_again(self) -> bool:
        """Return whether the budget allows another hedged read, and charge it."""
        if self._credit < 1.0:
            return False
        self._credit -= 1.0
        return True
