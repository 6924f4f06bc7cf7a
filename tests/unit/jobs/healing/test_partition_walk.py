"""The cost of retries and interruptions in the walks of rebuild and rebalance, counted in extents and catalog reads."""

from __future__ import annotations

import itertools
from collections import Counter
from contextlib import suppress
from random import Random

import msgspec
import pytest

from objstore.cluster.stored_rings import is_balanced
from objstore.jobs.healing import partition_walk, rebalance
from objstore.jobs.healing.partition_walk import PartitionWalk
from objstore.metadata.sqlite.reference_scan_by_key import ReferencePosition
from objstore.model.errors import Unavailable
from objstore.model.objects import Versioning
from objstore.model.restore_window import RESERVED
from tests.unit.jobs.healing.test_rebalance import OLD, Grown

SLICE_ROWS = 4
BODY = bytes(5_000)


@pytest.fixture(autouse=True)
def _short_slices(monkeypatch):
    monkeypatch.setattr(partition_walk, "SLICE_ROWS", SLICE_ROWS)


async def fill(world, count):
    """Write `count` versions, up to several slices of them under one key."""
    bucket, random = await world.bucket(versioning=Versioning.ENABLED), Random(count)
    for _ in range(count):
        await world.put(bucket, b"%03d" % (count * random.random() ** 3), BODY)


async def attempt(world, walk, failing):
    """Run a walk, storing it after each slice. Return it, and the data IDs that it read."""
    seen = []
    while walk.pending:
        piece = await walk.read(world.catalog, min(walk.pending))
        found = [reference.extent.data_id for reference in piece.references]
        seen += found
        walk.retry_later([piece for data_id in found if data_id in failing])
        walk = msgspec.msgpack.decode(msgspec.msgpack.encode(walk), type=PartitionWalk)
    return walk, seen


def test_retry_reads_only_the_slices_that_failed(run):
    async def story(world):
        await fill(world, 150)
        _, everything = await attempt(world, PartitionWalk.start(), ())
        start = PartitionWalk(
            {p: () for p in range(256) if (await world.catalog.readable(p, None, limit=9))[0]}
        )
        for seed in range(20):
            failing = set(Random(seed).sample(everything, 1 + seed % 4))
            walk, _ = await attempt(world, start.copy(), failing)
            for _ in range(3):
                walk, seen = await attempt(world, walk.retry(), failing)
                assert failing <= set(seen)
                # A slice has up to twice its rows, and can repeat the current objects of the one before.
                assert len(seen) <= 2 * SLICE_ROWS * sum(map(everything.count, failing))
            walk, seen = await attempt(world, walk.retry(), ())
            assert failing <= set(seen)
            assert not walk.partitions_left

    run(story, drives_count=3, scheme=OLD)


@pytest.mark.parametrize("bytes_max", [0, 300])
def test_ranges_beyond_the_limit_are_merged_and_no_failure_is_forgotten(
    run, monkeypatch, bytes_max
):
    """A limit of 0 also shows what happens after an older release has dropped the ranges."""
    monkeypatch.setattr(partition_walk, "RANGES_BYTES_MAX", bytes_max)

    async def story(world):
        await fill(world, 100)
        _, everything = await attempt(world, PartitionWalk.start(), ())
        failing = set(everything[::11])
        walk, _ = await attempt(world, PartitionWalk.start(), failing)
        assert len(msgspec.msgpack.encode(walk.failed_ranges)) <= max(1, bytes_max)
        assert failing <= set((await attempt(world, walk.retry(), ()))[1])

    run(story, drives_count=3, scheme=OLD)


def test_retry_also_reads_the_keys_to_which_a_failed_version_can_be_retired(run, monkeypatch):
    async def story(world):
        await fill(world, 40)
        _, everything = await attempt(world, PartitionWalk.start(), ())
        walk, _ = await attempt(world, PartitionWalk.start(), [everything[SLICE_ROWS]])
        starts = count_reads(world, monkeypatch)
        await attempt(world, walk.retry(), ())
        assert [ReferencePosition(*start or ()).key for _, start in starts] == [b"", RESERVED]

    run(story, drives_count=3, scheme=OLD)


def count_reads(world, monkeypatch, before_each=lambda _count: None):
    """Return a list to which each catalog read adds its partition and position."""
    reads, readable = [], world.catalog.readable

    async def counting(partition, after, *, limit):
        before_each(len(reads))
        reads.append((partition, after))
        return await readable(partition, after, limit=limit)

    monkeypatch.setattr(world.catalog, "readable", counting)
    return reads


async def balanced(world):
    """Rebalance a store, and let the period of late writes pass."""
    await fill(world, 20)
    mover = Grown(world, late_writes_s=100.0).mover
    await mover.work()
    world.clock.at += 200_000
    return mover


def test_new_coordinator_continues_the_check_for_late_writes(run, monkeypatch):
    monkeypatch.setattr(rebalance, "_SAVE_EVERY_S", 0.0)
    outages = {100, 200}

    def interrupt(count):
        if count in outages:
            outages.remove(count)
            raise Unavailable("no leader")

    async def story(world):
        await balanced(world)
        reads = count_reads(world, monkeypatch, interrupt)
        for _ in range(2):
            with pytest.raises(Unavailable):
                await Grown(world, late_writes_s=100.0).mover.work()
        for _ in range(2):  # The second finds the period closed.
            await Grown(world, late_writes_s=100.0).mover.work()
        assert len(reads) == len(set(reads))
        assert {partition for partition, _ in reads} == set(range(256))

    run(story, drives_count=3, scheme=OLD)


def test_new_ring_does_not_wait_for_the_check_for_late_writes(run, monkeypatch):
    async def story(world):
        mover = await balanced(world)
        reads = count_reads(world, monkeypatch)
        mover._ring_version = lambda: 7 if len(reads) < 10 else 8
        await mover.work()
        assert len(reads) == 10
        assert not mover.is_done

    run(story, drives_count=3, scheme=OLD)


def test_rebalance_ends_although_every_walk_is_interrupted(run, monkeypatch):
    """It counts, moves and confirms. A confirmation that was resumed needs no further one."""
    calls = itertools.count(1)

    def interrupt(_count):
        if next(calls) % 100 == 0:
            raise Unavailable("no leader")

    async def story(world):
        await fill(world, 20)
        reads = count_reads(world, monkeypatch, interrupt)
        for _ in range(12):
            with suppress(Unavailable):
                await Grown(world).mover.work()
        assert await is_balanced(world.control, 7)
        assert max(Counter(read for read in reads if read[1] is None).values()) <= 3

    run(story, drives_count=3, scheme=OLD)


def test_slices_cover_more_rows_where_few_have_extents(run):
    """Each slice can be an RPC, and most rows of a large store can be inline objects."""

    async def story(world):
        bucket = await world.bucket()
        for number in range(400):
            await world.put(bucket, b"%03d" % number, BODY if number % 100 == 99 else b"inline")
        walk, slices = PartitionWalk.start(), []
        while walk.pending:
            slices.append(await walk.read(world.catalog, min(walk.pending)))
        assert sum(len(piece.references) for piece in slices) == 4
        assert sum(piece.end is not None for piece in slices) == 8

    run(story)
