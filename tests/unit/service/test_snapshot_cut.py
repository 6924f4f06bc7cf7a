"""Snapshots of a spread bucket, with commands that are delayed at random and processes that crash."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from itertools import count

import pytest

from objstore.model.errors import (
    BucketNotEmpty,
    NoSuchSnapshot,
    QuorumNotReached,
    SnapshotAlreadyExists,
)
from objstore.service.snapshots.registry import SnapshotRegistry, view_of
from objstore.service.writes import command_pipeline
from tests.unit.service.test_spread_buckets import KEYS, SPREAD, Crash, Process, new_bucket


def snapshots_of(world, draw=None, *, commands=None):
    process = Process(world, draw, commands=commands)
    return SnapshotRegistry(
        process.registry, world.control, process.catalog, world.ids, world.clock
    )


async def snapshot_bucket(world, number=1):
    bucket, snapshots = await new_bucket(world, number), snapshots_of(world)
    await snapshots.delete(bucket, await snapshots.create(bucket))
    return await Process(world).registry.find(bucket.name)


def test_no_snapshot_has_a_write_without_the_earlier_ones(run):
    async def race(world, seed):
        draw, bucket = random.Random(seed), await snapshot_bucket(world, seed)
        order, acknowledged = draw.sample(KEYS, len(KEYS)), []

        async def write():
            for key in order:
                await Process(world).put(bucket, key)
                acknowledged.append(key)

        async def take():
            await asyncio.sleep(draw.random() * 0.005)
            before = len(acknowledged)
            return before, await snapshots_of(world, draw).create(bucket)

        _, *taken = await asyncio.gather(write(), take(), take())
        sizes = set()
        for before, snapshot in taken:
            keys = await Process(world).keys(view_of(bucket, snapshot))
            assert keys == set(order[: len(keys)]), seed
            assert len(keys) >= before, seed
            sizes.add(len(keys))
        return sizes

    async def story(world):
        sizes = set().union(*[await race(world, seed) for seed in range(1, 13)])
        assert sizes - {0, len(KEYS)}, "no snapshot was taken during the writes"

    run(story)


def test_one_of_two_concurrent_snapshots_gets_a_name(run):
    async def story(world):
        bucket, draw = await snapshot_bucket(world), random.Random(1)
        both = (snapshots_of(world, draw).create(bucket, "same") for _ in range(2))
        outcomes = await asyncio.gather(*both, return_exceptions=True)
        assert {type(outcome) for outcome in outcomes} == {int, SnapshotAlreadyExists}
        assert [one.name for one in await snapshots_of(world).list(bucket)] == ["same"]

    run(story)


@pytest.mark.parametrize("writes_first", [True, False])
@pytest.mark.parametrize("commands", range(2 * SPREAD))
def test_crashed_creation_blocks_nothing_and_leaves_all_or_nothing(
    run, monkeypatch, commands, writes_first
):
    monkeypatch.setattr(command_pipeline, "HOLD_S", 0.01)

    async def story(world):
        bucket, other, snapshots = await snapshot_bucket(world), Process(world), snapshots_of(world)
        await asyncio.gather(*(other.put(bucket, key) for key in KEYS))
        with pytest.raises(Crash):
            await snapshots_of(world, commands=commands).create(bucket, "name")
        if not writes_first:
            await snapshots.list(bucket)
        await asyncio.gather(*(other.put(bucket, key + b"+") for key in KEYS))
        found = await snapshots.list(bucket)
        assert bool(found) == (commands > SPREAD and not writes_first)
        for snapshot in found:
            assert await other.keys(view_of(bucket, snapshot.id)) == set(KEYS)
        assert len(await other.catalog.snapshots(bucket)) == SPREAD * len(found)

    run(story)


@pytest.mark.parametrize("failure", [QuorumNotReached, asyncio.CancelledError])
@pytest.mark.parametrize("position", [1, 2, 2 * SPREAD])
def test_creation_with_a_lost_response_is_rolled_back(run, monkeypatch, failure, position):
    submit, numbers = Process.submit, count(1)

    async def losing(self, partition, command):
        result = await submit(self, partition, command)
        if next(numbers) == position:
            raise failure
        return result

    async def story(world):
        bucket = await snapshot_bucket(world)
        monkeypatch.setattr(Process, "submit", losing)
        with pytest.raises(failure):
            await snapshots_of(world).create(bucket, "name")
        assert not await Process(world).catalog.snapshots(bucket)

    run(story)


@pytest.mark.parametrize("commands", range(1, SPREAD))
def test_crashed_deletion_is_completed_by_the_next_listing(run, commands):
    async def story(world):
        bucket, other, snapshots = await snapshot_bucket(world), Process(world), snapshots_of(world)
        await asyncio.gather(*(other.put(bucket, key) for key in KEYS))
        snapshot = await snapshots.create(bucket)
        await asyncio.gather(*(other.put(bucket, key, 2) for key in KEYS))
        assert (await other.catalog.usage(bucket)).snapshot_bytes == len(KEYS)
        with pytest.raises(Crash):
            await snapshots_of(world, commands=commands).delete(bucket, snapshot)
        with pytest.raises(NoSuchSnapshot):
            await other.keys(view_of(bucket, snapshot))
        assert await snapshots.list(bucket) == []
        assert (await other.catalog.usage(bucket)).snapshot_bytes == 0

    run(story)


def test_snapshot_cancels_an_interrupted_bucket_deletion_and_prevents_the_next(run):
    async def story(world):
        bucket = await snapshot_bucket(world)
        with suppress(Crash):
            await Process(world, commands=SPREAD).registry.remove(bucket, 1)
        snapshot = await snapshots_of(world).create(bucket)
        with pytest.raises(BucketNotEmpty):
            await Process(world).registry.remove(bucket, 1)
        await snapshots_of(world).delete(bucket, snapshot)
        await Process(world).registry.remove(bucket, 1)

    run(story)
