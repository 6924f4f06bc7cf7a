"""Health monitor for the directories of a store with an unreplicated catalog. `failure_monitor` covers replicated catalogs.

Open files keep working after their directory is removed, so the directories have to be polled. A directory that comes back is
used again. Nothing is written to a healthy drive, and nothing is read from a sleeping one.

- The catalog's drive stays open, because its lock protects the catalog. A write error is reported until a test write succeeds. If
  an fsync fails, the process exits, as it does after a failed catalog commit, so that its supervisor restarts it.
- The other drive is taken offline if it fails, or is unmounted or wiped. Only a restart formats an empty directory in its place.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Final, TypeVar

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.drive_management.directories import DataDirectories, DataDirectory
from objstore.drive_management.monitoring.failure_monitor import (
    DriveState,
    check_directory,
    verify_writable,
)
from objstore.drive_management.remount_retries import FailedMount
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.operating_system.hung_directories import attempt
from objstore.runtime import timeouts
from objstore.runtime.tasks import shielded
from objstore.storage.posix_drive import PosixDrive

__all__ = ["UnreplicatedDriveMonitor"]

T = TypeVar("T")

POLL_INTERVAL_S: Final = 0.5
RETRY_TIMEOUT_S: Final = 5.0
_FAILED: Final = (DriveState.READ_ONLY, DriveState.FAILING)
_log = structlog.get_logger("objstore.drives")


class UnreplicatedDriveMonitor(Job):
    """A job that checks whether the data directories still work, on a node whose catalog is not replicated."""

    name = "home-watch"
    scope = Scope.NODE

    def __init__(
        self,
        directories: DataDirectories,
        control: ControlStore,
        *,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        """The first directory holds the catalog. One that is offline at the start stays so until the next start."""
        super().__init__()
        self.interval_s = POLL_INTERVAL_S
        self._dirs = directories
        self._control = control
        self._home, *self._others = [one for one in directories.listed if one.drive is not None]
        for other in self._others:
            other.databases = ()
        self.is_online = True
        """Whether the catalog's directory responded to the last ping."""
        self.write_error = ""
        """Why shards cannot be written to the catalog's directory; empty if they can."""
        self._silent: list[DataDirectory] = []
        self._on_fatal = on_fatal

    @property
    def others_offline(self) -> int:
        """The other drives that are in service, but did not respond to the last ping."""
        return sum(one.drive is not None for one in self._silent)

    async def work(self) -> JobState:
        if (drive := self._home.drive) is not None:
            await self._watch_home(drive)
        for other in self._others:
            if other.drive is None:
                await self._recover(other)
        self._silent = [
            one for one in self._others if one.drive and not await self._watch(one, one.drive)
        ]
        return JobState.IDLE

    async def _watch_home(self, drive: PosixDrive) -> None:
        if drive.is_disabled:
            self._on_fatal(DriveUnavailable(drive.failure))
        try:
            async with _deadline():
                await drive.ping()
        except (ObjstoreError, TimeoutError):
            self.is_online = False
            return
        self.is_online = True
        with suppress(ObjstoreError, TimeoutError):
            async with _deadline():
                await self._update_write_error(self._home, drive)

    async def _update_write_error(self, home: DataDirectory, drive: PosixDrive) -> None:
        if not self.write_error:
            self.write_error = drive.failure or await self._filesystem_failure(home, drive)
            if self.write_error:
                _postpone_check(home)
        elif monotonic() >= home.probe_at:
            _postpone_check(home)
            await drive.run(partial(verify_writable, home, is_needed=True))
            drive.forget_write_error()
            self.write_error = ""

    async def _filesystem_failure(self, data_dir: DataDirectory, drive: PosixDrive) -> str:
        """Find a failure that no write has met yet. A ping misses it, because `stat` works on a failed filesystem."""
        if monotonic() < data_dir.probe_at or self._dirs.is_asleep():
            return ""
        _postpone_check(data_dir)
        state = await drive.run(partial(check_directory, data_dir))
        return state.value if state in _FAILED else ""

    async def _watch(self, data_dir: DataDirectory, drive: PosixDrive) -> bool:
        """Take a drive without the catalog offline if it has failed. Return False if it hangs, which `DriveJudge` handles."""
        try:
            async with _deadline():
                await drive.ping()
                cause = drive.failure or await self._filesystem_failure(data_dir, drive)
        except TimeoutError:
            return False
        except ObjstoreError as error:
            if drive.is_suspended:
                return False
            cause = error.message
        if cause:
            _log.error("drive_lost", directory=data_dir.path, drive=data_dir.drive_id, cause=cause)
            self._dirs.take_offline(data_dir, cause)
            data_dir.failures += 1
            record = partial(FailedMount, data_dir.directory, failures=data_dir.failures)
            with suppress(OSError):
                data_dir.failed_mount = await _in_thread(data_dir, record)
        return True

    async def _recover(self, data_dir: DataDirectory) -> None:
        """Return an offline drive to service if it is back and can be written. Otherwise update its cause."""
        try:
            state = await _in_thread(data_dir, partial(check_directory, data_dir))
            if state is not DriveState.FINE:
                data_dir.cause = state.value
                return
            if await self._dirs.is_stale(self._control, data_dir):
                data_dir.cause = "directory is an outdated copy of the drive"
                return
            await _in_thread(data_dir, partial(verify_writable, data_dir, is_needed=True))
            await shielded(asyncio.to_thread(self._dirs.reopen, data_dir))
        except (ObjstoreError, OSError):
            return
        self._dirs.put_into_service(data_dir)
        _log.info(
            "drive_returned",
            directory=data_dir.path,
            drive=data_dir.drive_id,
            was=data_dir.drive_id,
        )
        with suppress(ObjstoreError):  # A remount can change the device number.
            await self._dirs.record(self._control, data_dir)


async def _in_thread(data_dir: DataDirectory, work: Callable[[], T]) -> T:
    """Raises `TimeoutError` if the directory hangs."""
    return await asyncio.to_thread(lambda: attempt(data_dir.directory, work))


def _deadline() -> asyncio.Timeout:
    return asyncio.timeout(RETRY_TIMEOUT_S + timeouts.current.spin_up_s)


def _postpone_check(data_dir: DataDirectory) -> None:
    data_dir.probe_at = monotonic() + timeouts.current.drive_probe_s
