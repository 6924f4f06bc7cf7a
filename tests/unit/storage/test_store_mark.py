"""The store mark, which records a drive's last run."""

from __future__ import annotations

import shutil

from objstore.storage.layout import MARK_NAME, format_drive
from objstore.storage.store_mark import StoreMark, read_mark, write_mark


def test_record_of_the_last_server_start_round_trips_and_detects_a_copied_data_directory(
    tmp_path, identity
):
    """The copy's files have other inodes."""
    drive, copy = tmp_path / "drive", tmp_path / "copy"
    format_drive(drive, identity)
    mark = StoreMark(identity.drive_id, 7, is_closed=True, directories=("/mnt/a", "/mnt/b"))
    write_mark(drive, mark)
    assert read_mark(drive, identity.drive_id) == (mark, False)
    shutil.copytree(drive, copy)
    assert read_mark(copy, identity.drive_id) == (mark, True)


def test_missing_foreign_or_corrupt_last_run_record_is_ignored(tmp_path, identity):
    """Stores of earlier releases have none."""
    format_drive(tmp_path, identity)
    assert read_mark(tmp_path, identity.drive_id) is None
    write_mark(tmp_path, StoreMark(identity.drive_id, 7, is_closed=True, directories=()))
    assert read_mark(tmp_path, "another") is None
    path = tmp_path / MARK_NAME
    whole = path.read_bytes()
    for damaged in (whole.replace(b'"run": 7', b'"run": 8'), whole[:40], b"[]"):
        path.write_bytes(damaged)
        assert read_mark(tmp_path, identity.drive_id) is None
