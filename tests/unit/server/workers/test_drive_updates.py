"""Drives as a worker has them: what the owner takes out is used no more, what it puts in is opened."""

from __future__ import annotations

import asyncio

from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.drive_list import PublishedDirectory, published_directories
from objstore.model.instant import Instant
from objstore.server.workers.drive_updates import FollowedDirectories, register_drive_failures
from objstore.storage.offline_drive import OfflineDrive
from objstore.storage.posix_drive import DriveSettings, PosixDrive
from objstore.storage.system_calls import SYSTEM
from tests.kit.fakes.router_client import router_with


class Clock:
    """A clock that stands."""

    def now(self):
        return Instant(1)

    def monotonic_s(self):
        return 1.0


def test_a_worker_has_the_drives_that_the_owner_has(tmp_path) -> None:
    """A shard that a worker writes into a directory that was wiped counts as stored and is nowhere."""
    clock, settings = Clock(), DriveSettings()
    sites = DataDirectories.find(
        [tmp_path / f"d{number}" for number in range(3)], clock, settings, SYSTEM
    )
    sites.open()
    for site in sites.listed:
        site.slot = site.drive_id
        sites.drives[site.slot] = site.drive
    first = sites.listed[0]

    async def scenario():
        followed = FollowedDirectories(
            cluster_id=sites.cluster_id, clock=clock, settings=settings, system=SYSTEM
        )
        assert await followed.take(published_directories(sites))
        assert {type(drive) for drive in followed.drives.values()} == {PosixDrive}
        kept = dict(followed.drives)
        sites.take_offline(first, "wiped")
        assert await followed.take(published_directories(sites))
        assert isinstance(followed.drives[first.slot], OfflineDrive)
        others = [site.slot for site in sites.listed[1:]]
        assert all(followed.drives[slot] is kept[slot] for slot in others)
        sites.reopen(first)
        sites.put_into_service(first)
        assert await followed.take(published_directories(sites))
        assert followed.drives[first.slot].drive_id == first.drive_id
        assert followed.drives[first.slot] is not kept[first.slot]
        followed.close()

    asyncio.run(scenario())
    sites.close()


def test_a_drive_that_fails_under_a_worker_is_retired_for_all(tmp_path) -> None:
    """The owner would go on with a drive that lost what a worker wrote, and the worker would stay without it for ever."""
    clock, settings = Clock(), DriveSettings()
    sites = DataDirectories.find([tmp_path / "d"], clock, settings, SYSTEM)
    sites.open()
    (site,) = sites.listed
    site.slot = site.drive_id
    sites.drives[site.slot] = site.drive
    router = router_with(register_drive_failures, sites)

    class Owner:
        """Answers at once."""

        async def call(self, method, body=b"", *, deadline_s):
            await router.handle(method, body)
            reported.set()
            return b""

    reported = asyncio.Event()

    async def scenario():
        followed = FollowedDirectories(
            cluster_id=sites.cluster_id, clock=clock, settings=settings, system=SYSTEM
        )
        await followed.take(published_directories(sites))
        (drive,) = followed.in_service()
        drive.retire("a sync failed")
        assert not site.drive.failure
        watching = asyncio.get_running_loop().create_task(followed.watch(Owner()))
        await reported.wait()
        watching.cancel()
        assert site.drive.failure == "a sync failed"
        followed.close()

    asyncio.run(scenario())
    sites.close()


def test_a_drive_that_cannot_be_opened_is_tried_again(tmp_path) -> None:
    """The owner must hear that a worker has not all drives, or it would do with fewer for ever."""
    news = [PublishedDirectory("s", "d", str(tmp_path / "none"), "")]

    async def scenario():
        followed = FollowedDirectories(
            cluster_id="c", clock=Clock(), settings=DriveSettings(), system=SYSTEM
        )
        for _ in range(2):
            assert not await followed.take(news)
            assert isinstance(followed.drives["s"], OfflineDrive)
        followed.close()

    asyncio.run(scenario())
