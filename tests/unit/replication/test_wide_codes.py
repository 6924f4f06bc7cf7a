"""The work of reads and rebuilds with several shards on a node: 8+4 on four nodes, of which the first is local."""

from __future__ import annotations

from random import Random

import anyio
import pytest

from objstore.model.errors import DriveUnavailable, UnreadableData
from objstore.model.limits import KIB, MIB
from objstore.model.objects import Scheme
from objstore.replication.erasure_coding import block_size_for
from objstore.replication.upload import CopySource
from tests.kit.fakes.memory_drive import MemoryDrive

WIDE = Scheme(8, 4)
LOCAL, OTHER = ["d0", "d4", "d8"], ["d1", "d5", "d9"]
BLOCK_BYTES = 512 * KIB
DATA = Random(3).randbytes(6 * BLOCK_BYTES - 3)


class CountingDrive(MemoryDrive):
    """Has no page cache, and notes each read with the number of reads that were in flight."""

    def read_cached(self, _shard_id, *, start, length):
        return None

    async def read(self, shard_id, *, start, length):
        self.running.append(shard_id)
        self.log.append((self.drive_id, len(self.running)))
        try:
            await anyio.lowlevel.checkpoint()
            return await super().read(shard_id, start=start, length=length)
        finally:
            self.running.remove(shard_id)


@pytest.fixture
def cluster(world):
    made = world(WIDE, 13)
    made.ring.publish(list(made.drives)[:12])
    made.distance = lambda drive: int(drive not in LOCAL)
    made.reads, running = [], []
    for drive in made.drives.values():
        drive.__class__, drive.log, drive.running = CountingDrive, made.reads, running
    return made


@pytest.mark.parametrize(
    ("scheme", "setting", "size", "expected"),
    [
        (Scheme(1, 0), 4 * MIB, 5 * MIB, 4 * MIB),
        (Scheme(1, 2), 4 * MIB, 5 * MIB, 12 * MIB),
        (Scheme(4, 2), 4 * MIB, 12 * MIB, 12 * MIB),
        (Scheme(4, 2), 4 * MIB, 12 * MIB + 1, 4 * MIB),
        (Scheme(1, 2), 4 * MIB, None, 4 * MIB),
        (Scheme(1, 2), MIB, 5 * MIB, MIB),
        (Scheme(1, 2), 64 * MIB, None, 16 * MIB),
        (Scheme(5, 4), 4 * MIB, None, 5 * MIB),
        (WIDE, 16 * MIB, 17 * MIB, 16 * MIB),
        (WIDE, 4 * MIB, 8 * MIB, 8 * MIB),
        (WIDE, 4 * MIB, 8 * MIB + 2048, 8 * MIB + 32 * KIB),
        (WIDE, 4 * MIB, 12 * MIB, 12 * MIB),
        (WIDE, 4 * MIB, 12 * MIB + 1, 8 * MIB),
        (WIDE, 4 * MIB, 18 * MIB, 9 * MIB),
        (WIDE, 4 * MIB, 800 * MIB + 1, 8 * MIB),
    ],
)
def test_block_sizes(scheme, setting, size, expected):
    assert block_size_for(scheme, setting, size) == expected


@pytest.mark.parametrize("scheme", [Scheme(5, 4), Scheme(7, 3), WIDE], ids=str)
def test_any_range_is_readable_without_m_drives(world, body, read_all, data_id, scheme):
    random = Random(scheme.k)

    async def story(size):
        made = world(scheme, scheme.width)
        made.distance = {name: random.randrange(2) for name in made.drives}.get
        async with made.store(block_bytes=64 * KIB) as store:
            extent = await store.write(data_id, 0, body(DATA[:size], is_announced=True))
            for name in random.sample(list(made.drives), scheme.m):
                assert await read_all(store, extent) == DATA[:size]
                start = random.randrange(size)
                length = random.randint(1, size - start)
                assert await read_all(store, extent, start, length) == DATA[start : start + length]
                del made.drives[name]
            assert await read_all(store, extent) == DATA[:size]

    for size in (1, 3, 9, 17, *(random.randrange(1, 400 * KIB) for _ in range(8))):
        anyio.run(story, size)


def test_a_rewrite_with_the_same_scheme_keeps_the_blocks_of_an_older_release(world, data_id):
    """Otherwise it could not share files with the other copies of its data."""
    scheme = Scheme(1, 2)

    async def story():
        async with world(scheme, 3).store(block_bytes=4 * MIB) as store:
            old = CopySource(store.blank(data_id, 0, scheme, None, None), "cluster")
            assert store.blank(data_id, 0, scheme, 8 * MIB, old).block_size == 4 * MIB
            assert store.blank(data_id, 0, Scheme(2, 1), 8 * MIB, old).block_size == 12 * MIB

    anyio.run(story)


@pytest.mark.parametrize("offline", [[], OTHER])
def test_a_download_reads_k_shards_of_a_block_at_once(cluster, body, read_all, data_id, offline):
    async def story():
        async with cluster.store() as store:
            extent = await store.write(data_id, 0, body(DATA))
            for name in offline:
                del cluster.drives[name]
            assert await read_all(store, extent) == DATA
            assert len(cluster.reads) == 6 * WIDE.k
            assert sum(drive in LOCAL for drive, _ in cluster.reads) == 6 * len(LOCAL)
            assert offline or max(count for _, count in cluster.reads) == WIDE.k

    anyio.run(story)


def test_a_failed_download_says_whether_the_data_can_return(cluster, body, read_all, data_id):
    async def story():
        async with cluster.store() as store:
            extent = await store.write(data_id, 0, body(DATA))
            for name in [*OTHER, "d2"]:
                cluster.inner[name].files.clear()
            del cluster.drives["d3"]
            with pytest.raises(DriveUnavailable):
                await read_all(store, extent)
            cluster.inner["d6"].files.clear()
            with pytest.raises(UnreadableData):
                await read_all(store, extent)

    anyio.run(story)


def test_many_downloads_read_fewer_shards_at_once(cluster, body, data_id, monkeypatch):
    monkeypatch.setattr("objstore.replication.store._STRIPES_BYTES_MAX", 2 * BLOCK_BYTES)

    async def story():
        async with cluster.store() as store:
            extent = await store.write(data_id, 0, body(DATA))
            stalled = [store.read(extent, 0, BLOCK_BYTES) for _ in range(20)]
            for download in stalled:
                await anext(download)
            assert len(cluster.reads) < 20 * WIDE.k // 2
            for download in stalled:
                await download.aclose()

    anyio.run(story)


@pytest.mark.parametrize("offline", [[], ["d4"]])
def test_the_rebuild_of_a_node_reads_k_shards_once(cluster, body, data_id, offline):
    async def story():
        async with cluster.store() as store:
            extent = await store.write(data_id, 0, body(DATA))
            before = {name: dict(cluster.inner[name].files) for name in OTHER}
            for name in OTHER:
                cluster.inner[name].files.clear()
            for name in offline:
                del cluster.drives[name]
            for block in range(extent.blocks_count):
                assert await store.repair(extent, block, expected=OTHER) == ()
            assert {name: cluster.inner[name].files for name in OTHER} == before
            assert len(cluster.reads) == 6 * WIDE.k

    anyio.run(story)


def test_a_handed_off_shard_returns_without_decoding(cluster, body, data_id):
    async def story():
        async with cluster.store() as store:
            away = cluster.drives.pop("d1")
            extent = await store.write(data_id, 0, body(DATA[:BLOCK_BYTES]))
            cluster.drives["d1"] = away
            assert await store.repair(extent, 0) == ()
            assert (len(away.files), cluster.reads) == (1, [("d12", 1)])

    anyio.run(story)
