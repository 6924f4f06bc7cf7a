"""The retry policy for a data directory whose filesystem has failed.

A remount clears the error, so the directory is retried then. The filesystem may also recover without a remount (a loose cable, a
full storage pool, one bad sector), which only a write can show. A drive that the store can do without is retried after 1 minute.
The delay doubles with each further failure, up to 1 hour, because every retry copies the drive's catalog again. A drive that is
needed for a majority is retried after 2 seconds.
"""

from __future__ import annotations

from pathlib import Path
from time import monotonic
from typing import Final

from objstore.drives.mount_monitor import MountMonitor

__all__ = ["FailedMount"]

REST_S: Final = 60.0
REST_S_MAX: Final = 3_600.0
NEEDED_REST_S: Final = 2.0
"""So long what was under way comes to its end."""


class FailedMount:
    """What is remembered of a failure."""

    def __init__(self, directory: Path, *, failures: int) -> None:
        """Take note of the latest of so many failures; blocks while the filesystem answers."""
        self._mount = MountMonitor(directory)
        self._failed_at = monotonic()
        self._rest_s = min(REST_S_MAX, REST_S * 2.0 ** min(failures - 1, 10))

    def may_be_used(self, directory: Path, *, is_needed: bool) -> bool:
        """Tell whether to try the directory again; blocks while the filesystem answers."""
        rested_s = monotonic() - self._failed_at
        rest_s = NEEDED_REST_S if is_needed else self._rest_s
        return rested_s >= rest_s or self._mount.is_over(directory)
