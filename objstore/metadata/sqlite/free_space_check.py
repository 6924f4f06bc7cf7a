"""The free-space check of an unreplicated catalog.

On a nearly full drive the catalog rejects small objects, whose data it stores inline, so that deletes can still commit.
"""

from __future__ import annotations

from pathlib import Path
from time import monotonic
from typing import Final

from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.model.limits import MIB
from objstore.storage.free_space_reserve import usage_of

__all__ = ["Reserve"]

CHECK_INTERVAL_S: Final = 0.5
CHECK_INTERVAL_BYTES: Final = MIB
"""The number of bytes written after which free space is checked early. A small filesystem could fill between timed checks."""


class Reserve:
    """Tracks whether the drive of an unreplicated catalog has reached its free-space reserve."""

    def __init__(self, directory: Path, reserve_bytes: int | None, wal: WalLimiter) -> None:
        """`reserve_bytes` is the space to keep free for deletes. None selects the default reserve of a drive."""
        self._directory = directory
        self._reserve_bytes = reserve_bytes
        self._wal = wal
        self._check_at_s = 0.0
        self._unseen_bytes = 0
        self._is_reached = False

    def is_reached(self, weight_bytes: int) -> bool:
        """Return whether the drive's free space is down to its reserve. `weight_bytes` is the size of the pending write."""
        now = monotonic()
        self._unseen_bytes += weight_bytes
        if now >= self._check_at_s or self._unseen_bytes >= CHECK_INTERVAL_BYTES:
            self._check_at_s = now + CHECK_INTERVAL_S
            self._unseen_bytes = 0
            self._is_reached = self._measure()
        return self._is_reached

    def _measure(self) -> bool:
        try:
            usage = usage_of(self._directory, self._reserve_bytes)
        except OSError:
            return False  # the write will report the same error
        return not usage.takes_bytes(self._wal.growth_bytes)
