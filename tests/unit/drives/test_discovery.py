"""What can be seen of directories, and around them, before a start touches anything."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from objstore.drives import discovery as directory_look
from objstore.drives.discovery import discover_directories, missing_mount
from objstore.drives.file_owners import user_name
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.storage.drive import DriveIdentity
from objstore.storage.layout import format_drive
from objstore.storage.store_mark import StoreMark, write_mark


@pytest.fixture
def mounts(monkeypatch):
    """Places that count as mount points."""
    points = {Path("/")}
    monkeypatch.setattr(Path, "is_mount", lambda path: path in points)
    return points


def test_a_mount_that_the_machine_names_is_missed(tmp_path, mounts):
    """What is beneath it is the system's disk: nobody wants the data there."""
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


def test_an_empty_directory_beside_mounted_drives_is_a_missing_one(tmp_path, mounts):
    """/mnt/a and /mnt/b are mounted, /mnt/c is empty: its drive is not there."""
    a, c, table = tmp_path / "a", tmp_path / "c", tmp_path / "none"
    a.mkdir()
    c.mkdir()
    assert missing_mount(c, [a, c], wanted=table) == ""
    mounts.add(a)
    for directory in (c, c / "data"):
        assert "nothing is mounted" in missing_mount(directory, [a / "data", c], wanted=table)
    # A directory that is not there, or one that was made in the empty place, is meant.
    assert missing_mount(tmp_path / "d", [a], wanted=table) == ""
    (c / "data").mkdir()
    assert missing_mount(c / "data", [a], wanted=table) == ""


def test_a_filesystem_made_for_a_place_is_a_new_drive(tmp_path, monkeypatch):
    """A whole filesystem at the mount point, and nothing in it: that is how a dead drive is replaced."""
    table = tmp_path / "mountinfo"
    new, part = tmp_path / "new", tmp_path / "part"
    for directory in (new, part):
        directory.mkdir()
    table.write_text(f"1 0 8:1 / {new} rw - ext4 x rw\n2 0 8:1 /dir {part} rw - ext4 x rw\n")
    monkeypatch.setattr(directory_look, "_MOUNTS", table)
    seen, known = discover_directories([new, part])
    assert known is None
    assert [s.is_prepared for s in seen] == [True, False]


def test_a_directory_of_another_user_is_told_so(tmp_path, monkeypatch):
    """After a first start with sudo, one without is refused: "cannot be written" does not say what to do."""
    identity = DriveIdentity("store", DriveId("drive"), Instant(0))
    monkeypatch.setattr(directory_look, "read_identity", lambda _directory: identity)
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


def test_neighbours_know_what_a_new_filesystem_was_part_of(tmp_path, monkeypatch):
    """Started alone after its drive was wiped, it would begin a new store, and everything would seem to be gone."""
    old, wiped = tmp_path / "old", tmp_path / "wiped"
    wiped.mkdir()
    drive = DriveId("d0")
    format_drive(old, DriveIdentity("store", drive, Instant(1)))
    directories = (str(old), str(wiped))
    write_mark(old, StoreMark(drive, run=1, is_closed=True, directories=directories))
    monkeypatch.setattr(directory_look, "_is_filesystem", lambda _path: True)
    [seen], _ = discover_directories([wiped])
    assert seen.is_prepared
    assert f"{old} belongs to a store" in seen.missing_mount_hint
