"""A filesystem on which an operation failed: when its directory is worth another try.

A new mount has forgotten whatever went wrong. Without one the filesystem may work again all the same (a cable, a full pool behind
it, one bad sector), and whether it does shows when it is written to. A drive that others can do without rests for a minute, and
after each further failure twice as long: each time its catalogue is copied anew. One that is needed for a majority is tried at
once.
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
