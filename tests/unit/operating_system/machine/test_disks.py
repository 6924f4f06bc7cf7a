"""The physical devices under a directory, from a constructed mount table and sysfs."""

from __future__ import annotations

from objstore.operating_system.machine.disks import disks_of
from tests.needs import require


def test_partitions_volumes_and_datasets_lead_to_their_disks(tmp_path):
    require("proc")
    tree, devices, table = tmp_path / "tree", tmp_path / "block", tmp_path / "mountinfo"
    devices.mkdir()
    for number, name in enumerate(["ssd/ssd1", "ssd/ssd2", "disk", "dm-0"]):
        (tree / name).mkdir(parents=True)
        (devices / f"8:{number}").symlink_to(tree / name)
        if "/" in name:
            (tree / name / "partition").touch()
    (tree / "dm-0" / "slaves").mkdir()
    for name in ("ssd/ssd2", "disk"):
        (tree / "dm-0" / "slaves" / (tree / name).name).symlink_to(tree / name)
    mounts = {
        "partition": ("8:0", "ext4 /dev/ssd1", {"ssd"}),
        "whole": ("8:2", "xfs /dev/disk", {"disk"}),
        "volume": ("8:3", "ext4 /dev/mapper/volume", {"ssd", "disk"}),
        "dataset": ("0:50", "zfs fast/catalog", {"zfs fast"}),
        "memory": ("0:51", "tmpfs none", {"0:51"}),
    }
    table.write_text(
        "".join(
            f"1 1 {device} / {tmp_path / name} rw - {source} rw\n"
            for name, (device, source, _) in mounts.items()
        )
    )
    for name, (*_, disks) in mounts.items():
        assert disks_of(tmp_path / name / "store", table=table, devices=devices) == disks
