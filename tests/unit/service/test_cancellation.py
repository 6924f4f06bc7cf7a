"""Cleanup on the write path finishes although its request is cancelled, once or repeatedly."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.model.names import DataId
from objstore.model.objects import BucketRecord, Quota
from objstore.replication.background import Background
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.quotas.writes_in_flight import WritesInFlight
from objstore.service.writes.command_pipeline import CommandPipeline
from tests.kit.catalogues.commands import CommandKit, bucket_record

pytestmark = pytest.mark.parametrize("cancels", [1, 3])

ANY_BUCKET = BucketRecord("box", bytes(16), "", "", 0, "")
DATA_ID = DataId(b"\x05" * 16)


class Gate:
    """Holds a cleanup step until the test has cancelled the request."""

    def __init__(self):
        self.reached, self.opened = asyncio.Event(), asyncio.Event()
        self.passed = 0

    def before(self, step):
        async def held(*arguments, **named):
            self.reached.set()
            await self.opened.wait()
            result = await step(*arguments, **named)
            self.passed += 1
            return result

        return held

    async def cancel_at(self, request, cancels):
        task = asyncio.get_running_loop().create_task(request)
        await self.reached.wait()
        for _ in range(cancels):
            task.cancel()
            for _ in range(10):
                await asyncio.sleep(0)
        self.opened.set()
        assert not task.done()
        await asyncio.wait([task])
        assert task.cancelled()
        assert self.passed


async def fail(*_):
    raise KeyError


@pytest.mark.parametrize("failing_step", ["read_into", "finish"])
def test_failed_upload_cancelled_during_cleanup_leaves_no_shards(run, cancels, failing_step):
    async def story(world):
        gate, body = Gate(), world.body(b"x" * 10_000)
        drive, step = world.drives[0], getattr(body, failing_step)
        drive.delete = gate.before(drive.delete)

        async def fail_after_first_block(*arguments):
            await asyncio.sleep(0.01)
            return await (fail if world.files_count() else step)(*arguments)

        async def upload():
            async with world.ingest.taken(ANY_BUCKET, body, DATA_ID):
                pytest.fail("the body was accepted")

        setattr(body, failing_step, fail_after_first_block)
        await gate.cancel_at(upload(), cancels)
        assert world.files_count() == 0

    run(story, block_bytes=1024)


def test_account_quota_cancelled_during_release_still_releases(run, cancels):
    async def story(world):
        gate, writes = Gate(), WritesInFlight(ask_others=None)
        proxy = SimpleNamespace(begin=writes.begin, end=gate.before(writes.end))
        quotas = AccountQuotas(lambda _: Quota(100), world.registry, world.catalog, proxy)
        bucket = await world.bucket()
        await gate.cancel_at(quotas.reserve(bucket, 1, fail), cancels)
        assert await writes.begin(bucket.owner, "next", 0) == (0, 0)

    run(story)


def test_spread_write_cancelled_during_release_still_releases(run, cancels):
    async def story(world):
        gate, writes = Gate(), WritesInFlight(ask_others=None)
        writes.end = gate.before(writes.end)
        catalog = CommandPipeline(
            world.plain_catalog, FeatureGate(world.control), world.ids, writes
        )
        catalog.partition_states = fail
        bucket = replace(bucket_record(1), spread=4)
        command = replace(CommandKit(bucket.bucket_id).put(b"k"), quota=Quota(100))
        await gate.cancel_at(catalog.submit(bucket, b"k", command), cancels)
        assert await writes.begin(f"bucket/{bucket.bucket_id.hex()}", "next", 0) == (0, 0)

    run(story)


def test_data_store_cancelled_while_closing_waits_for_its_tasks(cancels):
    async def story():
        gate = Gate()

        async def write():
            while not gate.passed:
                try:
                    await gate.before(asyncio.sleep)(0)
                except asyncio.CancelledError:
                    continue

        async def use():
            async with Background() as tasks:
                tasks.start(write)
                await asyncio.sleep(0)

        await gate.cancel_at(use(), cancels)

    asyncio.run(story())
