"""Detection of files in a newer format."""

from __future__ import annotations

import msgspec
import pytest

from objstore.cluster.control.writer import open_control_writer
from objstore.drive_management.startup.newer_files import newer_file
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.storage.drive import DriveIdentity
from objstore.storage.layout import format_drive
from objstore.storage.store_mark import StoreMark, write_mark


@pytest.fixture
def drive(tmp_path):
    """A data directory with one file of each kind."""
    format_drive(tmp_path, DriveIdentity("store", DriveId("d"), Instant(0)))
    write_mark(tmp_path, StoreMark(DriveId("d"), 1, True, (str(tmp_path),)))
    open_control_writer(tmp_path / "control.sqlite").close()
    open_catalog_writer(tmp_path / "catalog.sqlite").close()
    return tmp_path


def test_current_and_unreadable_files_are_not_reported_as_having_a_newer_format(drive):
    """Other checks report unreadable files."""
    assert newer_file(drive) == ""
    (drive / "objstore-drive.json").write_bytes(b"\x00")
    (drive / "catalog.sqlite").write_bytes(b"no database")
    assert newer_file(drive) == ""
    assert newer_file(drive / "none") == ""


@pytest.mark.parametrize("name", ["objstore-drive.json", "objstore-store.json"])
def test_json_file_in_newer_format_is_reported(drive, name):
    (drive / name).write_bytes(msgspec.json.encode({"format_version": 3, "news": []}))
    assert newer_file(drive) == name


@pytest.mark.parametrize("name", ["control.sqlite", "catalog.sqlite"])
def test_database_in_newer_format_is_reported(drive, name):
    """Also if the version number is still in the WAL of a killed server."""
    writer = open_control_writer if name == "control.sqlite" else open_catalog_writer
    connection = writer(drive / name)
    connection.execute("PRAGMA user_version=99")
    assert newer_file(drive) == name
    connection.close()
    assert newer_file(drive) == name
