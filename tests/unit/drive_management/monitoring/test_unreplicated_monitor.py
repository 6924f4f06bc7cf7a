"""The health monitor of an unreplicated catalog's directory, on which readiness depends.

tests/http/test_unreplicated_drives.py has the drive faults.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.monitoring.unreplicated_monitor import UnreplicatedDriveMonitor
from objstore.model.errors import DriveUnavailable


class Drive:
    """A fake drive that can hang."""

    is_online = True
    is_suspended = True
    is_disabled = False
    failure = ""

    async def ping(self):
        if not self.is_online:
            raise DriveUnavailable("drive hangs")


def monitor_of(*drives, on_fatal=None):
    listed = [DataDirectory(Path("unused"), drive=drive) for drive in drives]
    directories = SimpleNamespace(listed=listed, is_asleep=lambda: True)
    return UnreplicatedDriveMonitor(directories, None, on_fatal=on_fatal)


def test_offline_directory_is_reported_offline_until_it_responds_again():
    """No restart is needed."""

    async def story():
        drive, other = Drive(), Drive()
        watch = monitor_of(drive, other)
        said = [(watch.is_online, watch.others_offline)]
        for drive.is_online, other.is_online in ((True, False), (False, True), (True, True)):
            await watch.work()
            said.append((watch.is_online, watch.others_offline))
        return said

    assert asyncio.run(story()) == [(True, 0), (True, 1), (False, 0), (True, 0)]


def test_failed_fsync_on_the_catalog_drive_ends_the_process():
    """The drive rejects all further operations, so the server could not serve anything."""

    async def story():
        drive, ended = Drive(), []
        drive.is_disabled, drive.failure = True, "sync failed"
        await monitor_of(drive, on_fatal=ended.append).work()
        return ended

    assert [str(error) for error in asyncio.run(story())] == ["sync failed"]
