"""What is remembered of drives: also what earlier versions wrote."""

from __future__ import annotations

import msgspec

from objstore.cluster.drive_records import DriveRecord, same_directory, slot_of


def test_a_record_of_before_has_the_name_of_its_drive_for_a_slot():
    """Stores with one and two directories had no more than a drive and its path."""
    record = msgspec.json.decode(b'{"drive_id":"d","path":"/mnt/a"}', type=DriveRecord)
    assert slot_of(record) == "d"
    assert not record.is_doubted


def test_a_directory_is_the_same_only_as_long_as_it_is_that_one(tmp_path):
    """Another one in its place is a missing mount; nothing that was never opened is the same."""
    status = tmp_path.stat()
    assert same_directory(tmp_path, status.st_dev, status.st_ino)
    assert not same_directory(tmp_path, status.st_dev, status.st_ino + 1)
    assert not same_directory(tmp_path / "gone", status.st_dev, status.st_ino)
    assert not same_directory(tmp_path, 0, 0)
