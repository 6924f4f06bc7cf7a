"""The lifecycle jobs on a real catalog file, with the failures that must not stall them or lose data."""

from __future__ import annotations

import asyncio
import contextlib
import os

import apsw
import pytest
from msgspec.structs import replace

from objstore.jobs.job import JobState
from objstore.jobs.lifecycle.due_actions import LifecycleContext, LifecycleJob, lifecycle_gauges
from objstore.jobs.lifecycle.transitions import TransitionJob
from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.state_machine.commands import (
    ApplyLifecycle,
    ApplySettings,
    BeginSnapshot,
    CloseShard,
    DropShard,
    OpenShard,
    RaiseFence,
    SetVersioning,
    TransitionVersion,
)
from objstore.metadata.state_machine.lifecycle_walk import WALK_ROWS
from objstore.model.buckets.settings import BucketSettings
from objstore.model.errors import DriveUnavailable, StorageFull, UpgradeIncomplete
from objstore.model.instant import MS_PER_DAY
from objstore.model.lifecycle.rules import Expiration, Lifecycle, NoncurrentAction, Rule, Transition
from objstore.model.objects import Scheme, Versioning
from objstore.service.ports import Ids
from tests.kit.catalogues.commands import CommandKit, bucket_record

EXPIRE = Rule("expire", expiration=Expiration(days=1))
REDUCE = Rule("reduce", transitions=(Transition("REDUCED_REDUNDANCY", days=1),))
SIZE = 200_000


class Bucket:
    def __init__(self, catalog, number, spread):
        self.catalog, self.record = catalog, bucket_record(number, spread=spread)
        self.kit = CommandKit(self.record.bucket_id)
        self.revision = 0

    async def everywhere(self, kind, **fields):
        await self.catalog.submit_all(
            self.record, kind, op_id=self.kit.next_id(), at=self.kit.at, **fields
        )

    async def set_rules(self, *rules):
        self.revision += 1
        settings = BucketSettings(self.revision, lifecycle=Lifecycle(rules) if rules else None)
        await self.everywhere(ApplySettings, settings=settings)

    async def put(self, *keys, size=0):
        kit = self.kit
        commands = [kit.put_extent(key, size) if size else kit.put(key, b"v") for key in keys]
        await asyncio.gather(
            *(self.catalog.submit(self.record, c.version.key, c) for c in commands)
        )

    async def version(self, key):
        return (await self.catalog.find(self.record, key)).version

    async def count(self):
        return (await self.catalog.usage(self.record)).versions


class World:
    """The job's clock and catalog. `before` sees each of its commands, and may raise."""

    def __init__(self, catalog, path):
        self.catalog, self.path, self.due = catalog, path, catalog.due
        self.at = 1_000_000
        self.commands = []
        self.before = None
        self.context = LifecycleContext(
            Ids(os.urandom),
            self,
            self.now,
            lambda _: asyncio.sleep(0, result=False),
            lambda: asyncio.sleep(0, result=False),
        )
        self.job = LifecycleJob(self, self.context)
        self.data = Data()
        self.transitions = TransitionJob(self, self.data, self.context)

    def now(self):
        return self.at

    def monotonic_s(self):
        return self.at / 1000

    async def submit_to(self, partition, command):
        self.commands.append(command)
        if self.before:
            await self.before(partition, command)
        return await self.catalog.submit_to(partition, command)

    async def bucket(self, number, *rules, spread=1):
        bucket = Bucket(self.catalog, number, spread)
        await bucket.everywhere(OpenShard)
        if rules:
            await bucket.set_rules(*rules)
        return bucket

    async def run(self, days=0.0):
        self.at += int(days * MS_PER_DAY)
        while JobState.BUSY in (await self.job.work(), await self.transitions.work()):
            continue

    def execute(self, statement):
        with contextlib.closing(apsw.Connection(str(self.path))) as connection:
            connection.set_busy_timeout(60_000)
            return connection.execute(statement).fetchall()

    def gauges(self):
        return {
            g.name.removeprefix("objstore_lifecycle_"): g.read()
            for g in lifecycle_gauges(self.context, [self.job])
        }


class Data:
    """A data store without bytes, which records the copies that it holds."""

    def __init__(self):
        self.copies, self.error, self.is_degraded, self.writes = [], None, False, 0
        self.has_links, self.fallbacks = None, self

    def is_usable(self, _scheme):
        return not self.is_degraded

    def is_reduced(self, extent):
        return extent.scheme.m == 1

    def scheme_of(self, _size, *, is_reduced):
        return Scheme(2, 1) if is_reduced else Scheme(1, 2)

    async def read(self, _extent, _start, length):
        yield bytes(length)

    async def write(self, data_id, part, source, *, is_reduced, copy_of, **options):
        assert (copy_of, options["may_fall_back"]) == (None, False)
        self.writes += 1
        if self.error:
            raise self.error
        extent = CommandKit(bytes(16)).extent(source.size, part=part)
        self.copies.append(
            replace(extent, data_id=data_id, scheme=self.scheme_of(0, is_reduced=is_reduced))
        )
        return self.copies[-1]

    async def discard(self, extent):
        self.copies.remove(extent)

    def lives(self):
        return {}

    def report_replaced(self, extent, _before):
        assert extent in self.copies


@pytest.fixture
def play(tmp_path):
    def play_story(story):
        async def main():
            path = tmp_path / "catalog.sqlite"
            async with CatalogStore(path, on_fatal=print) as store:
                await story(World(SqlCatalog([store]), path))

        asyncio.run(main())

    return play_story


def keys(count):
    return [b"%05d" % number for number in range(count)]


def test_cost_follows_what_is_due(play):
    async def story(world):
        plain, ruled = await world.bucket(1), await world.bucket(2, EXPIRE, spread=32)
        await plain.put(*keys(50))
        assert world.execute("SELECT count(*) FROM due WHERE kind=0") == [(0,)]
        await ruled.put(*keys(50))
        await world.run()
        world.commands.clear()
        await world.run(days=1)
        assert world.commands == []
        await world.run(days=1)
        assert (len(world.commands), await plain.count(), await ruled.count()) == (50, 50, 0)
        assert world.execute("SELECT count(*) FROM due") == [(0,)]
        assert world.gauges()["actions"]["expire"] == (await world.job.status()).done == 50

    play(story)


def test_a_walk_continues_after_a_restart(play):
    async def begin(world):
        bucket = await world.bucket(1)
        await bucket.put(*keys(2 * WALK_ROWS + 1))
        await bucket.set_rules(EXPIRE)
        assert await world.job.work() is JobState.BUSY
        assert world.execute("SELECT count(*) FROM due WHERE kind=0") == [(WALK_ROWS,)]

    async def finish(world):
        await world.run()
        assert len(world.commands) == 2
        await world.run(days=2)
        assert await Bucket(world.catalog, 1, 1).count() == 0

    play(begin)
    play(finish)


def test_a_backlog_does_not_delay_a_small_bucket(play):
    async def story(world):
        large, small = await world.bucket(1, EXPIRE), await world.bucket(2, EXPIRE)
        await large.put(*keys(100))
        await small.put(b"k")
        await world.run()
        world.at += 2 * MS_PER_DAY
        world.job.page_size = 20
        await world.job.work()
        assert (await large.count(), await small.count()) == (90, 0)
        assert (await world.job.status()).left == 90
        assert world.gauges()["backlog"] == {"lifecycle": 101}
        assert world.gauges()["lag_seconds"] == {"lifecycle": 1000}

    play(story)


def test_a_damaged_row_is_reported_and_stalls_nothing(play):
    async def story(world):
        bucket = await world.bucket(1)
        await bucket.everywhere(SetVersioning, versioning=Versioning.ENABLED)
        await bucket.put(b"a", b"bad", b"c")
        world.execute("UPDATE objects SET record=zeroblob(40) WHERE key=CAST('bad' AS BLOB)")
        await bucket.set_rules(replace(EXPIRE, noncurrent_expiration=NoncurrentAction(days=1)))
        await world.run()
        assert "retried in 60 minutes" in (await world.job.status()).error
        await bucket.put(b"bad")
        await world.run(days=2)
        await world.run(days=2)
        assert await bucket.count() == 1
        assert world.gauges()["postponed"] == {"lifecycle": 3}

    play(story)


@pytest.mark.parametrize("steps", [[CloseShard], [CloseShard, DropShard]])
def test_a_bucket_that_is_deleted_meanwhile_stalls_nothing(play, steps):
    async def story(world):
        doomed, other = (
            await world.bucket(1, Rule("abort", abort_upload_days=1)),
            await world.bucket(2, EXPIRE),
        )
        await world.catalog.submit(doomed.record, b"k", doomed.kit.create_upload(b"k"))
        await other.put(b"k")
        pending = list(steps)

        async def delete(_partition, command):
            while pending and command.bucket_id == doomed.record.bucket_id:
                await doomed.everywhere(pending.pop(0))

        world.before = delete
        await world.run(days=2)
        assert (await other.count(), world.job.postponed) == (0, 0)
        assert world.execute("SELECT count(*) FROM due") == [(0,)]

    play(story)


def test_an_unavailable_partition_delays_only_itself(play):
    async def story(world):
        bucket = await world.bucket(1, EXPIRE, spread=2)
        await bucket.put(*keys(20))
        await world.run()
        down = partitions_of(bucket.record.bucket_id, 2)[0]

        async def fail(partition, _command):
            if partition == down:
                raise DriveUnavailable("no leader")

        world.before = fail
        with pytest.raises(DriveUnavailable):
            await world.run(days=2)
        waiting = [key for key in keys(20) if partition_of(bucket.record.bucket_id, 2, key) == down]
        assert 0 < await bucket.count() == len(waiting) < 20
        world.before = None
        await world.run()
        assert await bucket.count() == 0

    play(story)


def test_a_library_error_postpones_one_entry(play):
    async def story(world):
        bucket = await world.bucket(1, EXPIRE)
        await bucket.put(b"a", b"b")

        async def fail(_partition, command):
            if isinstance(command, ApplyLifecycle) and command.key == b"a":
                raise apsw.IOError("disk")

        world.before = fail
        await world.run(days=2)
        assert await bucket.count() == 1
        assert "IOError" in (await world.job.status()).error
        world.before = None
        await world.run(days=0.05)
        assert (await bucket.count(), (await world.job.status()).error) == (0, "")

    play(story)


@pytest.mark.parametrize("change", ["overwrite", "remove rule", "fence"])
def test_a_change_during_a_transition_discards_the_copy(play, change):
    async def story(world):
        bucket = await world.bucket(1, REDUCE)
        await bucket.put(b"k", size=SIZE)

        async def interfere(partition, command):
            if not isinstance(command, TransitionVersion):
                return
            bucket.kit.at = world.at
            if change == "overwrite":
                await bucket.put(b"k", size=SIZE)
            elif change == "remove rule":
                await bucket.set_rules()
            else:
                await world.catalog.submit_to(
                    partition, bucket.kit.make(RaiseFence, stamp=world.at + 1)
                )

        world.before = interfere
        await world.run(days=2)
        version = await bucket.version(b"k")
        assert (version.storage_class, version.body.extent.scheme) == ("STANDARD", Scheme(1, 2))
        assert any(isinstance(command, TransitionVersion) for command in world.commands)
        assert world.data.copies == []

    play(story)


def test_a_transition_with_an_unknown_outcome_keeps_its_copy(play):
    async def story(world):
        bucket = await world.bucket(1, REDUCE)
        await bucket.put(b"k", size=SIZE)

        async def lose_the_response(partition, command):
            if isinstance(command, TransitionVersion):
                await world.catalog.submit_to(partition, command)
                raise DriveUnavailable("the outcome is unknown")

        world.before = lose_the_response
        await world.run(days=2)
        assert world.data.copies == [(await bucket.version(b"k")).body.extent]

    play(story)


@pytest.mark.parametrize("versioning", list(Versioning))
def test_an_object_whose_transition_keeps_failing_still_expires(play, versioning):
    async def story(world):
        bucket = await world.bucket(1, replace(REDUCE, expiration=Expiration(days=5)))
        await bucket.everywhere(SetVersioning, versioning=versioning)
        await bucket.put(b"k", size=SIZE)
        world.data.error = StorageFull("full")
        await world.run(days=2)
        assert (await bucket.count(), world.transitions.postponed) == (1, 1)
        await world.run(days=4)
        assert (await world.catalog.usage(bucket.record)).objects == 0
        assert await bucket.count() == (versioning is Versioning.ENABLED)

    play(story)


def test_a_transition_waits_for_the_drives_that_its_class_needs(play):
    async def story(world):
        bucket = await world.bucket(1, REDUCE)
        await bucket.put(b"a", b"b", size=SIZE)
        world.data.is_degraded = True
        await world.run(days=2)
        assert (world.data.writes, world.data.copies) == (0, [])
        assert "offline or full" in (await world.transitions.status()).error
        world.data.is_degraded = False
        await world.run(days=0.01)
        assert [
            (await bucket.version(key)).body.extent for key in (b"a", b"b")
        ] == world.data.copies

    play(story)


def test_idle_jobs_poll_rarely_until_one_finds_work(play):
    async def story(world):
        async def pause(seconds):
            world.at += int(seconds * 1000)

        async def waits():
            found = []
            for job in (world.job, world.transitions):
                job.pause, before = pause, world.at
                await job.wait_for_work()
                found.append((world.at - before) / 1000)
            return found

        assert await waits() == [8, 40]
        await world.bucket(1, EXPIRE)
        await world.run()
        assert await waits() == [1, 1]

    play(story)


def test_a_snapshot_during_the_copy_keeps_the_old_data(play):
    async def story(world):
        bucket = await world.bucket(1, REDUCE)
        await bucket.put(b"key", size=SIZE)
        before = await bucket.version(b"key")

        async def is_enabled(_bucket_id):
            return True

        async def take_snapshot(_partition, command):
            if type(command) is TransitionVersion:
                await bucket.everywhere(BeginSnapshot, snapshot=7, name="", holds_writes=False)

        world.context.keeps_snapshots, world.before = is_enabled, take_snapshot
        await world.run(days=3)
        assert await bucket.version(b"key") == replace(before, storage_class="REDUCED_REDUNDANCY")
        assert (
            await world.catalog.find(replace(bucket.record, snapshot=7), b"key")
        ).version == before
        assert (world.data.writes, world.data.copies) == (1, [])

    play(story)


def test_a_transition_waits_until_all_nodes_can_keep_snapshots(play):
    async def story(world):
        bucket = await world.bucket(1, REDUCE)
        await bucket.put(b"key", size=SIZE)

        async def refuse(_bucket_id):
            raise UpgradeIncomplete("an old node")

        world.context.keeps_snapshots = refuse
        await world.run(days=3)
        assert (await bucket.version(b"key")).storage_class == "STANDARD"
        assert "an old node" in (await world.transitions.status()).error

    play(story)
