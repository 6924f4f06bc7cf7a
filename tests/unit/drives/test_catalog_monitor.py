"""A balancer must not send requests to a server whose only catalogue is gone."""

from __future__ import annotations

import asyncio

from objstore.drives.catalog_monitor import CatalogDriveMonitor
from objstore.model.errors import DriveUnavailable


class Drive:
    """A drive that can be taken away."""

    is_there = True
    is_disabled = False
    failure = "sync failed"

    async def ping(self):
        if not self.is_there:
            raise DriveUnavailable("gone")


def test_a_directory_that_is_away_is_told_until_it_is_back():
    """Nothing has to be started anew."""

    async def story():
        drive, other = Drive(), Drive()
        watch = CatalogDriveMonitor(drive, [other], on_fatal=None)
        said = [(watch.is_there, watch.others_away)]
        for drive.is_there, other.is_there in ((True, False), (False, True), (True, True)):
            await watch.work()
            said.append((watch.is_there, watch.others_away))
        return said

    assert asyncio.run(story()) == [(True, 0), (True, 1), (False, 0), (True, 0)]


def test_a_drive_that_failed_a_sync_ends_the_process():
    """It answers nothing any more, so a server that stayed would be there for nobody."""

    async def story():
        drive, ended = Drive(), []
        drive.is_disabled = True
        await CatalogDriveMonitor(drive, on_fatal=ended.append).work()
        return ended

    assert [str(error) for error in asyncio.run(story())] == ["sync failed"]
