"""The time of the model test, which all nodes and commands in the process share."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from objstore.operating_system.clock import SystemClock

SECOND = 1000
HOUR = 3600 * SECOND
DAY = 24 * HOUR
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class MovedClock:
    """Adds an offset to the wall clock and the boot clock. The product sees a suspended machine, and trusts the new time."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._offset_ms = 0
        now, uptime = SystemClock.now, SystemClock.uptime

        def moved_uptime(clock: SystemClock):
            real = uptime(clock)
            return real._replace(elapsed_ms=real.elapsed_ms + self._offset_ms)

        patch.setattr(SystemClock, "now", lambda clock: now(clock) + self._offset_ms)
        patch.setattr(SystemClock, "uptime", moved_uptime)

    def advance(self, ms: int) -> None:
        self._offset_ms += ms

    def advance_to_morning(self) -> None:
        """Move to the next 06:10 UTC. A sequence then stays within that hour of each day, far from any deadline."""
        self.advance((6 * HOUR + 600 * SECOND - now_ms()) % DAY)


def now_ms() -> int:
    return SystemClock().now()


def as_datetime(ms: int) -> datetime:
    return _EPOCH + timedelta(milliseconds=ms)


def iso_time(ms: int) -> str:
    return as_datetime(ms).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def parse_time(text: str) -> int:
    return (datetime.fromisoformat(text) - _EPOCH) // timedelta(milliseconds=1)
