"""The store mark, which records a drive's last run."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from objstore.drive_management.startup.newer_files import newer_file
from objstore.model.drive_roles import role_of
from objstore.storage.layout import IDENTITY_NAME, MARK_NAME, format_drive, read_identity
from objstore.storage.store_mark import StoreMark, read_mark, write_mark

SAMPLES = Path(__file__).parents[2] / "samples"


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


def test_stored_samples_of_a_catalog_drive_are_read_and_written_alike(tmp_path):
    """The marks differ from the sample in their inode, and so in their checksum."""
    sample = json.loads((SAMPLES / "catalog-drive-v2.json").read_text(encoding="utf-8"))
    stored, written = tmp_path / "stored", tmp_path / "written"
    stored.mkdir()
    for name, record in sample.items():
        (stored / name).write_text(json.dumps(record))
    identity = read_identity(stored)
    mark, _ = read_mark(stored, identity.drive_id)
    assert role_of(identity.drive_id) == "catalog"
    assert mark.paths == ("/mnt/a", "/mnt/b", "/mnt/ssd")
    assert not newer_file(stored)

    format_drive(written, identity)
    write_mark(written, mark)
    assert json.loads((written / IDENTITY_NAME).read_bytes()) == sample[IDENTITY_NAME]
    varying = {"inode": 0, "checksum": ""}
    assert json.loads((written / MARK_NAME).read_bytes()) | varying == sample[MARK_NAME] | varying


def test_a_mark_without_catalog_directories_keeps_version_1(tmp_path, identity):
    format_drive(tmp_path, identity)
    write_mark(tmp_path, StoreMark(identity.drive_id, 7, is_closed=True, directories=("/mnt/a",)))
    record = json.loads((tmp_path / MARK_NAME).read_bytes())
    assert record["format_version"] == 1
    assert [*record["mark"]] == ["drive_id", "run", "is_closed", "directories"]
