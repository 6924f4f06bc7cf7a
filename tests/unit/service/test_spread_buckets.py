"""Deletion, quotas and versioning of spread buckets, with requests that interleave at random and processes that crash."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from functools import partial

import pytest
from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.jobs.buckets import recovery as bucket_recovery
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partition_of
from objstore.model.errors import BucketNotEmpty, NoSuchBucket, OperationAborted, QuotaExceeded
from objstore.model.objects import Quota, Versioning
from objstore.service.quotas.writes_in_flight import WritesInFlight
from objstore.service.registry import BucketRegistry
from objstore.service.writes.command_pipeline import CommandPipeline
from tests.kit.catalogues.commands import CommandKit, bucket_record

SPREAD = 4
KEYS = [b"key-%d" % number for number in range(24)]


class Crash(Exception):
    """The process is gone."""


class Process:
    """A gateway whose commands are delayed at random, and that crashes after a number of them."""

    def __init__(self, world, draw=None, *, commands=None, in_flight=None):
        self._store, self._draw, self.commands = world.plain_catalog._stores.at(0), draw, commands
        self.reader, self.writer = self._store.reader, self
        catalog, in_flight = SqlCatalog([self]), in_flight or WritesInFlight(ask_others=None)
        self.registry = BucketRegistry(world.plain_control, catalog, world.ids)
        gate = FeatureGate(world.plain_control)
        self.catalog = CommandPipeline(catalog, gate, world.ids, in_flight)
        self._ids = world.ids

    async def submit(self, partition, command):
        if self._draw is not None:
            await asyncio.sleep(self._draw.choice([0, 0, 0.001, 0.003, 0.01]))
        if self.commands is not None:
            self.commands -= 1
            if self.commands < 0:
                raise Crash
        return await self._store.writer.submit(partition, command)

    async def write(self, bucket, command, key, **fields):
        command = replace(command, op_id=self._ids.op(), **fields)
        return await self.catalog.submit(bucket, key, command)

    async def put(self, bucket, key, size=1, **fields):
        command = CommandKit(bucket.bucket_id).put(key, b"x" * size)
        return await self.write(bucket, command, key, **fields)

    async def keys(self, bucket):
        page = await self.catalog.list_current(
            bucket, prefix=b"", delimiter=b"", after=b"", limit=1000
        )
        return {row[0] for row in page.rows}


async def new_bucket(world, number=1):
    bucket = replace(bucket_record(number, spread=SPREAD), name=f"bucket-{number}")
    assert len({partition_of(bucket.bucket_id, SPREAD, key) for key in KEYS}) == SPREAD
    assert await Process(world).registry.publish(bucket, 1)
    return bucket


async def recover(world, monkeypatch):
    monkeypatch.setattr(bucket_recovery, "ABANDONED_S", 0)
    job = bucket_recovery.BucketRecovery(world.plain_control, Process(world).registry, world.clock)
    await job.work()


@pytest.mark.parametrize("in_batches", [False, True])
def test_deletions_that_race_with_writes_lose_nothing(run, monkeypatch, in_batches):
    async def race(world, seed):
        draw, bucket, written = random.Random(seed), await new_bucket(world, seed), set()

        async def delete():
            process = Process(world, draw, commands=draw.choice([None, None, draw.randrange(9)]))
            await asyncio.sleep(draw.random() * 0.03)
            with suppress(BucketNotEmpty, NoSuchBucket, OperationAborted, Crash):
                await process.registry.remove(bucket, 1)
                return True

        async def put(key):
            await asyncio.sleep(draw.random() * 0.08)
            with suppress(NoSuchBucket):
                await Process(world, draw).put(bucket, key)
                written.add(key)

        outcomes = await asyncio.gather(delete(), delete(), *map(put, draw.sample(KEYS, 2)))
        assert not (written and any(outcomes)), seed
        if written:
            await asyncio.gather(*(Process(world).put(bucket, key + b"+") for key in KEYS))
            assert await Process(world).keys(bucket) >= written
        await recover(world, monkeypatch)
        found = await Process(world).registry.find(bucket.name)
        assert found == (bucket if written else None), seed
        return bool(written)

    async def story(world):
        if in_batches:
            await FeatureGate(world.plain_control).finalize()
        assert {await race(world, seed) for seed in range(30)} == {True, False}

    run(story)


@pytest.mark.parametrize("commands", range(2 * SPREAD))
def test_crashed_deletion_blocks_nothing_or_is_committed(run, monkeypatch, commands):
    async def story(world):
        bucket, other = await new_bucket(world), Process(world)
        with pytest.raises(Crash):
            await Process(world, commands=commands).registry.remove(bucket, 1)
        is_committed = commands > SPREAD
        if is_committed:
            for key in KEYS:
                with pytest.raises(NoSuchBucket):
                    await other.put(bucket, key)
        else:
            assert await other.keys(bucket) == set()
            await asyncio.gather(*(other.put(bucket, key) for key in KEYS))
            assert await other.keys(bucket) == set(KEYS)
        await recover(world, monkeypatch)
        assert await other.registry.find(bucket.name) == (None if is_committed else bucket)
        rows = other.reader._execute("SELECT count(*) FROM shards").get
        assert rows == (0 if is_committed else SPREAD)

    run(story)


def test_next_deletion_overrides_the_fences_of_a_crashed_one(run):
    async def story(world):
        bucket = await new_bucket(world)
        with pytest.raises(Crash):
            await Process(world, commands=SPREAD).registry.remove(bucket, 1)
        await Process(world).registry.remove(bucket, 1)
        assert await Process(world).registry.find(bucket.name) is None

    run(story)


def test_only_a_committed_deletion_aborts_uploads(run):
    async def story(world):
        bucket, process = await new_bucket(world), Process(world)
        kit = CommandKit(bucket.bucket_id)
        for key in KEYS:
            create = kit.create_upload(key)
            await process.write(bucket, create, key)
            await process.write(bucket, kit.put_part(create.upload, 1, 100_000), key)

        async def usage_before_a_write(bucket):
            del process.registry._catalog.usage
            usage = await process.catalog.usage(bucket)
            await process.put(bucket, b"late")
            return usage

        process.registry._catalog.usage = usage_before_a_write
        for _ in range(2):  # The first request is refused by a fence, the second by its read.
            with pytest.raises(BucketNotEmpty):
                await process.registry.remove(bucket, 1)
            assert (await process.catalog.usage(bucket)).uploads == len(KEYS)
            assert await process.registry.find(bucket.name) == bucket
        await process.write(bucket, kit.delete(b"late"), b"late")
        await process.registry.remove(bucket, 1)
        assert len(await process.catalog.garbage(before_ms=2**60, limit=100)) == len(KEYS)

    run(story)


@pytest.mark.parametrize("quota", [Quota(bytes_max=100), Quota(objects_max=10)])
@pytest.mark.parametrize("is_one_partition", [False, True])
def test_concurrent_writers_fill_a_quota_exactly(run, quota, is_one_partition):
    async def story(world):
        bucket, draw, in_flight = (
            await new_bucket(world),
            random.Random(1),
            WritesInFlight(ask_others=None),
        )
        slot = partial(partition_of, bucket.bucket_id, SPREAD)
        keys = [b"%d" % number for number in range(200)]
        keys = [key for key in keys if not is_one_partition or slot(key) == slot(b"0")][:30]
        processes = [Process(world, draw, in_flight=in_flight) for _ in keys]
        outcomes = await asyncio.gather(
            *(p.put(bucket, key, 10, quota=quota) for p, key in zip(processes, keys, strict=True)),
            return_exceptions=True,
        )
        errors = [outcome for outcome in outcomes if isinstance(outcome, Exception)]
        limits = {"bytes_max": 100} if quota.bytes_max else {"objects_max": 10}
        assert errors == [QuotaExceeded(**limits)] * 20
        stored = min(await processes[0].keys(bucket))
        await processes[0].put(bucket, stored, 10, quota=quota)  # A replacement still fits.

    run(story)


def test_earlier_write_that_fails_does_not_use_up_the_quota(run):
    async def story(world):
        bucket, in_flight = await new_bucket(world), WritesInFlight(ask_others=None)
        put = partial(Process(world, in_flight=in_flight).put, bucket, quota=Quota(bytes_max=100))
        too_large, fitting = await asyncio.gather(
            put(b"a", 101), put(b"b", 100), return_exceptions=True
        )
        assert isinstance(too_large, QuotaExceeded)
        assert not isinstance(fitting, Exception)

    run(story)


def test_parts_count_against_the_quota_in_all_partitions(run):
    async def story(world):
        bucket, process = await new_bucket(world), Process(world)
        kit, accepted = CommandKit(bucket.bucket_id), 0
        for key in KEYS:
            create = kit.create_upload(key)
            await process.write(bucket, create, key)
            with suppress(QuotaExceeded):
                part = kit.put_part(create.upload, 1, 100_000)
                await process.write(bucket, part, key, quota=Quota(bytes_max=500_000))
                accepted += 1
        assert accepted == 5

    run(story)


async def versioning_states(world, bucket):
    return {state.versioning for state in await world.plain_catalog.partition_states(bucket)}


@pytest.mark.parametrize("by_client", [False, True])
@pytest.mark.parametrize("wanted", [Versioning.ENABLED, Versioning.SUSPENDED])
def test_interrupted_versioning_change_converges(run, monkeypatch, wanted, by_client):
    async def story(world):
        bucket, versioning = await new_bucket(world), Process(world).registry.versioning
        if wanted is Versioning.SUSPENDED:
            await versioning.put(bucket, Versioning.ENABLED, 1)
        with pytest.raises(Crash):
            await Process(world, commands=1).registry.versioning.put(bucket, wanted, 1)
        assert len(await versioning_states(world, bucket)) == 2
        if by_client:
            assert await versioning.get(bucket, 1) is wanted
        else:
            await recover(world, monkeypatch)
            assert not await versioning.unfinished()
        assert await versioning_states(world, bucket) == {wanted}

    run(story)


def test_concurrent_versioning_changes_leave_one_state(run):
    async def story(world):
        bucket, draw = await new_bucket(world), random.Random(1)

        async def change(state):
            await asyncio.sleep(draw.random() * 0.01)
            await Process(world, draw).registry.versioning.put(bucket, state, 1)

        for _ in range(10):
            await asyncio.gather(change(Versioning.ENABLED), change(Versioning.SUSPENDED))
            assert len(await versioning_states(world, bucket)) == 1

    run(story)
