"""Whether a directory lies on a filesystem that the kernel has read anew since."""

from __future__ import annotations

import pytest

from objstore.drives.mount_monitor import MountMonitor
from tests.kit.machines.loop_drives import LoopDrives
from tests.needs import require

pytestmark = pytest.mark.system


@pytest.fixture
def drive(tmp_path):
    """One filesystem of its own."""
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


def test_a_filesystem_that_was_mounted_again_is_another(tmp_path):
    """Its mount has the same number and the same options as before; taken for the old one, the drive never returns.

    One of them may be the old one: where a container begins in this moment, that has it still.
    """
    require("drives")
    with LoopDrives(tmp_path, count=4, size_mib=16) as drives:
        assert any(is_another_when_mounted_again(drives, number) for number in range(4))
        assert not MountMonitor(drives.directories[0]).was_unmounted(drives.directories[0])


def test_a_filesystem_that_somebody_holds_is_the_old_one(drive):
    """Unmounted lazily and mounted again it is what it was, errors and all, as long as a file is open."""
    directory = drive.directories[0]
    with (directory / "file").open("w"):
        watch = MountMonitor(directory)
        drive.unmount(0)
        drive.mount(0)
        assert not watch.was_unmounted(directory)
    assert not watch.was_unmounted(directory), "the second mount has it still"


def test_a_directory_that_answers_errors_is_another_once_it_answers(tmp_path):
    """XFS shuts itself down: not even its root can be looked at, so nothing of it can be remembered."""
    directory = tmp_path / "d"
    watch = MountMonitor(directory)
    assert not watch.was_unmounted(directory)
    directory.mkdir()
    assert watch.was_unmounted(directory)
