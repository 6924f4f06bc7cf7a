"""Timestamps as plain integers (milliseconds since the Unix epoch), and the clock interface.

Pure code receives an `Instant` as an argument and never reads a clock. S3 shows whole seconds in headers and `.000Z` in XML. The
store keeps milliseconds so that writes to one key stay ordered: a new version's last-modified time is at least 1 millisecond
after that of the version it replaces.
"""

from __future__ import annotations

from typing import NewType, Protocol

__all__ = ["MS_PER_DAY", "MS_PER_SECOND", "Clock", "Instant"]

Instant = NewType("Instant", int)
"""Milliseconds since 1970-01-01T00:00:00Z."""

MS_PER_SECOND = 1_000
MS_PER_DAY = 24 * 3_600 * MS_PER_SECOND


class Clock(Protocol):
    """The time source of code that performs I/O. Tests supply their own."""

    def now(self) -> Instant:
        """Return the wall-clock time. It can step backwards, so never order data by it."""
        ...

    def monotonic_s(self) -> float:
        """Return monotonic seconds, for deadlines and durations."""
        ...
