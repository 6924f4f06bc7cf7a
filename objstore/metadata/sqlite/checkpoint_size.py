"""The size of checkpoints, from the measured speed of the drive. This module does no I/O.

On a hard disk, a checkpoint costs a seek for each page at a random place, and little for pages that were appended. A page at a
random place is read before it is changed, so the misses of the writer's page cache estimate the seeks. The *load* of a WAL is
that number, plus one for every `SEEK_BYTES` of its size.

The first limit suits a hard disk. It grows with each checkpoint that comes near it and is quick, so that on a fast drive it soon
exceeds the load at which the WAL's size makes a checkpoint due anyway.
"""

from __future__ import annotations

from typing import Final

from objstore.model.limits import KIB

__all__ = ["CheckpointSize"]

PAUSE_S: Final = 0.4
"""The intended duration of a checkpoint. Its sync shows no progress, so it must stay well below `stall_s`."""
SEEK_BYTES: Final = 128 * KIB
FIRST_LIMIT: Final = 160.0
LIMIT_MIN: Final = 32.0
"""A smaller checkpoint would be no shorter, because its syncs dominate it."""
GROWTH_MAX: Final = 4


class CheckpointSize:
    """Tracks the load of a WAL's frames that are not checkpointed, and the load that the drive can write in `PAUSE_S`."""

    def __init__(self, page_bytes: int) -> None:
        self._page_load = page_bytes / SEEK_BYTES
        self._unchanged = 0.0
        self.load = 0.0
        self.limit = FIRST_LIMIT
        self.page_s = 0.0
        """The time for a page at a random place, in the last checkpoint that was large enough to tell."""
        self._postponed_to = 0.0

    @property
    def is_due(self) -> bool:
        return self.load >= max(self.limit, self._postponed_to)

    @property
    def is_excessive(self) -> bool:
        """Whether commits must not wait for the checkpoint. That happens after a large transaction or a long read."""
        return self.load > 2 * self.limit

    def add(self, *, read_count: int, written_count: int) -> None:
        """Record the pages of a commit. Those that were read can also be changed by one of the next commits."""
        read = self._unchanged + read_count
        changed = min(read, written_count)
        self._unchanged = min(read - changed, self.limit)
        self.load += changed + written_count * self._page_load

    def record(self, share: float, seconds: float) -> None:
        """Record a checkpoint that has written this share of the load. If a reader blocked it, the next one is postponed."""
        written = self.load * share
        self.load -= written
        if written >= self.limit / 2:
            self.page_s = seconds / written
        if written and seconds > PAUSE_S:
            self.limit = max(LIMIT_MIN, min(self.limit, written * PAUSE_S / seconds))
        elif written >= self.limit / 2:
            fitting = written * PAUSE_S / max(seconds, PAUSE_S / GROWTH_MAX)
            self.limit = max(self.limit, fitting)
        self._postponed_to = self.load + self.limit / 4
