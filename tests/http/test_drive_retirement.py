"""The moment at which a retired catalog drive counts as empty, and the next step for a failed drive, in an assembled node."""

from __future__ import annotations

import anyio
import pytest

from objstore.cluster.absences import ABSENT_DRIVES, read_absences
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


@pytest.mark.parametrize(
    ("count", "words"), [(4, "too few for the scheme 2+2"), (7, "starts within")]
)
def test_a_rebuild_is_announced_only_if_enough_drives_remain(tmp_path, monkeypatch, count, words):
    async def story():
        async with open_web(*(tmp_path / f"disk{number}" for number in range(count))) as web:
            job = next(one for one in web.node.jobs if isinstance(one, DriveMarkOutJob))
            await job.inventory.work()
            first, *others = job.inventory.all()
            failed = first._replace(cause="its filesystem is failing")
            monkeypatch.setattr(job.inventory, "all", lambda: [failed, *others])
            await job.work()
            failed = failed._replace(
                absence=(await read_absences(web.node.control, ABSENT_DRIVES))[failed.drive_id]
            )
            assert words in job.inventory.next_step(failed)
            assert job.inventory.is_healing(failed)  # Its catalog replicas still move.

    anyio.run(story)
