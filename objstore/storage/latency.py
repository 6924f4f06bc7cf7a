"""The latency of a drive, measured for each kind of operation. `slow_drive_rules` judges it.

A *flow* is the reads or the writes of one drive. It is stalled when operations are in flight and none has completed for a while.
A busy drive whose operations queue for a long time is therefore not stalled, but a drive that hangs in a single operation is.
Its *cost* is the time with operations in flight per MiB that they moved, which does not grow with the queue either.
This module does no I/O and is not thread-safe.
"""

from __future__ import annotations

from typing import Final

from objstore.model.limits import KIB, MIB

__all__ = ["OPERATION_BYTES_MIN", "Flow"]

OPERATION_BYTES_MIN: Final = 512 * KIB
"""A smaller operation counts as this size, because seeks and syncs dominate it."""
_PAUSE_DECAY: Final = 0.7


class Flow:
    """Detects stalls in a drive's reads or in its writes, by tracking the operations in flight. Times are monotonic seconds."""

    __slots__ = ("_busy_s", "_counted_bytes", "_since", "moved_bytes", "pause_s", "pending")

    def __init__(self) -> None:
        self.pending = self.moved_bytes = self._counted_bytes = 0
        self._since = self._busy_s = 0.0
        self.pause_s = 0.0
        """The longest stall that has ended recently."""

    def begin(self, now_s: float) -> None:
        if not self.pending:
            self._since = now_s
        self.pending += 1

    def end(self, now_s: float, size_bytes: int = 0) -> None:
        took_s, self._since = now_s - self._since, now_s
        self.pending -= 1
        self.pause_s = max(self.pause_s, took_s)
        self._busy_s += took_s
        self.moved_bytes += size_bytes
        self._counted_bytes += max(size_bytes, OPERATION_BYTES_MIN)

    def take_cost(self) -> float:
        """Return the seconds per MiB since the last call, or 0 if no operation has ended."""
        cost = self._busy_s * MIB / self._counted_bytes if self._counted_bytes else 0.0
        self._busy_s, self._counted_bytes = 0.0, 0
        self.pause_s *= _PAUSE_DECAY
        return cost

    def postpone(self, now_s: float) -> None:
        """Record progress within a batch, or of the operations behind which all are queued. Any thread may call this."""
        self._since = now_s

    def stalled_s(self, now_s: float) -> float:
        """Return how long, in seconds, operations have been in flight without any of them completing; 0 if none is in flight."""
        return now_s - self._since if self.pending else 0.0
