"""The moment at which a retired catalog drive counts as empty, in an assembled node."""

from __future__ import annotations

import anyio
import pytest

from objstore.cluster.drive_marks import RETIRED, write_mark
from objstore.drive_management.monitoring.mark_out import DriveMarkOutJob
from objstore.model.drive_roles import CATALOG_ROLE
from objstore.model.errors import Unavailable
from tests.http.conftest import open_web
from tests.kit.waiting import until


async def fail(_control):
    raise Unavailable("the control store does not respond")


def test_drive_is_not_empty_while_the_new_ring_is_only_stored(tmp_path, monkeypatch):
    """The server stores the ring without the drive, and fails before the catalog applies it."""

    async def catalog_drive(job):
        await job.inventory.work()
        return next(one for one in job.inventory.all() if one.role == CATALOG_ROLE)

    async def story():
        disks = [tmp_path / f"disk{number}" for number in range(3)]
        async with open_web(*disks, catalog_dirs=(tmp_path / "ssd",)) as web:
            job = next(one for one in web.node.jobs if isinstance(one, DriveMarkOutJob))
            await until(lambda: not web.node.replica_statistics().unaligned)
            drive_id = (await catalog_drive(job)).drive_id
            with monkeypatch.context() as patch:
                patch.setattr("objstore.drive_management.local_catalog.read_twins", fail)
                await write_mark(web.node.control, drive_id, RETIRED)
                for _ in range(2):
                    with pytest.raises(Unavailable):
                        await job.work()
                assert not (await catalog_drive(job)).is_empty
            await until(lambda: catalog_drive(job), accept=lambda drive: drive.is_empty)
            assert not web.node.replica_statistics().leads.get(drive_id)

    anyio.run(story)
