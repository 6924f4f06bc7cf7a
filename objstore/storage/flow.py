"""Stall detection for one kind of drive operation, used to find hung drives.

A *flow* is the reads or the writes of one drive. It is stalled when operations are in flight and none has completed for a while.
A busy drive whose operations queue for a long time is therefore not stalled, but a drive that hangs in a single operation is.
This module does no I/O and is not thread-safe.
"""

from __future__ import annotations

__all__ = ["Flow"]


class Flow:
    """Detects stalls in a drive's reads or in its writes, by tracking the operations in flight. Times are monotonic seconds."""

    __slots__ = ("_since", "pending")

    def __init__(self) -> None:
        self.pending = 0
        self._since = 0.0

    def begin(self, now_s: float) -> None:
        if not self.pending:
            self._since = now_s
        self.pending += 1

    def end(self, now_s: float) -> None:
        self.pending -= 1
        self._since = now_s

    def postpone(self, now_s: float) -> None:
        """Record that all operations are still queued, behind others that make progress."""
        self._since = now_s

    def stalled_s(self, now_s: float) -> float:
        """Return how long, in seconds, operations have been in flight without any of them completing; 0 if none is in flight."""
        return now_s - self._since if self.pending else 0.0
