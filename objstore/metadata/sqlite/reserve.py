"""The free-space check of an unreplicated catalog. The drive's reserve is kept for deletes, even against small objects."""

from __future__ import annotations

from pathlib import Path
from time import monotonic
from typing import Final

from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.model.limits import MIB
from objstore.storage.headroom import usage_of

__all__ = ["Reserve"]

LOOK_EVERY_S: Final = 0.5
LOOK_EVERY_BYTES: Final = MIB
"""Written since the last look: small filesystems are full within half a second."""


class Reserve:
    """The reserve of the drive with the one catalogue of a store; asked before each command that needs room."""

    def __init__(self, directory: Path, reserve_bytes: int | None, wal: WalLimiter) -> None:
        """`reserve_bytes` is None for the rule of `objstore.storage.headroom`."""
        self._directory = directory
        self._reserve_bytes = reserve_bytes
        self._wal = wal
        self._look_at_s = 0.0
        self._unseen_bytes = 0
        self._is_reached = False

    def is_reached(self, weight_bytes: int) -> bool:
        """Tell whether a command of that weight has to wait for room."""
        now = monotonic()
        self._unseen_bytes += weight_bytes
        if now >= self._look_at_s or self._unseen_bytes >= LOOK_EVERY_BYTES:
            self._look_at_s = now + LOOK_EVERY_S
            self._unseen_bytes = 0
            self._is_reached = self._look()
        return self._is_reached

    def _look(self) -> bool:
        try:
            usage = usage_of(self._directory, self._reserve_bytes)
        except OSError:
            return False  # whoever writes meets the same fault, and tells it
        return not usage.takes_bytes(self._wal.growth_bytes)
