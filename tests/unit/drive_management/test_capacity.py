"""Capacity measurement: shared filesystems, and offline, resized and replaced drives."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_capacities import read_capacities
from objstore.drive_management import capacity
from objstore.drive_management.directories import DataDirectory
from objstore.operating_system.machine.mounts import read_mounts
from objstore.storage.drive import DriveUsage

MOUNT_TABLE = """\
20 1 8:1 / / rw - ext4 /dev/sda1 rw
21 20 0:40 /one /pool/a rw - btrfs /dev/sdb rw
22 20 0:40 /two /pool/b rw - btrfs /dev/sdb rw
23 20 8:33 / /pool/c rw - xfs /dev/sdc1 rw
"""


def drive(total_bytes):
    async def usage():
        return DriveUsage(total_bytes, 0, 0, 0, 0, 0)

    return SimpleNamespace(usage=usage)


def test_recorded_capacity_is_split_on_a_shared_filesystem_and_updated_after_a_resize_or_replacement(
    tmp_path, monkeypatch
):
    (tmp_path / "mountinfo").write_text(MOUNT_TABLE)
    monkeypatch.setattr(capacity, "read_mounts", lambda: read_mounts(tmp_path / "mountinfo"))
    a, b, c = (DataDirectory(Path("/pool", name), name, name, drive(1000)) for name in "abc")

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            job = capacity.CapacityJob(control, SimpleNamespace(listed=[a, b, c], unlisted={}))

            async def measured():
                await job.work()
                return await read_capacities(control)

            assert await measured() == {"a": 500, "b": 500, "c": 1000}
            revision = await control.revision()
            b.drive, c.drive = None, drive(800)
            assert await measured() == {"a": 500, "b": 500, "c": 1000}
            assert await control.revision() == revision
            c.drive_id = "a replacement"
            assert (await measured())["c"] == 800
            a.drive = b.drive = drive(3000)
            c.drive = drive(400)
            assert await measured() == {"a": 1500, "b": 1500, "c": 400}

    asyncio.run(story())
