"""The drive monitor: health checks of a directory, write probes, and recovery on a running node."""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path
from unittest.mock import Mock

import apsw
import pytest

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.config.settings import Settings, StorageSettings
from objstore.drive_management import remount_retries as failed_mount
from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.monitoring import failure_monitor as monitor
from objstore.drive_management.monitoring.failure_monitor import (
    DriveState,
    check_directory,
    verify_writable,
)
from objstore.drive_management.remount_retries import FailedMount
from objstore.metadata import partitioning
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, FORMAT_VERSION
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.model.instant import Instant
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.observability.metrics import Metrics
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.server.backends.multidrive import open_multidrive
from objstore.server.backends.standalone import open_directories
from objstore.server.request_path import Process
from objstore.storage import DriveIdentity, format_drive
from objstore.storage.drive import DriveUsage
from objstore.storage.layout import IDENTITY_NAME, replace_identity
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.waiting import until

BUCKET = bucket_record()


@pytest.fixture
def data_dir(tmp_path):
    """An offline data directory with a formatted drive and its database files."""
    directory = tmp_path / "d0"
    identity = DriveIdentity("cluster-1", DriveId("drive-1"), Instant(7))
    format_drive(directory, identity)
    for name in (CATALOG_FILE_NAME, CONTROL_FILE_NAME):
        (directory / name).touch()
    status = directory.stat()
    return DataDirectory(directory, identity.drive_id, device=status.st_dev, inode=status.st_ino)


def test_intact_directory_is_healthy(data_dir):
    assert check_directory(data_dir) is DriveState.FINE


def test_wiped_directory_is_reported_as_blank(data_dir):
    """It has the same inode, so it may be reformatted."""
    for path in sorted(data_dir.directory.rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()
    assert check_directory(data_dir) is DriveState.BLANK


def test_missing_mount_is_not_mistaken_for_a_wiped_drive(data_dir, tmp_path):
    """Formatting below a mount point would fill the wrong filesystem."""
    data_dir.directory.rename(tmp_path / "elsewhere")
    assert check_directory(data_dir) is DriveState.MISSING
    data_dir.directory.mkdir()
    assert check_directory(data_dir) is DriveState.ANOTHER


def test_changed_device_number_is_reported_as_a_replaced_directory_only_while_the_drive_is_online(
    data_dir,
):
    """A remount can change the device number."""
    data_dir.device += 1
    assert check_directory(data_dir) is DriveState.FINE
    data_dir.drive = object()
    assert check_directory(data_dir) is DriveState.ANOTHER


@pytest.mark.parametrize("name", [CATALOG_FILE_NAME, CONTROL_FILE_NAME])
def test_deleted_database_file_is_detected(data_dir, name):
    """Open descriptors keep working, but their writes are lost when the process exits."""
    (data_dir.directory / name).unlink()
    assert check_directory(data_dir) is DriveState.NO_CATALOG


def test_missing_identity_file_or_that_of_another_drive_is_reported_as_damage(data_dir):
    replace_identity(data_dir.directory, DriveIdentity("cluster-1", DriveId("other"), Instant(8)))
    assert check_directory(data_dir) is DriveState.DAMAGED
    (data_dir.directory / IDENTITY_NAME).unlink()
    assert check_directory(data_dir) is DriveState.DAMAGED


def test_failed_filesystem_is_retried_after_remount_or_backoff(data_dir, monkeypatch):
    """A drive that a majority needs has a shorter backoff."""
    verify_writable(data_dir)
    data_dir.failed_mount = FailedMount(data_dir.directory, failures=1)
    with pytest.raises(DriveUnavailable, match="not been remounted"):
        verify_writable(data_dir, is_needed=True)
    monkeypatch.setattr(failed_mount, "NEEDED_BACKOFF_S", 0.0)
    verify_writable(data_dir, is_needed=True)
    with pytest.raises(DriveUnavailable, match="not been remounted"):
        verify_writable(data_dir)
    data_dir.failed_mount = FailedMount(Path("/proc"), failures=9)
    verify_writable(data_dir)
    assert os.listdir(data_dir.directory / "tmp") == []


def test_failed_filesystem_is_not_retried_while_its_catalog_is_open(data_dir):
    """Only a closed file is read from the drive again instead of the page cache."""
    data_dir.failed_mount = FailedMount(Path("/proc"), failures=1)
    with (
        (data_dir.directory / CATALOG_FILE_NAME).open(),
        pytest.raises(DriveUnavailable, match="open"),
    ):
        verify_writable(data_dir)
    verify_writable(data_dir)


def test_write_probe_in_unwritable_directory_fails(data_dir):
    """A filesystem that became read-only after an error does not always show that in its mount flags."""
    (data_dir.directory / "tmp").rmdir()
    with pytest.raises(DriveUnavailable, match="cannot be written"):
        verify_writable(data_dir)


def test_write_probe_that_fails_for_lack_of_space_does_not_keep_a_drive_offline(
    data_dir, monkeypatch
):
    """Its data must be readable, also if the filesystem has no inode for the probe."""

    def fail(*_arguments):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr("objstore.drive_management.monitoring.failure_monitor.replace_file", fail)
    verify_writable(data_dir, is_needed=True)


def test_io_error_marks_the_filesystem_as_failing_but_permission_error_does_not(
    data_dir, monkeypatch
):
    """Some failed filesystems return errors even for `stat`."""
    monkeypatch.setattr(type(data_dir.directory), "stat", failing(errno.EIO))
    assert check_directory(data_dir) is DriveState.FAILING
    monkeypatch.setattr(type(data_dir.directory), "stat", failing(errno.EACCES))
    assert check_directory(data_dir) is DriveState.DAMAGED


def failing(number):
    """Return a fake system call that fails with an error number."""

    def call(path, **_options):
        raise OSError(number, os.strerror(number), str(path))

    return call


# --- the monitor of a running node


class Node:
    """A multi-drive node without its gateway."""

    def __init__(self, backend):
        self.control, self.sites = backend.control, backend.directories
        self.host, self.catalog = backend.host, backend.catalog
        self.kit = CommandKit(BUCKET.bucket_id)
        for waiting in (self.host, self.catalog):
            waiting.retry_timeout_s = 600.0  # a busy test machine must not cause timeouts

    async def open_bucket(self):
        await self.catalog.submit_all(BUCKET, OpenShard, op_id=self.kit.next_id(), at=self.kit.at)
        await self.put(b"k", b"1")

    async def put(self, key, data):
        await self.catalog.submit(BUCKET, key, self.kit.put(key, data))

    async def found(self, key):
        return (await self.catalog.find(BUCKET, key)).version.body.data

    def is_led(self):
        return self.host.statistics().states["leader"] == partitioning.PARTITIONS_COUNT

    def is_whole(self):
        states = self.host.statistics().states
        return (
            all(data_dir.drive is not None for data_dir in self.sites.listed)
            and not self.host.unaligned()
            and states["offline"] == states["unreadable"] == 0
        )


@asynccontextmanager
async def open_node(base, *, count=3, **storage):
    """Run a node with `count` directories below `base`."""
    dirs = tuple(base / f"d{number}" for number in range(count))
    async with AsyncExitStack() as stack:
        process = Process(stack, SystemClock(), Metrics(), Readiness())
        sites, settings = await open_directories(
            process, Settings(storage=StorageSettings(dirs=dirs, **storage))
        )
        yield Node(await open_multidrive(process, settings, sites))


@pytest.mark.system
def test_failing_filesystem_goes_offline_and_is_reinitialized_after_recovery(tmp_path, monkeypatch):
    """The node keeps serving. The drive may have lost its last acknowledged writes."""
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
            data_dir = node.sites.listed[1]
            old, is_failing = data_dir.drive_id, True
            await until(lambda: data_dir.drive is None)
            await node.put(b"k", b"2")
        async with open_node(tmp_path) as node:  # restart while it still fails
            assert await node.found(b"k") == b"2"
            data_dir = node.sites.listed[1]
            assert data_dir.is_suspect
            is_failing = False
            await until(node.is_whole)
            assert data_dir.drive_id != old
            assert not data_dir.is_suspect
            assert await node.found(b"k") == b"2"

    asyncio.run(scenario())


@pytest.mark.system
def test_idle_drives_that_fail_a_test_write_go_offline_and_recover_without_a_remount(
    tmp_path, monkeypatch, set_timeouts
):
    """Two of three drives fail temporarily, and no client writes."""
    failed, sound = [], monitor.replace_file

    def replace_file(path, data):
        if path.parent.parent in failed:
            raise OSError(errno.EIO, "Input/output error", str(path))
        sound(path, data)

    monkeypatch.setattr(monitor, "replace_file", replace_file)
    sync = monitor.machine.sync_directory

    def sync_directory(path, *arguments):
        if path.parent in failed:
            raise OSError(errno.EIO, "Input/output error", str(path))
        return sync(path, *arguments)

    monkeypatch.setattr(monitor.machine, "sync_directory", sync_directory)
    set_timeouts(drive_probe_s=0.0)
    monkeypatch.setattr(failed_mount, "BACKOFF_S", 0.0)

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            sites = node.sites.listed[:2]
            for data_dir in sites:  # losing two control store copies in one write ends the process
                await until(node.is_led)
                failed.append(data_dir.directory)
                await until(lambda data_dir=data_dir: data_dir.drive is None)
            failed.clear()
            await until(node.is_whole)
            await node.put(b"k", b"2")
            assert await node.found(b"k") == b"2"

    asyncio.run(scenario())


def test_corruption_error_on_a_drive_with_io_errors_is_reported_as_a_failing_filesystem(
    tmp_path, monkeypatch, set_timeouts
):
    """SQLite reports a read that fails with EIO as a corrupt database."""
    set_timeouts(drive_probe_s=200.0)

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            data_dir, sync, fault_of = (
                node.sites.listed[1],
                monitor.machine.sync_directory,
                node.host.fault_of,
            )
            await until(lambda: data_dir.probe_at > monitor.monotonic() + 60)

            def sync_directory(path, *arguments):
                is_failing = path.parent == data_dir.directory
                return failing(errno.EIO)(path) if is_failing else sync(path, *arguments)

            def corrupt(drive):
                return apsw.CorruptError() if drive == data_dir.drive_id else fault_of(drive)

            monkeypatch.setattr(monitor.machine, "sync_directory", sync_directory)
            monkeypatch.setattr(node.host, "fault_of", corrupt)
            await until(lambda: data_dir.drive is None)
            assert (data_dir.is_suspect, data_dir.is_damaged) == (True, False)

    asyncio.run(scenario())


def test_drives_come_back_online_after_all_of_them_were_offline_at_the_same_time(tmp_path):
    """As after a controller failure. No drive has a control store majority alone, so they must not wait for each other."""

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            sites = node.sites.listed
            for data_dir in sites:  # losing two control store copies in one write ends the process
                if data_dir is not sites[-1]:
                    await until(node.is_led)
                data_dir.directory.rename(data_dir.directory.with_suffix(".away"))
                await until(lambda data_dir=data_dir: data_dir.drive is None)
            for data_dir in sites:
                data_dir.directory.with_suffix(".away").rename(data_dir.directory)
            await until(node.is_whole, timeout_s=60)
            assert await node.found(b"k") == b"1"

    asyncio.run(scenario())


def test_healthy_drives_are_polled_without_waking_the_event_loop(
    tmp_path, monkeypatch, set_timeouts
):
    checks, handoffs = Mock(wraps=monitor._signs), Mock(wraps=monitor.ThreadCall)
    monkeypatch.setattr(monitor, "_signs", checks)
    monkeypatch.setattr(monitor, "ThreadCall", handoffs)
    set_timeouts(drive_poll_s=0.005)

    async def scenario():
        async with open_node(tmp_path) as node:
            await until(lambda: checks.call_count > 60)
            assert handoffs.call_count == len(node.sites.listed)

    asyncio.run(scenario())


def test_nearly_full_drive_is_polled_more_often(tmp_path, monkeypatch, set_timeouts):
    """Small objects could otherwise use up the reserve between two polls."""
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

    monkeypatch.setattr(monitor, "usage_of", usage)
    set_timeouts(drive_poll_s=10.0)
    monkeypatch.setattr(monitor, "FAST_POLL_S", 0.005)

    async def scenario():
        async with open_node(tmp_path) as node:
            # At the ordinary interval, this many polls would outlast the wait.
            await until(lambda: len(looks) > 40 * len(node.sites.listed))

    asyncio.run(scenario())


@pytest.mark.system
def test_drive_recovery_that_fails_midway_is_retried(tmp_path, monkeypatch):
    """The control store may briefly be full or lack a majority."""

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            data_dir, refusals = (
                node.sites.listed[1],
                iter([StorageFull("no room"), StorageFull("no room")]),
            )
            adopt = node.control.adopt

            async def adopt_later(name, path, **options):
                if (refusal := next(refusals, None)) is not None:
                    raise refusal
                await adopt(name, path, **options)

            monkeypatch.setattr(node.control, "adopt", adopt_later)
            old, data_dir.is_suspect = data_dir.drive_id, True
            await until(lambda: data_dir.drive_id != old)
            await until(node.is_whole)
            assert next(refusals, None) is None
            assert node.sites.drives[data_dir.slot] is data_dir.drive

    asyncio.run(scenario())


@pytest.mark.system
def test_drive_suspected_of_losing_writes_is_not_reinitialized_while_a_quorum_needs_its_catalog(
    tmp_path,
):
    """Another drive may fail between the decision to reinitialize and the reinitialization."""

    async def scenario():
        # With three catalog replicas, two drives are a quorum.
        async with open_node(tmp_path, count=6, initial_drive_tolerance=1) as node:
            await node.open_bucket()
            data_dir, other = node.sites.listed[1:3]
            old, data_dir.is_suspect = data_dir.drive_id, True
            await until(lambda: data_dir.drive is None)
            other.directory.rename(tmp_path / "elsewhere")
            await until(lambda: other.drive is None)
            await until(lambda: data_dir.drive is not None)
            assert data_dir.drive_id == old
            await until(lambda: node.host.statistics().states["leader"] == PARTITIONS_COUNT)
            (tmp_path / "elsewhere").rename(other.directory)
            await until(lambda: data_dir.drive_id != old)
            await until(node.is_whole)

    asyncio.run(scenario())


def test_startup_rejected_for_a_newer_catalog_format_does_not_cause_the_drive_to_be_reinitialized(
    tmp_path,
):
    """After an older release was started by mistake, the right one must find everything."""

    def stamp(version):
        with closing(apsw.Connection(str(tmp_path / "d1" / CATALOG_FILE_NAME))) as connection:
            connection.execute(f"PRAGMA user_version={version}")

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            old = node.sites.listed[1].drive_id
        stamp(FORMAT_VERSION + 1)
        with pytest.raises(StartupError, match="newer version"):
            async with open_node(tmp_path):
                pass
        stamp(FORMAT_VERSION)
        async with open_node(tmp_path) as node:
            await until(node.is_whole)
            assert node.sites.listed[1].drive_id == old

    asyncio.run(scenario())


@pytest.mark.system
def test_directory_that_is_being_wiped_stays_offline_until_the_deletions_stop(
    tmp_path, monkeypatch, set_timeouts
):
    """New files would be deleted too, possibly only in part."""
    left, out_of_service = [], []
    last_change = monitor._last_change

    def look(directory):
        if left:  # delete one more directory before each poll
            left.pop().rmdir()
            out_of_service.append(data_dir.drive is None)
        return last_change(directory)

    monkeypatch.setattr(monitor, "_last_change", look)
    set_timeouts(drive_poll_s=0.05)

    async def scenario():
        nonlocal data_dir
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            data_dir = node.sites.listed[1]
            left.extend(sorted((data_dir.directory / "shards").iterdir())[:8])
            (data_dir.directory / CATALOG_FILE_NAME).unlink()
            await until(lambda: not left)
            await until(node.is_whole)

    data_dir = None
    asyncio.run(scenario())
    assert out_of_service == [False] + [True] * (len(out_of_service) - 1)
    assert len(out_of_service) == 8 > monitor.SETTLED_POLLS
