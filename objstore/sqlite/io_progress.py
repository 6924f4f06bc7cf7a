"""The I/O of a thread inside SQLite calls: whether it makes progress, and how long it waits for the drive's reads.

One call can read hundreds of pages with a seek for each. A VFS could observe that, but would need the GIL for every page. These
classes use the kernel's counters instead, so work on cached pages costs almost nothing.
"""

from __future__ import annotations

import threading
from pathlib import Path
from time import monotonic, thread_time

from objstore.operating_system import machine
from objstore.runtime import timeouts

__all__ = ["ReadWaits", "ThreadProgress"]


class ThreadProgress:
    """Tells a thread that is slow from one that hangs. One other thread polls it.

    The thread makes progress as long as its reads and writes return. A sync shows none until it ends, and neither does any call
    where the kernel has no counters.
    """

    def __init__(self, thread: threading.Thread) -> None:
        self._thread = thread
        self._transfers: int | None = None
        self._polled_at = self._moved_at = 0.0
        self.excused_s = 0.0
        """The total time by which steps that made progress have outlasted `stall_s`. It does not count toward timeouts."""

    def stalled_s(self, busy_since: float | None, now: float) -> float:
        """Return how long the thread has made no progress in the step that it began at `busy_since`; 0 if it is idle."""
        if busy_since is None:
            return 0.0
        transfers = machine.completed_transfers(self._thread.native_id or 0)
        is_first_poll = self._polled_at < busy_since
        if transfers is not None and transfers != self._transfers and not is_first_poll:
            overdue_at = busy_since + timeouts.current.stall_s
            self.excused_s += max(0.0, now - max(overdue_at, self._moved_at))
            self._moved_at = now
        self._transfers, self._polled_at = transfers, now
        if is_first_poll and transfers is not None:
            return 0.0  # Only a second poll can tell.
        return now - max(busy_since, self._moved_at)


class ReadWaits:
    """Measures how long the calling thread waits for reads from a drive.

    That is the time in which the thread did not run, provided that it has read from the drive at all. Where the kernel does not
    count that, waits for a CPU or the GIL cannot be told from it.
    """

    def __init__(self, directory: Path) -> None:
        self._is_counted = not machine.reports_errors_at_sync(directory)
        self._blocks: int | None = None
        self._cpu_s = 0.0
        self.started_at = 0.0

    def start(self) -> None:
        self._blocks = machine.blocks_read() if self._is_counted else None
        self.started_at, self._cpu_s = monotonic(), thread_time()

    def exceeds(self, limit_s: float) -> bool:
        """Return whether the thread has waited longer than this since `start`. Until then, this makes no system call."""
        return monotonic() - self.started_at > limit_s and self.waited_s() > limit_s

    def waited_s(self) -> float:
        if self._blocks is not None and self._blocks == machine.blocks_read():
            return 0.0
        return max(0.0, monotonic() - self.started_at - (thread_time() - self._cpu_s))
