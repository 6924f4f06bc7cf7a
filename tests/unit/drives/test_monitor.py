"""What a look at a directory finds, when a directory is believed again, and what the watch of a node makes of it."""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path

import apsw
import pytest

from objstore.clock import SystemClock
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.config.settings import Settings, StorageSettings
from objstore.drives import failed_mount
from objstore.drives import monitor as drive_watch
from objstore.drives.directories import DataDirectory
from objstore.drives.failed_mount import FailedMount
from objstore.drives.monitor import DriveState, check_directory, verify_writable
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, FORMAT_VERSION
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.model.instant import Instant
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.observability.health import Readiness
from objstore.observability.metrics import Metrics
from objstore.placement import METADATA_PARTITIONS
from objstore.server.backends.multidrive import open_multidrive
from objstore.server.backends.standalone import open_directories
from objstore.server.request_path import Process
from objstore.storage import DriveIdentity, format_drive
from objstore.storage.drive import DriveUsage
from objstore.storage.layout import IDENTITY_NAME, renew_identity
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.waiting import until

BUCKET = bucket_record()


@pytest.fixture
def site(tmp_path):
    """A directory with a drive and the files of its catalogue, as the node remembers it while it is out of service."""
    directory = tmp_path / "d0"
    identity = DriveIdentity("cluster-1", DriveId("drive-1"), Instant(7))
    format_drive(directory, identity)
    for name in (CATALOG_FILE_NAME, CONTROL_FILE_NAME):
        (directory / name).touch()
    status = directory.stat()
    return DataDirectory(directory, identity.drive_id, device=status.st_dev, inode=status.st_ino)


def test_a_directory_in_order(site):
    """Everything else in this file is a difference from it."""
    assert check_directory(site) is DriveState.FINE


def test_an_emptied_directory_is_blank(site):
    """It is the same directory, so that it may be formatted anew."""
    for path in sorted(site.directory.rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()
    assert check_directory(site) is DriveState.BLANK


def test_a_missing_mount_is_never_taken_for_a_wiped_drive(site, tmp_path):
    """Formatting what is beneath a mount point would fill the wrong filesystem."""
    site.directory.rename(tmp_path / "elsewhere")
    assert check_directory(site) is DriveState.MISSING
    site.directory.mkdir()
    assert check_directory(site) is DriveState.ANOTHER


def test_a_drive_that_is_mounted_again_is_known_by_its_identity(site):
    """Device numbers change with a new mount; while the drive is in service they must not."""
    site.device += 1
    assert check_directory(site) is DriveState.FINE
    site.drive = object()
    assert check_directory(site) is DriveState.ANOTHER


@pytest.mark.parametrize("name", [CATALOG_FILE_NAME, CONTROL_FILE_NAME])
def test_files_that_are_gone_are_noticed(site, name):
    """Open handles go on working, and what is written through them is gone with the process."""
    (site.directory / name).unlink()
    assert check_directory(site) is DriveState.NO_CATALOG


def test_an_identity_that_is_gone_or_foreign(site):
    """What else is in the directory then belongs to nobody."""
    renew_identity(site.directory, DriveIdentity("cluster-1", DriveId("other"), Instant(8)))
    assert check_directory(site) is DriveState.DAMAGED
    (site.directory / IDENTITY_NAME).unlink()
    assert check_directory(site) is DriveState.DAMAGED


def test_a_filesystem_that_failed_rests_until_it_is_mounted_again(site, monkeypatch):
    """A new mount has forgotten the error. Who is needed for a majority is tried soon, who is not later, and ever later."""
    verify_writable(site)
    site.failed_mount = FailedMount(site.directory, failures=1)
    with pytest.raises(DriveUnavailable, match="not been remounted"):
        verify_writable(site, is_needed=True)
    monkeypatch.setattr(failed_mount, "NEEDED_BACKOFF_S", 0.0)
    verify_writable(site, is_needed=True)
    with pytest.raises(DriveUnavailable, match="not been remounted"):
        verify_writable(site)
    site.failed_mount = FailedMount(Path("/proc"), failures=9)
    verify_writable(site)
    assert os.listdir(site.directory / "tmp") == []


def test_files_that_are_open_are_not_believed_after_a_failure(site):
    """Only what nobody has open is read from the drive again, and not from what the kernel remembers of it."""
    site.failed_mount = FailedMount(Path("/proc"), failures=1)
    with (site.directory / CATALOG_FILE_NAME).open(), pytest.raises(DriveUnavailable, match="open"):
        verify_writable(site)
    verify_writable(site)


def test_a_directory_that_cannot_be_written_is_not_believed(site):
    """A filesystem that an error made read-only does not always say so."""
    (site.directory / "tmp").rmdir()
    with pytest.raises(DriveUnavailable, match="cannot be written"):
        verify_writable(site)


def test_a_filesystem_that_fails_is_told_from_one_with_something_else_in_it(site, monkeypatch):
    """Some answer nothing but errors then, also when asked whether the directory is there."""
    monkeypatch.setattr(type(site.directory), "stat", failing(errno.EIO))
    assert check_directory(site) is DriveState.FAILING
    monkeypatch.setattr(type(site.directory), "stat", failing(errno.EACCES))
    assert check_directory(site) is DriveState.DAMAGED


def failing(number):
    """A call of the operating system that fails."""

    def call(path, **_options):
        raise OSError(number, os.strerror(number), str(path))

    return call


# --- the watch of a whole node


class Node:
    """A node on directories of a test, without its gateway."""

    def __init__(self, backend):
        self.control, self.sites = backend.control, backend.directories
        self.host, self.catalog = backend.host, backend.catalog
        self.kit = CommandKit(BUCKET.bucket_id)
        for waiting in (self.host, self.catalog):
            waiting.retry_timeout_s = 600.0  # every store looks slow on a busy machine

    async def open_bucket(self):
        await self.catalog.submit_all(BUCKET, OpenShard, op_id=self.kit.next_id(), at=self.kit.at)
        await self.put(b"k", b"1")

    async def put(self, key, data):
        await self.catalog.submit(BUCKET, key, self.kit.put(key, data))

    async def found(self, key):
        return (await self.catalog.find(BUCKET, key)).version.body.data

    def is_led(self):
        return self.host.statistics().states["leader"] == METADATA_PARTITIONS

    def is_whole(self):
        states = self.host.statistics().states
        return (
            all(site.drive is not None for site in self.sites.sites)
            and not self.host.unaligned()
            and states["offline"] == states["unreadable"] == 0
        )


@asynccontextmanager
async def open_node(base, *, count=3):
    """A node with so many directories below `base`, for the length of the block."""
    dirs = tuple(base / f"d{number}" for number in range(count))
    async with AsyncExitStack() as stack:
        process = Process(stack, SystemClock(), Metrics(), Readiness())
        sites, settings = await open_directories(
            process, Settings(storage=StorageSettings(dirs=dirs))
        )
        yield Node(await open_multidrive(process, settings, sites))


@pytest.mark.system
def test_an_error_of_one_filesystem_leaves_the_node_at_work(tmp_path, monkeypatch):
    """Its drive is out of service as long as that lasts, and then renewed: what it confirmed last may be missing."""
    failed = tmp_path / "d1"
    sound = type(tmp_path).stat

    def stat(path, **options):
        if is_failing and path.is_relative_to(failed):
            raise OSError(errno.EIO, "Input/output error", str(path))
        return sound(path, **options)

    is_failing = False
    monkeypatch.setattr(type(tmp_path), "stat", stat)

    async def scenario():
        nonlocal is_failing
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            site = node.sites.sites[1]
            old, is_failing = site.drive_id, True
            await until(lambda: site.drive is None)
            await node.put(b"k", b"2")
        async with open_node(tmp_path) as node:  # also while it lasts
            assert await node.found(b"k") == b"2"
            site = node.sites.sites[1]
            assert site.is_suspect
            is_failing = False
            await until(node.is_whole)
            assert site.drive_id != old
            assert not site.is_suspect
            assert await node.found(b"k") == b"2"

    asyncio.run(scenario())


@pytest.mark.system
def test_an_idle_filesystem_is_seen_to_fail_and_used_again(tmp_path, monkeypatch):
    """Nobody writes, and nobody mounts anything again: two of three that failed for a while are back by themselves."""
    failed, sound = [], drive_watch.replace_file

    def replace_file(path, data):
        if path.parent.parent in failed:
            raise OSError(errno.EIO, "Input/output error", str(path))
        sound(path, data)

    monkeypatch.setattr(drive_watch, "replace_file", replace_file)
    monkeypatch.setattr(drive_watch, "PROBE_EVERY_S", 0.0)
    monkeypatch.setattr(failed_mount, "BACKOFF_S", 0.0)

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            sites = node.sites.sites[:2]
            for site in sites:  # a control store that loses two under one change ends the process
                await until(node.is_led)
                failed.append(site.directory)
                await until(lambda site=site: site.drive is None)
            failed.clear()
            await until(node.is_whole)
            await node.put(b"k", b"2")
            assert await node.found(b"k") == b"2"

    asyncio.run(scenario())


def test_drives_that_were_all_away_come_back(tmp_path):
    """A cable, or a controller: no drive finds a majority of the control store alone, and each would wait for the others."""

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            sites = node.sites.sites
            for site in sites:  # a control store that loses two under one change ends the process
                if site is not sites[-1]:
                    await until(node.is_led)
                site.directory.rename(site.directory.with_suffix(".away"))
                await until(lambda site=site: site.drive is None)
            for site in sites:
                site.directory.with_suffix(".away").rename(site.directory)
            await until(node.is_whole, timeout_s=60)
            assert await node.found(b"k") == b"1"

    asyncio.run(scenario())


def test_a_drive_that_is_nearly_full_is_looked_at_often(tmp_path, monkeypatch):
    """Small objects used up half of a small drive's reserve between two looks: deletes need it."""
    looks = []

    def usage(directory, _reserve_bytes):
        looks.append(directory)
        return DriveUsage(
            total_bytes=1000 * MIB,
            free_bytes=130 * MIB,
            reserve_bytes=100 * MIB,
            total_files=9,
            free_files=9,
            reserve_files=0,
        )

    monkeypatch.setattr(drive_watch, "usage_of", usage)
    monkeypatch.setattr(drive_watch, "LOOK_EVERY_S", 1_000.0)

    async def scenario():
        async with open_node(tmp_path) as node:
            await until(lambda: len(looks) > 2 * len(node.sites.sites))

    asyncio.run(scenario())


@pytest.mark.system
def test_a_return_that_fails_half_way_is_tried_again(tmp_path, monkeypatch):
    """The control store may have no room, or no majority, for a moment."""

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            site, refusals = (
                node.sites.sites[1],
                iter([StorageFull("no room"), StorageFull("no room")]),
            )
            adopt = node.control.adopt

            async def adopt_later(name, path, **options):
                if (refusal := next(refusals, None)) is not None:
                    raise refusal
                await adopt(name, path, **options)

            monkeypatch.setattr(node.control, "adopt", adopt_later)
            old, site.is_suspect = site.drive_id, True
            await until(lambda: site.drive_id != old)
            await until(node.is_whole)
            assert next(refusals, None) is None
            assert node.sites.drives[site.slot] is site.drive

    asyncio.run(scenario())


@pytest.mark.system
def test_a_doubted_catalogue_is_kept_while_other_drives_need_it(tmp_path):
    """Another one may fail between the decision to renew it and the renewal."""

    async def scenario():
        async with open_node(tmp_path, count=6) as node:
            await node.open_bucket()
            site, other = node.sites.sites[1:3]
            old, site.is_suspect = site.drive_id, True
            await until(lambda: site.drive is None)
            other.directory.rename(tmp_path / "elsewhere")
            await until(lambda: other.drive is None)
            await until(lambda: site.drive is not None)
            assert site.drive_id == old
            await until(lambda: node.host.statistics().states["leader"] == PARTITIONS_COUNT)
            (tmp_path / "elsewhere").rename(other.directory)
            await until(lambda: site.drive_id != old)
            await until(node.is_whole)

    asyncio.run(scenario())


def test_a_newer_catalogue_is_not_doubted(tmp_path):
    """Somebody started an old program: the filesystem is innocent, and the right one finds everything."""

    def stamp(version):
        with closing(apsw.Connection(str(tmp_path / "d1" / CATALOG_FILE_NAME))) as connection:
            connection.execute(f"PRAGMA user_version={version}")

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            old = node.sites.sites[1].drive_id
        stamp(FORMAT_VERSION + 1)
        with pytest.raises(StartupError, match="newer version"):
            async with open_node(tmp_path):
                pass
        stamp(FORMAT_VERSION)
        async with open_node(tmp_path) as node:
            await until(node.is_whole)
            assert node.sites.sites[1].drive_id == old

    asyncio.run(scenario())


@pytest.mark.system
def test_a_directory_that_is_still_being_emptied_is_left_alone(tmp_path, monkeypatch):
    """What is written into it meanwhile would be removed, too, or only half of it."""
    left, out_of_service = [], []
    last_change = drive_watch._last_change

    def look(directory):
        if left:  # between any two looks another name is removed
            left.pop().rmdir()
            out_of_service.append(site.drive is None)
        return last_change(directory)

    monkeypatch.setattr(drive_watch, "_last_change", look)
    monkeypatch.setattr(drive_watch, "LOOK_EVERY_S", 0.05)

    async def scenario():
        nonlocal site
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            site = node.sites.sites[1]
            left.extend(sorted((site.directory / "shards").iterdir())[:8])
            (site.directory / CATALOG_FILE_NAME).unlink()
            await until(lambda: not left)
            await until(node.is_whole)

    site = None
    asyncio.run(scenario())
    assert out_of_service == [False] + [True] * (len(out_of_service) - 1)
    assert len(out_of_service) == 8 > drive_watch.SETTLED_POLLS
