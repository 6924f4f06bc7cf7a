"""Directory discovery: the read-only probes of data directories and their surroundings."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from objstore.drive_management.startup import discovery
from objstore.drive_management.startup.discovery import discover_directories, missing_mount
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.operating_system.machine import user_name
from objstore.storage.drive import DriveIdentity
from objstore.storage.layout import format_drive
from objstore.storage.store_mark import StoreMark, write_mark


@pytest.fixture
def mounts(monkeypatch):
    """The set of paths that count as mount points."""
    points = {Path("/")}
    monkeypatch.setattr("os.path.ismount", lambda path: Path(path) in points)
    return points


def test_unmounted_fstab_entry_is_reported_as_missing_mount(tmp_path, mounts):
    """The data would otherwise go to the system disk."""
    table = tmp_path / "fstab"
    point = tmp_path / "a disk"
    table.write_text(
        f"# comment\n/dev/sda1 / ext4\nUUID=1 {str(point).replace(' ', chr(92) + '040')} ext4\nswap\n"
    )
    for directory in (point, point / "data"):
        assert "lists it" in missing_mount(directory, [directory], wanted=table)
    assert missing_mount(tmp_path / "other", [], wanted=table) == ""
    mounts.add(point)
    assert missing_mount(point, [point], wanted=table) == ""


def test_empty_directory_beside_mounted_drives_is_reported_as_missing_mount(tmp_path, mounts):
    """For example, /mnt/a and /mnt/b are mounted, and /mnt/c is empty."""
    a, c, table = tmp_path / "a", tmp_path / "c", tmp_path / "none"
    a.mkdir()
    c.mkdir()
    assert missing_mount(c, [a, c], wanted=table) == ""
    mounts.add(a)
    for directory in (c, c / "data"):
        assert "nothing is mounted" in missing_mount(directory, [a / "data", c], wanted=table)
    # A nonexistent directory, or a new subdirectory of the empty one, is taken as intended.
    assert missing_mount(tmp_path / "d", [a], wanted=table) == ""
    (c / "data").mkdir()
    assert missing_mount(c / "data", [a], wanted=table) == ""


def test_empty_directory_may_be_formatted_if_it_is_a_filesystem_root_but_not_a_bind_mounted_subdirectory(
    tmp_path, monkeypatch
):
    """This is how a dead drive is replaced at its mount point."""
    table = tmp_path / "mountinfo"
    new, part = tmp_path / "new", tmp_path / "part"
    for directory in (new, part):
        directory.mkdir()
    table.write_text(f"1 0 8:1 / {new} rw - ext4 x rw\n2 0 8:1 /dir {part} rw - ext4 x rw\n")
    monkeypatch.setattr(discovery, "_MOUNTS", table)
    seen, known = discover_directories([new, part])
    assert known is None
    assert [s.is_prepared for s in seen] == [True, False]


def test_unwritable_directory_error_names_the_owner_or_mode(tmp_path, monkeypatch):
    """After a first start with sudo, "cannot be written" alone would not tell the operator what to do."""
    identity = DriveIdentity("store", DriveId("drive"), Instant(0))
    monkeypatch.setattr(discovery, "read_identity", lambda _directory: identity)
    monkeypatch.setattr(os, "access", lambda *_arguments: False)
    tmp_path.chmod(0o500)
    owner = user_name(os.geteuid())
    for user, cause in {
        os.geteuid(): "its mode 0500 does not allow its owner to write",
        4_123_456_789: f"it belongs to user {owner}, and user 4123456789 cannot write it",
    }.items():
        monkeypatch.setattr(os, "geteuid", lambda user=user: user)
        (seen,), _known = discover_directories([tmp_path])
        assert seen.cause == cause


def test_empty_directory_is_reported_as_a_missing_mount_if_a_neighboring_drive_records_it_as_part_of_its_store(
    tmp_path, monkeypatch
):
    """Started alone, it would otherwise become a new, empty store."""
    old, wiped = tmp_path / "old", tmp_path / "wiped"
    wiped.mkdir()
    drive = DriveId("d0")
    format_drive(old, DriveIdentity("store", drive, Instant(1)))
    directories = (str(old), str(wiped))
    write_mark(old, StoreMark(drive, run=1, is_closed=True, directories=directories))
    monkeypatch.setattr(discovery, "is_filesystem", lambda _path: True)
    [seen], _ = discover_directories([wiped])
    assert seen.is_prepared
    assert f"{old} belongs to a store" in seen.missing_mount_hint
