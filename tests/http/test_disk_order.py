"""The jobs that read in the order of the disk, in an assembled node."""

from __future__ import annotations

import asyncio
from contextlib import closing

import anyio
import apsw
import pytest

from objstore.drive_management.monitoring.space_meter import SpaceMeter
from objstore.integrity.store_check import check_store
from objstore.jobs.cleanup.sweep import Sweeper
from objstore.metadata.sqlite.reference_scan_by_page import ReferencePages
from objstore.model.names import origin_of
from objstore.operating_system import machine
from objstore.storage.shard_directory import ShardDirectory
from tests.http.conftest import open_web
from tests.kit.catalogues.hashed_keys import hashed
from tests.kit.clients.scrub import ScrubClient
from tests.needs import require

COUNT = 60
BODY = bytes(200_000)


async def fill(web):
    keys = (hashed(number).decode() for number in range(COUNT))
    await asyncio.gather(*(web.ask("PUT", f"/box/{key}", body=BODY) for key in keys))


@pytest.mark.parametrize("count", [1, 3])
def test_a_sweep_that_reads_pages_removes_only_orphans(tmp_path, monkeypatch, count):
    require("descriptors")
    monkeypatch.setattr("objstore.jobs.cleanup.sweep._DUTY_PERCENT", 100)
    monkeypatch.setattr("objstore.metadata.sqlite.reference_scan_by_page.ROWS_MIN", 1)
    directories, found, step = [tmp_path / str(n) for n in range(count)], [], ReferencePages.step

    def counted(pages):
        result = step(pages)
        found.extend(result.references)
        return result

    async def story():
        async with open_web(*directories) as web:
            await web.ask("PUT", "/box")
            await fill(web)
            await ScrubClient(web).replicated(directories)
        for path in tmp_path.glob("*/catalog.sqlite"):
            with closing(apsw.Connection(str(path))) as connection:
                connection.execute("DELETE FROM objects WHERE key=?", (hashed(7),))
        clock = web.clock
        clock.at += 1_000
        async with open_web(*directories, clock=clock) as web:
            report = await next(job for job in web.node.jobs if isinstance(job, Sweeper)).sweep()
        assert report.trashed_shards * COUNT == report.scanned > 0
        assert found

    monkeypatch.setattr(ReferencePages, "step", counted)
    anyio.run(story)


def test_the_space_meter_reads_the_inodes_of_a_folder_in_order(tmp_path, monkeypatch):
    require("descriptors")
    inodes, entry_status = [], machine.entry_status
    folder = tmp_path / "shards/00"

    def noted(entry):
        if entry.name.startswith("file"):
            inodes.append(entry.inode())
        return entry_status(entry)

    async def story():
        async with open_web(tmp_path) as web:
            for number in range(300):
                (folder / f"file{number}").touch()
            monkeypatch.setattr(machine, "entry_status", noted)
            meter = next(job for job in web.node.jobs if isinstance(job, SpaceMeter))
            while len(inodes) < 300:
                await meter.local()

    monkeypatch.setattr(SpaceMeter, "first_delay_s", 1e9)
    anyio.run(story)
    assert inodes[:300] == sorted(set(inodes))


def test_check_verifies_shards_in_the_order_of_their_creation(tmp_path, monkeypatch):
    verified, verify = [], ShardDirectory.verify

    def noted(directory, shard):
        verified.append(origin_of(shard.data_id, shard.part))
        return verify(directory, shard)

    async def story():
        async with open_web(tmp_path) as web:
            await web.ask("PUT", "/box")
            await fill(web)

    anyio.run(story)
    monkeypatch.setattr(ShardDirectory, "verify", noted)
    assert check_store([tmp_path]).is_whole
    assert len(verified) == COUNT
    assert verified == sorted(verified)
