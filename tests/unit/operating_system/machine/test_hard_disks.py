"""Recognition of hard disks, in an imitation of the kernel's tables."""

from __future__ import annotations

import pytest

from objstore.operating_system.machine.disks import is_on_hard_disks
from tests.needs import require

HARD_DISK, SSD = ("sda", "1", "WDC WD40EFRX"), ("sdb", "0", "Samsung SSD 870")


@pytest.mark.parametrize(
    ("disks", "expected"),
    [
        ([HARD_DISK], True),
        ([SSD], False),
        ([HARD_DISK, SSD], False),
        ([("vda", "1", "")], False),
        ([("sda", "1", "QEMU HARDDISK")], False),
    ],
    ids=["hard disk", "SSD", "cached volume", "virtio", "virtual SCSI"],
)
def test_volume_is_on_hard_disks_if_each_disk_rotates_and_is_physical(tmp_path, disks, expected):
    require("proc")
    volume, table = tmp_path / "devices" / "253:0", tmp_path / "mountinfo"
    for name, rotates, model in disks:
        for file, text in (("queue/rotational", rotates), ("device/model", model)):
            path = volume / "slaves" / name / file
            path.parent.mkdir(parents=True)
            path.write_text(f"{text}\n")
    table.write_text("1 0 253:0 / / rw - ext4 /dev/mapper/data rw\n")
    assert is_on_hard_disks(tmp_path, table=table, devices=volume.parent) is expected
    assert not is_on_hard_disks(tmp_path, table=table, devices=tmp_path / "missing")
