"""The reference scan returns what the walk by key returns, with few seeks, whatever happens to the file meanwhile."""

from __future__ import annotations

import asyncio
import random
import shutil
from contextlib import closing

import apsw
import pytest

from objstore.metadata import reference_scan
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.reference_scan import ReferenceScan, ScanProgress
from objstore.metadata.sqlite import reference_scan_by_page as reference_pages
from objstore.metadata.state_machine.commands import OpenShard, PutVersion, SetVersioning
from objstore.model.errors import CorruptRecord
from objstore.model.objects import ExtentBody, Versioning
from objstore.sqlite import page_watch
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.hashed_keys import (
    BUCKET,
    PARTITION,
    checkpoint,
    fill,
    hashed,
    opened,
    puts,
    submit,
)
from tests.kit.fakes.catalog_disk import catalog_disk
from tests.needs import require

COUNT = 6_000


@pytest.fixture(scope="module")
def filled(tmp_path_factory):
    path = tmp_path_factory.mktemp("filled") / "catalog.sqlite"
    asyncio.run(fill(path, COUNT))
    return path


@pytest.fixture
def path(filled, tmp_path):
    require("descriptors")
    return shutil.copy(filled, tmp_path / "catalog.sqlite")


@pytest.fixture
def kit():
    return CommandKit(BUCKET.bucket_id, at=2_000_000)


async def walked(catalog, partitions=(PARTITION,)):
    found = set()
    for partition in partitions:
        references, after = await catalog.readable(partition, None, limit=250)
        found |= {(partition, one) for one in references}
        while after is not None:
            references, after = await catalog.readable(partition, after, limit=250)
            found |= {(partition, one) for one in references}
    return found


async def drained(scan):
    found = []
    while scan.has_work:
        found += await scan.read()
    return found


def test_a_scan_takes_a_fraction_of_the_disk_time_of_a_walk(path):
    async def story(disk):
        async with opened(path) as catalog:
            disk.reset()
            expected, walk_ms = await walked(catalog), disk.busy_ms
            disk.reset()
            found = await drained(ReferenceScan(catalog, ScanProgress.start()))
        assert sorted(found, key=repr) == sorted(expected, key=repr)
        assert len(found) == COUNT // 4
        assert walk_ms / COUNT > 0.5
        assert disk.busy_ms / COUNT < 0.1

    with catalog_disk(path, cache_bytes=256 * 1024) as disk:
        asyncio.run(story(disk))


@pytest.mark.parametrize("seed", range(4))
def test_no_reference_is_missed_while_writes_move_rows(path, kit, monkeypatch, seed):
    """Inserts and deletes move rows between pages, and a new version moves the old one to another table."""
    monkeypatch.setattr(reference_pages, "STEP_PAGES_MAX", 20)
    monkeypatch.setattr(reference_pages, "_SUBTREES", 8 << seed)
    monkeypatch.setattr(reference_pages, "PASS_ROWS_MAX", COUNT // (seed + 1))
    numbers = random.Random(seed)

    async def story():
        async with opened(path) as catalog:
            if seed % 2:
                await submit(catalog, [kit.make(SetVersioning, versioning=Versioning.ENABLED)])
            expected = {reference.extent for _, reference in await walked(catalog)}
            progress, found = ScanProgress.start([PARTITION]), set()
            scan = ReferenceScan(catalog, progress, all_extents=catalog.references)
            for step in range(10_000):
                found |= {reference.extent for _, reference in await scan.read()}
                if not scan.has_work:
                    break
                if step < 40:
                    old = numbers.sample(range(COUNT), 10)
                    await submit(catalog, puts(kit, [*old[:5], *numbers.sample(range(10**6), 25)]))
                    await submit(catalog, [kit.delete(hashed(number)) for number in old[5:]])
                    checkpoint(path)
        assert progress.is_at_end
        assert expected <= found

    asyncio.run(story())


@pytest.mark.parametrize("steps", range(0, 40, 4))
def test_a_version_that_becomes_current_is_not_missed(path, kit, monkeypatch, steps):
    monkeypatch.setattr(reference_pages, "STEP_PAGES_MAX", 3)
    markers = [kit.delete(hashed(number)) for number in range(0, 600, 4)]

    async def story():
        async with opened(path) as catalog:
            expected = await walked(catalog)
            await submit(
                catalog, [kit.make(SetVersioning, versioning=Versioning.ENABLED), *markers]
            )
            checkpoint(path)
            scan = ReferenceScan(catalog, ScanProgress.start([PARTITION]))
            found = [one for _ in range(steps) for one in await scan.read()]
            await submit(
                catalog, [kit.delete_version(m.key, m.marker.version_id) for m in markers[::2]]
            )
            checkpoint(path)
            monkeypatch.undo()
            assert expected == {*found, *await drained(scan)}

    asyncio.run(story())


def test_commits_that_are_only_in_the_wal_are_seen(path, kit):
    async def story():
        async with opened(path) as catalog:
            await submit(catalog, puts(kit, range(COUNT, COUNT + 40)))
            await submit(catalog, [kit.delete(hashed(number)) for number in range(0, 40, 4)])
            found = await drained(ReferenceScan(catalog, ScanProgress.start()))
            assert set(found) == await walked(catalog)

    asyncio.run(story())


def test_a_wal_that_cannot_be_read_leaves_the_rest_to_the_walk(path, kit, monkeypatch):
    def fail(_path):
        raise OSError

    async def story():
        async with opened(path) as catalog:
            expected, scan = (
                await walked(catalog),
                ReferenceScan(catalog, ScanProgress.start([PARTITION])),
            )
            found = await scan.read()
            with monkeypatch.context() as patch:
                patch.setattr(page_watch, "_open_wal", fail)
                await submit(catalog, puts(kit, range(COUNT, COUNT + 2_000)))
            checkpoint(path)
            assert expected <= {*found, *await drained(scan)}

    asyncio.run(story())


def test_long_rows_parts_and_other_partitions(path, kit):
    other = CommandKit(b"another bucket..")
    (partition,) = partitions_of(other.bucket_id, 1)

    def long_put(number):
        key = hashed(number) * (1 + number % 16)
        body, metadata = ExtentBody(other.extent(9)), (("a", "b" * (number % 1900)),)
        return other.make(PutVersion, version=other.version(key, size=9, body=body, user=metadata))

    async def story():
        async with opened(path) as catalog:
            await submit(catalog, [other.make(OpenShard)], partition)
            await submit(catalog, map(long_put, range(0, 3000, 7)), partition)
            upload = kit.create_upload(b"upload")
            await submit(catalog, [upload, kit.put_part(upload.upload, 1, 9)])
            checkpoint(path)
            expected = await walked(catalog, (PARTITION, partition))
            reads, readable = [], catalog.readable
            catalog.readable = lambda *terms, limit: (
                reads.append(terms) or readable(*terms, limit=limit)
            )
            scan = ReferenceScan(catalog, ScanProgress.start([PARTITION, partition]))
            assert set(await drained(scan)) == expected
            assert len(reads) == 2, "only the parts are read by key"

    asyncio.run(story())


@pytest.mark.parametrize("damage", ["page", "record", "key"])
def test_damage_is_an_error_and_not_the_absence_of_a_reference(path, damage):
    with closing(apsw.Connection(str(path))) as connection:
        query = (
            "SELECT pgoffset FROM dbstat WHERE name='objects' AND pagetype='leaf' LIMIT 1 OFFSET 99"
        )
        offset = connection.execute(query).get
        if damage == "record":
            connection.execute("UPDATE objects SET record=x'0100' WHERE key=?", (hashed(4),))
    if damage == "page":
        with path.open("r+b") as file:
            file.seek(offset)
            file.write(bytes(4096))
    if damage == "key":  # The row is now out of order, and its record is unreadable.
        path.write_bytes(path.read_bytes().replace(hashed(4), b"g" + hashed(4)[1:]))

    async def story():
        async with opened(path) as catalog:
            progress = ScanProgress.start()
            scan = ReferenceScan(catalog, progress, all_extents=catalog.references)
            with pytest.raises((CorruptRecord, apsw.CorruptError)):
                await drained(scan)
            assert PARTITION in progress.pending

    asyncio.run(story())


def test_a_scan_that_is_always_interrupted_still_ends(path, monkeypatch):
    monkeypatch.setattr(reference_pages, "STEP_PAGES_MAX", 20)

    async def story():
        progress, found = ScanProgress.start([PARTITION]), set()
        async with opened(path) as catalog:
            for _ in range(reference_scan.ATTEMPTS_MAX + 10):
                scan = ReferenceScan(catalog, progress)
                for _ in range(4):
                    found.update(await scan.read() if scan.has_work else ())
            assert progress.is_at_end
            assert found == await walked(catalog)

    asyncio.run(story())
