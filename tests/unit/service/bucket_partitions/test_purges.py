"""DeleteBucket and changes of the replication rules remove rows in batches, and a crash between batches leaves none behind."""

from __future__ import annotations

from contextlib import suppress
from itertools import count

import pytest
from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.state_machine import commands as c
from objstore.model.buckets.replication import Replication
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import FeedSettings
from objstore.model.errors import BucketNotEmpty, OperationAborted
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.replication_sites import prefix_rule
from tests.unit.service.test_spread_buckets import Crash, Process, recover

KEYS = [b"key-%d" % number for number in range(7)]
TABLES = ("shards", "uploads", "parts", "finished", "changes", "change_logs", "settings", "repair")


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr("objstore.metadata.state_machine.purge.PURGED_ROWS_MAX", 3)


async def emptied_bucket(world, number, spread):
    """Each key has an open upload, and a completed one whose object was deleted."""
    await FeatureGate(world.plain_control).finalize()
    bucket, process = bucket_record(number, spread=spread), Process(world)
    kit = CommandKit(bucket.bucket_id)
    assert await process.registry.publish(bucket, 1, BucketSettings(1, feed=FeedSettings(3600)))
    for key in KEYS:
        for is_completed in (True, False):
            create = kit.create_upload(key)
            put = kit.put_part(create.upload, 1, 10)
            ending = [kit.complete(create.upload, [put.part]), kit.delete(key)]
            for command in [create, put, *(ending if is_completed else ())]:
                await process.write(bucket, command, key)
    return bucket


def rows(world, table):
    return Process(world).reader._execute(f"SELECT count(*) FROM {table}").get


@pytest.mark.parametrize("spread", [1, 2])
def test_deletion_that_crashes_after_any_command_is_completed(run, monkeypatch, spread):
    async def story(world):
        for commands in count(spread + (spread > 1)):
            bucket, process = await emptied_bucket(world, commands, spread), Process(world)
            queued, crashing = rows(world, "gc"), Process(world, commands=commands)
            with suppress(Crash):
                await crashing.registry.remove(bucket, 1)
            await recover(world, monkeypatch)
            assert await process.registry.find(bucket.name) is None
            assert {table: rows(world, table) for table in TABLES} == dict.fromkeys(TABLES, 0)
            assert rows(world, "gc") == queued + len(KEYS)
            if crashing.commands >= 0:
                break
        assert commands > 2 * len(KEYS) // 3 + spread

    run(story)


@pytest.mark.parametrize("spread", [1, 2])
def test_refused_deletion_purges_nothing(run, spread):
    async def story(world):
        bucket, process = await emptied_bucket(world, 1, spread), Process(world)
        await process.put(bucket, KEYS[0])
        before = [rows(world, table) for table in TABLES]
        with pytest.raises(BucketNotEmpty):
            await process.registry.remove(bucket, 1)
        purge = CommandKit(bucket.bucket_id).make(c.PurgeShard, deletion=None)
        with pytest.raises(OperationAborted):
            await process.write(bucket, purge, KEYS[0])
        assert [rows(world, table) for table in TABLES] == before

    run(story)


def test_bucket_that_is_reopened_between_batches_has_correct_usage(run):
    async def story(world):
        bucket, process = await emptied_bucket(world, 1, 1), Process(world)
        kit = CommandKit(bucket.bucket_id)
        purge = kit.make(c.PurgeShard, deletion=None)
        for command in (kit.make(c.CloseShardForPurge), purge, kit.make(c.ReopenShard)):
            await process.write(bucket, command, KEYS[0])
        usage = await process.catalog.usage(bucket)
        assert 0 < usage.uploads == rows(world, "uploads") < len(KEYS)
        assert usage.part_bytes == 10 * usage.uploads

    run(story)


def test_only_new_settings_without_deletions_purge_tombstones(run):
    async def story(world):
        await FeatureGate(world.plain_control).finalize()
        bucket, process = bucket_record(), Process(world)
        kit, rules = CommandKit(bucket.bucket_id), Replication("", (prefix_rule(""),))
        settings = BucketSettings(
            2, feed=FeedSettings(60), replication=rules, tracks_replication=True
        )
        assert await process.registry.publish(bucket, 1, settings)
        pending = tuple((key, "null") for key in KEYS)
        await process.write(
            bucket, kit.make(c.MarkDeletions, destination="d", pending=pending), b"k"
        )
        with pytest.raises(OperationAborted):
            await process.registry.apply_settings(bucket, BucketSettings(1), 1)
        await process.registry.apply_settings(bucket, replace(settings, revision=3), 1)
        assert rows(world, "tombstones") == len(KEYS)
        with pytest.raises(Crash):
            await Process(world, commands=1).registry.apply_settings(bucket, BucketSettings(4), 1)
        assert rows(world, "tombstones") == len(KEYS) - 3
        await process.registry.apply_settings(bucket, BucketSettings(4), 1)
        assert rows(world, "tombstones") == 0

    run(story)
