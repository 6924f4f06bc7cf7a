"""Looks whether the one directory with the catalogue is there: nothing can be answered without it.

Open files go on working in a directory that was taken away, so somebody has to look. With a replicated catalogue that is
`drive_watch`.

A directory that comes back is used again. One whose drive failed a sync is not, until it is opened anew: then the process ends,
as it does when the catalogue fails, for whoever started it to start it again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import anyio

from objstore.jobs.maintenance import WorkerState
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.storage.posix_drive import PosixDrive

__all__ = ["CatalogDriveMonitor"]

LOOK_EVERY_S: Final = 0.5
RETRY_TIMEOUT_S: Final = 5.0


class CatalogDriveMonitor:
    """A background job (`objstore.jobs.maintenance`)."""

    name = "home-watch"

    def __init__(
        self,
        drive: PosixDrive,
        others: Sequence[PosixDrive] = (),
        *,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        """Make it; `others` hold nothing but copies of data."""
        self._drive = drive
        self._others = others
        self.is_there = True
        """Whether the directory with the catalogue could be used at the last look."""
        self.others_away = 0
        self._on_fatal = on_fatal

    async def work(self) -> WorkerState:
        """Look once."""
        if self._drive.has_given_up:
            self._on_fatal(DriveUnavailable(self._drive.failure))
        self.is_there = await _answers(self._drive)
        self.others_away = sum([not await _answers(other) for other in self._others])
        return WorkerState.IDLE

    async def wait_for_work(self) -> None:
        """Look again after a moment."""
        await anyio.sleep(LOOK_EVERY_S)


async def _answers(drive: PosixDrive) -> bool:
    try:
        with anyio.fail_after(RETRY_TIMEOUT_S):
            await drive.ping()
    except (ObjstoreError, TimeoutError):
        return False
    return True
