"""Recovery acts on abandoned bucket deletions only."""

from __future__ import annotations

import msgspec
import pytest

from objstore.etcd.recovery.restored_buckets import RestoredBuckets
from objstore.jobs.buckets.recovery import ABANDONED_S, BucketRecovery
from objstore.model.errors import NoSuchBucket, OperationAborted
from objstore.model.names import ObjectKey
from objstore.service.registry import _CODEC, BUCKETS


class Clock:
    def __init__(self, world):
        self.now, self.seconds = world.clock.now, 0.0

    def monotonic_s(self):
        return self.seconds


async def mark(world, bucket):
    """Do the first step of a deletion."""
    registry = world.registry
    await registry._swap(
        await registry._item(bucket), msgspec.structs.replace(bucket, is_deleting=True)
    )


@pytest.mark.parametrize("is_empty", [True, False])
def test_a_deletion_is_left_alone_until_it_is_abandoned(run, is_empty):
    async def story(world):
        bucket, clock = await world.bucket(), Clock(world)
        job = BucketRecovery(world.control, world.registry, clock)
        if not is_empty:
            await world.put(bucket, ObjectKey(b"key"), b"data")
        for _ in range(2):  # A second request marks the bucket again, which restarts the wait.
            await mark(world, bucket)
            await job.work()
            clock.seconds += ABANDONED_S - 1
            await job.work()
            assert (await world.registry.find(bucket.name)).is_deleting
        clock.seconds += 1
        await job.work()
        assert await world.registry.find(bucket.name) == (None if is_empty else bucket)

    run(story)


def test_a_stale_mark_deletes_nothing(run):
    """A coordinator that is cut off from etcd can still see a mark that was rolled back."""

    async def story(world):
        bucket = await world.bucket()
        await mark(world, bucket)
        (stale,) = await world.registry.deleting()
        await world.registry._swap(stale, bucket)
        with pytest.raises(OperationAborted):
            await world.registry.take_over_removal(stale, world.clock.now())
        await world.put(bucket, ObjectKey(b"key"), b"data")
        assert await world.registry.find(bucket.name) == bucket

    run(story)


def test_a_bucket_record_without_its_partition_is_reopened_after_a_rollback(run):
    async def story(world):
        existing = await world.bucket()
        lost = msgspec.structs.replace(existing, name="lost", bucket_id=bytes(16))
        await world.control.put(BUCKETS + "lost", _CODEC.encode(lost))
        with pytest.raises(NoSuchBucket):
            await world.put(lost, ObjectKey(b"key"), b"data")
        names = {"lost", existing.name, "deleted-since"}
        await RestoredBuckets(names, world.control, world.catalog, world.clock).work()
        assert not names
        await world.put(lost, ObjectKey(b"key"), b"data")

    run(story)
