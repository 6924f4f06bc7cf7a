"""Drive records, including those that earlier releases wrote."""

from __future__ import annotations

import msgspec

from objstore.cluster.drive_records import DriveRecord, same_directory, slot_of


def test_drive_record_without_a_ring_slot_uses_its_drive_id_as_the_slot():
    record = msgspec.json.decode(b'{"drive_id":"d","path":"/mnt/a"}', type=DriveRecord)
    assert slot_of(record) == "d"
    assert not record.is_doubted


def test_directory_identity_check_fails_for_a_replaced_or_missing_directory(tmp_path):
    """Another directory at the same path indicates a missing mount."""
    status = tmp_path.stat()
    assert same_directory(tmp_path, status.st_dev, status.st_ino)
    assert not same_directory(tmp_path, status.st_dev, status.st_ino + 1)
    assert not same_directory(tmp_path / "gone", status.st_dev, status.st_ino)
    assert not same_directory(tmp_path, 0, 0)
