"""Propagation of bucket settings from the control store to the partitions of a bucket."""

from __future__ import annotations

import asyncio
import random

import pytest
from msgspec.structs import replace

from objstore.jobs.buckets import recovery as bucket_recovery
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.state_machine.records import SETTINGS_CODEC
from objstore.model.errors import DriveUnavailable
from objstore.model.lifecycle.rules import Expiration, Lifecycle, Rule
from objstore.model.object_lock import LockConfiguration
from objstore.model.objects import Versioning
from objstore.s3.configurations import KINDS
from objstore.s3.configurations.kind import Configuration
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.registry import BUCKETS, CONFIGURATIONS, BucketRegistry
from tests.kit.catalogues.commands import bucket_record

SPREAD = 4
BUCKET = bucket_record(spread=SPREAD)
LOCK, LIFECYCLE = KINDS["object-lock"], KINDS["lifecycle"]


def rules(days):
    return Lifecycle((Rule("rule", expiration=Expiration(days)),))


class Gateway:
    """A process whose commands are delayed at random, and that reaches no partition after a number of them."""

    def __init__(self, world, draw=None, *, commands=None):
        self._store, self._draw, self._commands = world.plain_catalog._stores.at(0), draw, commands
        self.reader, self.writer, self._world = self._store.reader, self, world
        self.registry = BucketRegistry(world.control, SqlCatalog([self]), world.ids)
        self.service = ConfigurationService(self.registry, world.control, world.ids)

    async def submit(self, partition, command):
        if self._draw is not None:
            await asyncio.sleep(self._draw.choice([0, 0, 0.001, 0.005]))
        if self._commands is not None:
            self._commands -= 1
            if self._commands < 0:
                raise DriveUnavailable
        return await self._store.writer.submit(partition, command)

    async def put(self, value, kind=LIFECYCLE):
        await self.service.write(BUCKET, kind, value, 1)

    async def get(self, kind=LIFECYCLE):
        call = self._world.call(await self.registry.find(BUCKET.name))
        return await self.service.get_bucket_configuration(call, Configuration(kind, None))


def enforced(world, setting="lifecycle"):
    """Return one setting of each partition."""
    reader = Gateway(world).reader
    values = []
    for number in reader.bucket_numbers(BUCKET.bucket_id, partitions_of(BUCKET.bucket_id, SPREAD)):
        record = reader._execute("SELECT record FROM settings WHERE shard=?", (number,)).get
        values.append(record and getattr(SETTINGS_CODEC.decode(record), setting))
    return values


async def recover(world, monkeypatch):
    monkeypatch.setattr(bucket_recovery, "ABANDONED_S", 0)
    await bucket_recovery.BucketRecovery(world.control, Gateway(world).registry, world.clock).work()
    assert await Gateway(world).registry.unfinished() == []


def test_concurrent_puts_converge_and_each_is_in_force_when_acknowledged(run):
    async def story(world):
        assert await Gateway(world).registry.publish(BUCKET, 1)
        draw = random.Random(1)

        async def put_lock(days):
            await Gateway(world, draw).put(LockConfiguration(days=days), LOCK)
            assert enforced(world, "lock") == [LockConfiguration(days=days)] * SPREAD

        for days in range(1, 11):
            values = [None, *(rules(days + n) for n in range(4))]
            draw.shuffle(values)
            await asyncio.gather(put_lock(days), *(Gateway(world, draw).put(v) for v in values))
            assert await Gateway(world).registry.unfinished() == []
            assert enforced(world) == [await Gateway(world).get()] * SPREAD

    run(story)


@pytest.mark.parametrize("finisher", ["get", "job", "put"])
def test_change_that_reached_some_partitions_is_completed(run, monkeypatch, finisher):
    async def story(world):
        assert await Gateway(world).registry.publish(BUCKET, 1)
        await Gateway(world).put(rules(1))
        with pytest.raises(DriveUnavailable):
            await Gateway(world, commands=1).put(None)
        assert enforced(world) == [None, *[rules(1)] * (SPREAD - 1)]
        with pytest.raises(DriveUnavailable):
            await Gateway(world, commands=0).get()
        if finisher == "get":
            assert await Gateway(world).get() is None
        elif finisher == "put":
            await Gateway(world).put(None)
        else:
            await recover(world, monkeypatch)
        assert enforced(world) == [None] * SPREAD
        assert await Gateway(world, commands=0).get() is None

    run(story)


def test_crash_at_any_step_leaves_one_value_everywhere(run, power_cut, monkeypatch):
    async def story(world):
        assert await Gateway(world).registry.publish(BUCKET, 1)
        for steps in range(100):
            await Gateway(world).put(rules(1))
            world.power.steps_left = steps
            try:
                await Gateway(world).put(rules(2))
            except power_cut:
                world.power.steps_left = None
                await recover(world, monkeypatch)
                assert enforced(world) == [await Gateway(world, commands=0).get()] * SPREAD
            else:
                break
        assert enforced(world) == [rules(2)] * SPREAD

    run(story)


@pytest.mark.parametrize("lost", [1, 3])
def test_put_takes_effect_after_the_control_store_lost_revisions(run, lost):
    async def story(world):
        assert await Gateway(world).registry.publish(BUCKET, 1)
        backup = await world.control.get(BUCKETS + BUCKET.name)
        for _ in range(lost):
            await Gateway(world).put(rules(1))
        await world.control.put(backup.key, backup.value)
        await Gateway(world).put(rules(2))
        assert enforced(world) == [rules(2)] * SPREAD

    run(story)


def test_bucket_created_with_lock_is_never_visible_without_it(run):
    async def story(world):
        lock = LockConfiguration()
        for commands in range(2 * SPREAD):
            with pytest.raises(DriveUnavailable):
                await Gateway(world, commands=commands).service.create_with_setting(
                    BUCKET, LOCK, lock, 1
                )
            assert await Gateway(world).registry.find(BUCKET.name) is None
        assert await Gateway(world).service.create_with_setting(BUCKET, LOCK, lock, 1)
        assert enforced(world, "lock") == [await Gateway(world, commands=0).get(LOCK)] * SPREAD
        states = await world.catalog.partition_states(BUCKET)
        assert {state.versioning for state in states} == {Versioning.ENABLED}
        items = await world.control.list(CONFIGURATIONS)
        rival = replace(bucket_record(2), name=BUCKET.name)
        assert not await Gateway(world).service.create_with_setting(rival, LOCK, lock, 1)
        assert await world.control.list(CONFIGURATIONS) == items

    run(story)
