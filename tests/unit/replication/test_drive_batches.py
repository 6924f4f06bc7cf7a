"""Concurrent calls of healing become batches, on local drives, on remote ones and on those of release 0.5.0."""

from __future__ import annotations

import asyncio
import hashlib
from collections import Counter
from contextlib import closing

import pytest

from objstore.model.errors import CorruptShard, ShardMissing
from objstore.model.instant import Instant
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Scheme
from objstore.operating_system.clock import SystemClock
from objstore.replication import drive_batches
from objstore.replication import drive_calls as calls
from objstore.replication.drive_batches import DriveBatches
from objstore.replication.drive_service import DriveService
from objstore.replication.remote_drive import RemoteDrive
from objstore.runtime.tasks import gather
from objstore.storage import (
    DriveIdentity,
    DriveSettings,
    NewShard,
    PosixDrive,
    ShardHeader,
    ShardId,
    format_drive,
)
from objstore.storage.drive import ShardRequest
from objstore.storage.layout import shard_path
from tests.kit.fakes.router_client import RouterClient, router_with

COUNT, SIZE = 40, 3_200


def make(number, fill=b""):
    data_id = DataId(hashlib.sha256(b"%d" % number).digest()[:16])
    header = ShardHeader(ShardId(data_id, 0, 0, 0), Scheme(1, 2), SIZE, SIZE)
    return NewShard(header, (fill or data_id) * (SIZE // 16))


SHARDS = [*map(make, range(COUNT))]
REQUESTS = [ShardRequest(shard.header.shard_id, SIZE) for shard in SHARDS]


class Counting(PosixDrive):
    counts: Counter

    async def write(self, shards):
        self.counts["write", len(shards)] += 1
        await super().write(shards)

    async def write_batch(self, shards):
        await super().write_batch(shards)
        self.counts["write_batch", len(shards)] += 1

    async def read_batch(self, requests, depth):
        self.counts["read_batch", len(requests)] += 1
        return await super().read_batch(requests, depth)


@pytest.fixture
def local(tmp_path, monkeypatch):
    monkeypatch.setattr("objstore.storage.new_files.is_copy_on_write", lambda _: False)
    format_drive(tmp_path, DriveIdentity("c", DriveId("d"), Instant(1)))
    settings = DriveSettings(reserve_bytes=0)
    drive = Counting.open(tmp_path, cluster_id="c", clock=SystemClock(), settings=settings)
    drive.counts = Counter()
    with closing(drive):
        yield drive


@pytest.fixture(params=["local", "remote", "0.5.0"])
def where(request):
    return request.param


@pytest.fixture
def drive(local, where):
    router = router_with(DriveService({DriveId("slot"): local}).register)
    for method in (calls.READ_BATCH, calls.WRITE_BATCH) if where == "0.5.0" else ():
        del router._bulk[method.name]
    return local if where == "local" else RemoteDrive(local.drive_id, RouterClient(router))


async def outcomes(awaitables):
    return await asyncio.gather(*awaitables, return_exceptions=True)


def test_concurrent_calls_reach_the_drive_as_one_batch(local, drive, where):
    async def story():
        batches = DriveBatches()
        await gather(batches.write(drive, shard) for shard in SHARDS)
        loaded = await gather(batches.load(drive, request) for request in REQUESTS)
        assert [NewShard(header, bytes(payload)) for header, payload in loaded] == SHARDS

    asyncio.run(story())
    batched = {("write_batch", COUNT): 1, ("read_batch", COUNT): 1}
    assert local.counts == ({("write", 1): COUNT} if where == "0.5.0" else batched)


def test_a_batch_is_limited_in_bytes(local, monkeypatch):
    monkeypatch.setattr(drive_batches, "BATCH_BYTES_MAX", 10 * SIZE)
    batches = DriveBatches()
    asyncio.run(gather(batches.write(local, shard) for shard in SHARDS))
    assert local.counts == {("write_batch", 10): 4}


def test_a_bad_shard_gets_its_own_error_and_fails_no_other(drive, tmp_path):
    async def story():
        batches = DriveBatches()
        await drive.write([make(5, fill=bytes(16))])
        written = await outcomes(batches.write(drive, shard) for shard in SHARDS)
        assert {n: type(one) for n, one in enumerate(written) if one} == {5: CorruptShard}
        shard_path(tmp_path, REQUESTS[1].shard_id).unlink()
        damaged = shard_path(tmp_path, REQUESTS[2].shard_id)
        damaged.write_bytes(damaged.read_bytes()[:-2] + b"xx")
        for read in (batches.verify, batches.load):
            found = await outcomes(read(drive, request) for request in REQUESTS)
            errors = {n: type(one) for n, one in enumerate(found) if isinstance(one, Exception)}
            assert errors == {1: ShardMissing, 2: CorruptShard}

    asyncio.run(story())


def test_a_batch_outlives_the_caller_that_started_it(local, monkeypatch):
    write_batch, started = local.write_batch, asyncio.Event()

    async def hang_once(shards):
        if not started.is_set():
            started.set()
            await asyncio.Event().wait()
        await write_batch(shards)

    async def story():
        batches = DriveBatches()
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(batches.write(local, shard)) for shard in SHARDS]
            await started.wait()
            tasks[0].cancel()

    monkeypatch.setattr(local, "write_batch", hang_once)
    asyncio.run(story())
    assert local.counts == {("write_batch", COUNT - 1): 1}
