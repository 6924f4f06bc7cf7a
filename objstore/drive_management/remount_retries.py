"""The retry policy for a data directory whose filesystem has failed.

A remount clears the error, so the directory is retried then. The filesystem may also recover without a remount (a loose cable, a
full storage pool, one bad sector), and only a write can show that it has recovered. A drive is normally retried after 1 minute.
The delay doubles with each further failure, up to 1 hour, because every retry copies the catalog to the drive again. A drive
without which the catalog replicas lack a quorum is retried after 2 seconds.
"""

from __future__ import annotations

from pathlib import Path
from time import monotonic
from typing import Final

from objstore.operating_system.machine import MountMonitor

__all__ = ["FailedMount"]

BACKOFF_S: Final = 60.0
BACKOFF_S_MAX: Final = 3_600.0
NEEDED_BACKOFF_S: Final = 2.0
"""Delay before retrying a failed drive that is needed for a quorum. It is just long enough for in-flight I/O to finish."""


class FailedMount:
    """Records a filesystem failure and decides when the directory may be retried."""

    def __init__(self, directory: Path, *, failures: int) -> None:
        """`failures` is how often the directory's filesystem has failed. The retry delay grows with it. This call may block."""
        self._mount = MountMonitor(directory)
        self._failed_at = monotonic()
        self._backoff_s = min(BACKOFF_S_MAX, BACKOFF_S * 2.0 ** min(failures - 1, 10))

    def may_retry(self, directory: Path, *, is_needed: bool) -> bool:
        """Return whether the failed directory was remounted or its retry delay has passed. If so, it may be retried.

        If `is_needed` is True, a short delay applies, which is meant for a drive that a quorum depends on. This call may block.
        """
        elapsed_s = monotonic() - self._failed_at
        backoff_s = NEEDED_BACKOFF_S if is_needed else self._backoff_s
        return elapsed_s >= backoff_s or self._mount.was_unmounted(directory)
