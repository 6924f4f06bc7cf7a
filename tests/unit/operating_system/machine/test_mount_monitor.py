"""Detection of a remount of the filesystem that holds a directory."""

from __future__ import annotations

import pytest

from objstore.operating_system.machine import MountMonitor
from tests.kit.machines.loop_drives import LoopDrives
from tests.needs import require

pytestmark = pytest.mark.system


@pytest.fixture
def drive(tmp_path):
    """A loop device with its own filesystem."""
    require("drives")
    with LoopDrives(tmp_path, count=1, size_mib=16) as drives:
        yield drives


def is_another_when_mounted_again(drives, number):
    directory = drives.directories[number]
    watch = MountMonitor(directory)
    assert not watch.was_unmounted(directory)
    drives.unmount(number)
    drives.mount(number)
    return watch.was_unmounted(directory) and watch.was_unmounted(directory)


def test_remount_is_detected(tmp_path):
    """The new mount has the same ID and options. One success is enough: a starting container can keep an old mount alive."""
    require("drives")
    with LoopDrives(tmp_path, count=4, size_mib=16) as drives:
        assert any(is_another_when_mounted_again(drives, number) for number in range(4))
        assert not MountMonitor(drives.directories[0]).was_unmounted(drives.directories[0])


def test_remount_is_not_reported_while_an_open_file_keeps_the_old_filesystem_alive(drive):
    """The kernel reuses the old filesystem instance, including its errors."""
    directory = drive.directories[0]
    with (directory / "file").open("w"):
        watch = MountMonitor(directory)
        drive.unmount(0)
        drive.mount(0)
        assert not watch.was_unmounted(directory)
    assert not watch.was_unmounted(directory), "the second mount has it still"


def test_directory_counts_as_remounted_when_stat_succeeds_after_having_failed(tmp_path):
    """After XFS shuts down, even `stat` of its root fails."""
    directory = tmp_path / "d"
    watch = MountMonitor(directory)
    assert not watch.was_unmounted(directory)
    directory.mkdir()
    assert watch.was_unmounted(directory)
