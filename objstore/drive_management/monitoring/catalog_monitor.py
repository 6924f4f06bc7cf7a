"""Health monitor for the directory that holds an unreplicated catalog. `failure_monitor` covers replicated catalogs.

Open files keep working after their directory is removed, so the directory has to be polled. A directory that comes back is used
again. If an fsync fails on the catalog's drive, the process exits, as it does after a failed catalog commit, so that its
supervisor restarts it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.runtime import timeouts
from objstore.storage.posix_drive import PosixDrive

__all__ = ["CatalogDriveMonitor"]

POLL_INTERVAL_S: Final = 0.5
RETRY_TIMEOUT_S: Final = 5.0


class CatalogDriveMonitor(Job):
    """A job that checks whether the data directories still respond, on a node whose catalog is not replicated."""

    name = "home-watch"
    scope = Scope.NODE

    def __init__(
        self,
        drive: PosixDrive,
        others: Sequence[PosixDrive] = (),
        *,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        """`drive` holds the catalog. `others` are the node's remaining drives, which hold only shards."""
        super().__init__()
        self.interval_s = POLL_INTERVAL_S
        self._drive = drive
        self._others = others
        self.is_online = True
        """Whether the catalog's directory responded to the last ping."""
        self.others_offline = 0
        self._on_fatal = on_fatal

    async def work(self) -> JobState:
        if self._drive.is_disabled:
            self._on_fatal(DriveUnavailable(self._drive.failure))
        self.is_online = await _responds(self._drive)
        self.others_offline = sum([not await _responds(other) for other in self._others])
        return JobState.IDLE


async def _responds(drive: PosixDrive) -> bool:
    try:
        async with asyncio.timeout(RETRY_TIMEOUT_S + timeouts.current.spin_up_s):
            await drive.ping()
    except (ObjstoreError, TimeoutError):
        return False
    return True
