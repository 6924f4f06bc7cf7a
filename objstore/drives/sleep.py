"""Idle detection for the setting `drive_sleep`: housekeeping uses the drives only when other work has woken them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from time import monotonic

from objstore import timeouts
from objstore.model.names import DriveId
from objstore.observability.catalog_stats import CatalogStats
from objstore.storage.drive import Drive
from objstore.storage.posix_drive import PosixDrive

__all__ = ["DriveSleep"]


class DriveSleep:
    """Watches the catalog commands of all processes, and the shard I/O of this one."""

    def __init__(
        self, drives: Mapping[DriveId, Drive], catalogs: Callable[[], Iterable[CatalogStats]]
    ) -> None:
        self._drives = drives
        self._catalogs = catalogs
        self._work, self._worked_s = 0, monotonic()

    def is_asleep(self) -> bool:
        """Call this often, because work counts from the call that notices it."""
        drives = [one for one in tuple(self._drives.values()) if isinstance(one, PosixDrive)]
        work = sum(one.reads.moved_bytes + one.writes.moved_bytes for one in drives)
        work += sum(one.commands for one in self._catalogs())
        if work != self._work:
            self._work, self._worked_s = work, monotonic()
        return monotonic() - self._worked_s > timeouts.current.awake_s
