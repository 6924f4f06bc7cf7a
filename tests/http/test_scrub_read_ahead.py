"""Which catalog files the scrub reads, and how long it keeps what it has read ahead."""

from __future__ import annotations

import weakref
from collections import Counter
from contextlib import closing

import anyio
import pytest

from objstore.integrity.scrub import files, rows
from objstore.integrity.scrub.calls import RowSlice
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.model.drive_roles import is_catalog_drive
from tests.http.conftest import open_web
from tests.kit.clients.scrub import ScrubClient
from tests.kit.waiting import until


class Slices:
    """Records the requests for slices. A drive says that it still reads ahead as long as `defers` is true for it."""

    def __init__(self, monkeypatch):
        self.requests = []
        self.aheads = weakref.WeakSet()
        self.defers = lambda _drive: False
        read_slice = rows.read_slice

        def read(connection, *, request, ahead):
            self.requests.append(request)
            if self.defers(request.drive):
                self.aheads.add(ahead)
                return RowSlice(is_deferred=True)
            return read_slice(connection, request=request, ahead=ahead)

        monkeypatch.setattr(rows, "read_slice", read)


@pytest.fixture
def slices(monkeypatch):
    return Slices(monkeypatch)


@pytest.fixture
def disks(tmp_path):
    return [tmp_path / f"disk{number}" for number in range(3)]


async def fill(web, disks):
    scrub = ScrubClient(web)
    await web.ask("PUT", "/box")
    await scrub.put("key", b"content")
    await scrub.replicated(disks)
    return scrub


def applied_indexes(directory):
    with closing(open_catalog_reader(directory / CATALOG_FILE_NAME)) as connection:
        summaries = files.summarize(connection, b"")
    return Counter({partition: summary.applied for partition, summary in summaries.items()})


def test_rows_that_a_moved_replica_left_behind_are_not_read(tmp_path, disks, slices):
    ssds = tuple(tmp_path / f"ssd{number}" for number in range(3))

    def have_ssds_caught_up():
        return all(applied_indexes(ssd) >= applied_indexes(disk) for ssd in ssds for disk in disks)

    async def story():
        async with open_web(*disks) as web:
            await fill(web, disks)
        async with open_web(*disks, catalog_dirs=ssds) as web:
            await until(lambda: not web.node.replica_statistics().unaligned)
            await until(have_ssds_caught_up, every_s=0.05)
            last = await ScrubClient(web).run()
        assert (last["result"], last["objects"]) == ("complete", 1)

    anyio.run(story)
    drives = {request.drive for request in slices.requests}
    assert len(drives) == len(ssds)
    assert all(map(is_catalog_drive, drives))


def test_replicas_that_are_ready_get_requests_while_another_reads_ahead(disks, slices):
    """Otherwise what they have read ahead expires, and two slow replicas can take turns for every slice."""

    def is_slow(drive):
        count = sum(request.drive == drive for request in slices.requests)
        return drive == slices.requests[0].drive and count <= 5

    async def story():
        async with open_web(*disks) as web:
            scrub = await fill(web, disks)
            slices.defers = is_slow
            assert (await scrub.run())["result"] == "complete"

    anyio.run(story)
    counts = Counter(request.drive for request in slices.requests)
    assert len(counts) == len(disks)
    assert len(set(counts.values())) == 1


def test_a_new_pass_frees_what_a_cancelled_one_has_read_ahead(disks, slices):
    def count_started():
        return len({(request.scan_id, request.drive) for request in slices.requests})

    async def story():
        async with open_web(*disks) as web:
            scrub = await fill(web, disks)
            slices.defers = lambda _drive: True
            await scrub.command("start")
            await until(lambda: count_started() == len(disks))
            await scrub.command("cancel")
            await scrub.until(lambda status: status["current"] is None)
            await scrub.command("start")
            await until(lambda: count_started() == 2 * len(disks))
            await until(lambda: len(slices.aheads) == len(disks), timeout_s=60)

    anyio.run(story)
