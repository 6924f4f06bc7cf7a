"""Idle detection. Idle drives get no write probes, and with the setting `drive_sleep` no housekeeping either."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from time import monotonic

from objstore.model.names import DriveId
from objstore.observability.catalog_stats import CatalogStats
from objstore.runtime import timeouts
from objstore.storage.drive import Drive
from objstore.storage.posix_drive import PosixDrive

__all__ = ["DriveSleep"]


class DriveSleep:
    """Watches the catalog commands of all processes, and the shard I/O of this one."""

    def __init__(
        self,
        drives: Mapping[DriveId, Drive],
        catalogs: Callable[[], Iterable[CatalogStats]],
        *,
        is_enabled: bool,
    ) -> None:
        self._drives = drives
        self._is_enabled = is_enabled
        self._catalogs = catalogs
        self._work, self._worked_s = 0, monotonic()

    def work(self) -> int:
        """Return a number that changes when the drives are used."""
        drives = [one for one in tuple(self._drives.values()) if isinstance(one, PosixDrive)]
        moved_bytes = sum(one.reads.moved_bytes + one.writes.moved_bytes for one in drives)
        return moved_bytes + sum(one.commands for one in self._catalogs())

    def is_asleep(self) -> bool:
        """Call this often, because work counts from the call that notices it."""
        if self._is_enabled and (work := self.work()) != self._work:
            self._work, self._worked_s = work, monotonic()
        return self._is_enabled and monotonic() - self._worked_s > timeouts.current.awake_s
