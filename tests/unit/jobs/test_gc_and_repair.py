"""Garbage collection and repair, also while a drive is offline."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock, call

import anyio
import anyio.lowlevel
import msgspec
import pytest

from objstore.jobs import queue_scan
from objstore.jobs.cleanup import gc
from objstore.jobs.cleanup.gc import GarbageCollector, TrashPurger
from objstore.jobs.healing import repair
from objstore.jobs.healing.repair import Repairer
from objstore.jobs.healing.throttle import HealThrottle
from objstore.jobs.job import Job, JobState
from objstore.metadata.state_machine.commands import ForgetGarbage
from objstore.model.errors import CorruptShard, DriveUnavailable, QuorumNotReached
from objstore.model.instant import Instant
from objstore.model.names import DriveId, ObjectKey
from objstore.model.objects import Misplaced, Scheme
from objstore.s3.inputs import (
    AbortMultipartUploadInput,
    CompletedPart,
    CompleteMultipartUploadInput,
    CreateMultipartUploadInput,
    NewObject,
    UploadPartInput,
)
from objstore.storage.drive import DriveUsage
from objstore.storage.offline_drive import OfflineDrive
from tests.kit.fakes.memory_drive import MemoryDrive

BIG = b"x" * 10_000
KEY = ObjectKey(b"m")


# --- garbage -------------------------------------------------------------------------------------------------------


def collector_of(world, *, catalog=None, data=None):
    return GarbageCollector(catalog or world.catalog, data or world.store, world.ids, world.clock)


async def _collect(world):
    """Collect all garbage and empty the trash."""
    world.clock.at = Instant(world.clock.at + 1)
    collector = collector_of(world)
    while await collector.work() is JobState.BUSY:
        pass
    world.clock.at = Instant(world.clock.at + 10_000)
    await TrashPurger(world.drives, world.clock, retention_s=5, trusted_now=world.clock.now).work()


async def _upload(world, bucket, *parts):
    made = await world.uploads.create_multipart_upload(
        world.call(bucket), CreateMultipartUploadInput(bucket.name, KEY, NewObject())
    )
    done = []
    for number, data in parts:
        answer = await world.uploads.upload_part(
            world.call(bucket, world.body(data)),
            UploadPartInput(bucket.name, KEY, made.upload_id, number),
        )
        done.append(CompletedPart(number, answer.etag))
    return made.upload_id, done


async def _overwritten(world, bucket):
    await world.put(bucket, KEY, BIG)
    await world.put(bucket, KEY, b"small")


async def _deleted(world, bucket):
    await world.put(bucket, KEY, BIG)
    await world.delete(bucket, KEY)


async def _aborted(world, bucket):
    upload_id, _ = await _upload(world, bucket, (1, BIG), (2, BIG))
    await world.uploads.abort_multipart_upload(
        world.call(bucket), AbortMultipartUploadInput(bucket.name, KEY, upload_id)
    )


async def _replaced_and_left_out(world, bucket):
    """A part that was sent twice, and one that Complete does not name; then the object goes, too."""
    upload_id, done = await _upload(world, bucket, (1, BIG), (1, b"y" * 9_000), (2, BIG))
    await world.uploads.complete_multipart_upload(
        world.call(bucket),
        CompleteMultipartUploadInput(bucket.name, KEY, upload_id, (done[1],)),
    )
    await _collect(world)
    assert (
        world.files_count() == 9
    )  # three blocks in three copies: of the part that the object is made of
    await world.delete(bucket, KEY)


async def _bucket_deleted_with_open_upload(world, bucket):
    await _upload(world, bucket, (1, BIG))
    await world.delete_bucket(bucket)


@pytest.mark.parametrize(
    "waste",
    [_overwritten, _deleted, _aborted, _replaced_and_left_out, _bucket_deleted_with_open_upload],
)
def test_space_is_really_given_back(run, waste):
    """Whatever makes bytes useless, the files go (users lose disks to stores that forget)."""

    async def story(world):
        bucket = await world.bucket()
        await waste(world, bucket)
        assert world.files_count() > 0
        await _collect(world)
        assert world.files_count() == 0
        for drive in world.drives:
            assert drive._trash == {}
            usage = await drive.usage()
            assert usage.free_bytes == usage.total_bytes

    run(story, drives_count=3)


def test_running_download_survives_the_delete(run):
    """Deleted bytes rest in the trash for a while."""

    async def story(world):
        bucket = await world.bucket()
        await world.put(bucket, KEY, BIG)
        version = (await world.catalog.find(bucket, KEY)).version
        stream = await world.reader.open(bucket, version, 0, len(BIG))
        read = [bytes(await anext(stream))]
        await world.delete(bucket, KEY)
        world.clock.at = Instant(world.clock.at + 1)
        await collector_of(world).work()
        await TrashPurger(
            world.drives, world.clock, retention_s=60, trusted_now=world.clock.now
        ).work()
        read += [bytes(piece) async for piece in stream]
        assert b"".join(read) == BIG

    run(story)


def test_shards_go_before_the_row(run):
    """A crash in between repeats the delete; the other order would forget the shards for ever."""

    async def story(world):
        bucket = await world.bucket()
        await _deleted(world, bucket)
        world.clock.at = Instant(world.clock.at + 1)

        class Refusing:
            def __getattr__(self, name):
                return getattr(world.catalog, name)

            async def submit_to(self, _partition, command):
                assert isinstance(command, ForgetGarbage)
                assert world.files_count() == 0
                raise QuorumNotReached

        with pytest.raises(QuorumNotReached):
            await collector_of(world, catalog=Refusing()).work()
        assert len(await world.catalog.garbage(before_ms=2**50, limit=10)) == 1
        await collector_of(world).work()
        assert await world.catalog.garbage(before_ms=2**50, limit=10) == []

    run(story)


def test_what_was_deleted_while_the_clock_was_ahead_goes_today(run):
    """A machine that starts with a wrong date until it has asked for the time would keep the room for years."""

    async def story(world):
        bucket = await world.bucket()
        today = world.clock.at
        world.clock.at = Instant(today + 10**11)
        await _deleted(world, bucket)
        world.clock.at = today
        await collector_of(world).work()
        assert world.files_count() == 0

    run(story)


def test_drive_that_is_away_keeps_the_row(run):
    """Its shards are still there; they go when it comes back."""

    async def story(world):
        bucket = await world.bucket()
        await _deleted(world, bucket)
        world.drives[1].is_away = True
        await _collect(world)
        assert len(await world.catalog.garbage(before_ms=2**50, limit=10)) == 1
        assert [len(drive.files) for drive in world.drives] == [0, 3, 0]
        world.drives[1].is_away = False
        await _collect(world)
        assert await world.catalog.garbage(before_ms=2**50, limit=10) == []
        assert world.files_count() == 0

    run(story, drives_count=3)


def test_drive_that_stays_away_does_not_stop_the_collection(run, monkeypatch):
    """Every extent has a shard on the lost drive; the others must get all their space back nevertheless."""
    monkeypatch.setattr(gc, "_BATCH", 4)

    async def story(world):
        bucket = await world.bucket()
        for number in range(11):
            await world.put(bucket, b"k%d" % number, b"x" * 100)
            await world.delete(bucket, b"k%d" % number)
        world.drives[2].is_away = True
        await _collect(world)
        assert [len(drive.files) for drive in world.drives] == [0, 0, 11]
        world.drives[2].is_away = False
        await _collect(world)
        assert world.files_count() == 0

    run(story, drives_count=3)


def test_collector_is_patient_while_drives_are_away(run, monkeypatch):
    """It walks the whole queue again then, so it does that less often."""
    monkeypatch.setattr(queue_scan, "monotonic", lambda: 0.0)
    pauses = []

    async def sleep(_job, seconds):
        pauses.append(seconds)

    async def story(world):
        bucket = await world.bucket()
        await _deleted(world, bucket)
        world.clock.at = Instant(world.clock.at + 1)
        collector = collector_of(world)
        monkeypatch.setattr(Job, "pause", sleep)
        world.drives[0].is_away = True
        await collector.work()
        await collector.wait_for_work()
        world.drives[0].is_away = False
        await collector.work()
        await collector.wait_for_work()
        assert pauses == [60.0, 5.0]

    run(story)


class Counted:
    """Passes calls on, and counts those that go to the drives of an extent."""

    def __init__(self, inner):
        self._inner = inner
        self.calls_count = 0

    def __getattr__(self, name):
        self.calls_count += name in ("remove", "repair")
        return getattr(self._inner, name)


@pytest.mark.parametrize(("job_type", "five", "one"), [(GarbageCollector, 4, 1), (Repairer, 15, 3)])
def test_what_waits_for_a_drive_is_left_alone_until_it_is_back(
    run, monkeypatch, job_type, five, one
):
    """Else a store with a drive away for a day reads all that was written since, again and again."""
    monkeypatch.setattr(gc, "_BLOCKED_S", 0.0)
    monkeypatch.setattr(gc, "_IDLE_S", 0.0)
    monkeypatch.setattr(repair, "_IDLE_S", 0.0)

    async def story(world):
        bucket, drive, data = await world.bucket(), world.drives[2], Counted(world.store)
        away = OfflineDrive(drive.drive_id, "not mounted")
        job = collector_of(world, data=data)
        if job_type is Repairer:
            job = Repairer(world.catalog, world.ids, world.clock)
            job.heal_throttle = HealThrottle.at_full_speed()
            job.serve(data)

        async def tried_after(puts_count, after=away):
            # What is collected was written before the drive went, what is repaired since.
            world.places[drive.drive_id] = away if job_type is Repairer else drive
            for _ in range(puts_count):
                world.clock.at = Instant(world.clock.at + 1)
                await world.put(bucket, world.ids.op() if job_type is Repairer else KEY, BIG)
            world.places[drive.drive_id] = after
            await job.wait_for_work()
            data.calls_count = 0
            assert await job.work() is JobState.IDLE
            return data.calls_count

        # The last one that waits is tried each time: a drive that is only full, or hangs, is not seen to be back.
        assert [await tried_after(count) for count in (5, 0, 1, 0)] == [five, one, 2 * one, one]
        assert [await tried_after(0, drive), await tried_after(0, drive)] == [five + one, 0]

    run(story, drives_count=3)


def test_what_waits_for_a_drive_that_hung_goes_on_soon(run, monkeypatch):
    """It was in its place all the time; a long rest would leave everything one loss nearer to its end."""
    hours = iter(range(1_000))
    monkeypatch.setattr(queue_scan, "monotonic", lambda: next(hours) * 3_600.0)
    monkeypatch.setattr(repair, "_IDLE_S", 0.0)
    pauses = []

    async def pause(_job, seconds):
        pauses.append(seconds)

    monkeypatch.setattr(Job, "pause", pause)

    async def story(world):
        bucket, repairer = await world.bucket(), repairer_of(world)
        world.drives[2].is_away = True
        for _ in range(5):
            world.clock.at = Instant(world.clock.at + 1)
            await world.put(bucket, world.ids.op(), b"x" * 100)
        left = []
        for is_away in (True, True, False, False):
            world.drives[2].is_away = is_away
            await repairer.work()
            await repairer.wait_for_work()
            left.append(len(await world.catalog.repairs(limit=10)))
        assert left == [5, 5, 4, 0]

    run(story, drives_count=3)


# --- trash -----------------------------------------------------------------------------------------------------------


def test_purger_passes_over_drives_that_are_offline(run):
    """The order of drives must not decide who gets space back; what is too young stays."""

    async def story(world):
        bucket = await world.bucket()
        await _deleted(world, bucket)
        world.clock.at = Instant(world.clock.at + 1)
        await collector_of(world).work()
        drives = [OfflineDrive(DriveId("lost"), "no mount"), *world.drives]
        purger = TrashPurger(drives, world.clock, retention_s=10, trusted_now=world.clock.now)
        world.clock.at = Instant(world.clock.at + 10_000)
        assert await purger.work() is JobState.IDLE
        assert len(world.drives[0]._trash) == 3
        world.clock.at = Instant(world.clock.at + 1)
        await purger.work()
        assert world.drives[0]._trash == {}

    run(story)


@pytest.mark.parametrize(("retention_s", "pause_s"), [(0.0, 1.0), (20.0, 10.0), (86_400.0, 300.0)])
def test_purger_looks_again_in_time(monkeypatch, retention_s, pause_s):
    """A short retention is kept nearly to the second, a long one costs no work."""
    pauses = []

    async def sleep(_job, seconds):
        pauses.append(seconds)

    monkeypatch.setattr(Job, "pause", sleep)
    purger = TrashPurger([], None, retention_s=retention_s, trusted_now=None)
    purger.are_drives_asleep = lambda: False
    anyio.run(purger.wait_for_work)
    assert sum(pauses) == pytest.approx(pause_s)


@pytest.mark.parametrize(
    ("usage", "is_purged"),
    [
        (DriveUsage(1000, 500, 100, 100, 50, 1), False),
        (DriveUsage(1000, 50, 100, 100, 50, 1), True),
        (DriveUsage(1000, 500, 100, 100, 0, 1), True),
    ],
)
def test_full_drive_gives_up_its_trash_between_two_runs(monkeypatch, usage, is_purged):
    """Small objects write no shard, so nothing else would free the space for them."""
    monkeypatch.setattr(Job, "pause", AsyncMock())
    drive = Mock(usage=AsyncMock(return_value=usage), purge_trash=AsyncMock())
    purger = TrashPurger([drive], Mock(now=lambda: 60_000), retention_s=3600, trusted_now=None)
    purger.are_drives_asleep = lambda: False
    anyio.run(purger.wait_for_work)
    assert drive.purge_trash.call_args == (call(55_000) if is_purged else None)


# --- repair ----------------------------------------------------------------------------------------------------------


def repairer_of(world):
    repairer = Repairer(world.catalog, world.ids, world.clock)
    repairer.heal_throttle = HealThrottle.at_full_speed()
    repairer.serve(world.store)
    return repairer


def test_shard_that_was_not_written_is_made_later(run):
    """A write that succeeded with a drive away is in the queue, durably, until it is whole."""

    async def story(world):
        bucket = await world.bucket()
        world.drives[2].is_away = True
        await world.put(bucket, KEY, b"x" * 100)
        extent = (await world.catalog.find(bucket, KEY)).version.body.extent
        assert extent.misplaced == (Misplaced(0, 2, None),)
        repairer = repairer_of(world)
        assert await repairer.work() is JobState.IDLE
        assert len(await world.catalog.repairs(limit=10)) == 1
        world.drives[2].is_away = False
        await repairer.work()
        assert await world.catalog.repairs(limit=10) == []
        assert len(world.drives[2].files) == 1
        assert (await world.catalog.find(bucket, KEY)).version.body.extent.misplaced == ()

    run(story, drives_count=3)


def test_a_drive_replaced_before_a_repair_is_recorded_is_repaired_again(run):
    """The record says that the shard is there, and the drive that it was written to is not."""

    async def story(world):
        bucket = await world.bucket()
        world.drives[2].is_away = True
        await world.put(bucket, KEY, b"x" * 100)
        world.drives[2].is_away = False
        new = MemoryDrive(DriveId("new"), world.clock)

        class Late:
            def __getattr__(self, name):
                return getattr(world.catalog, name)

            async def submit_to(self, partition, command):
                world.places["d2"] = new
                return await world.catalog.submit_to(partition, command)

        repairer = Repairer(Late(), world.ids, world.clock)
        repairer.heal_throttle = HealThrottle.at_full_speed()
        repairer.serve(world.store)
        await repairer.work()
        assert [report[2] for report in world.damage] == [2]
        repairer.report_damage(*world.damage[0])
        await repairer.work()
        assert len(new.files) == 1

    run(story, drives_count=3)


def test_extents_that_wait_do_not_keep_others_waiting(run, monkeypatch):
    """More extents than a batch wait for one drive; those behind them can be mended at once."""
    monkeypatch.setattr(repair, "_BATCH", 2)

    async def story(world):
        bucket = await world.bucket()
        for away, keys in ((2, 5), (1, 3)):
            world.drives[away].is_away = True
            for number in range(keys):
                await world.put(bucket, b"%d-%d" % (away, number), b"x" * 100)
                world.clock.at = Instant(world.clock.at + 1)
            world.drives[away].is_away = False
        world.drives[2].is_away = True
        repairer = repairer_of(world)
        while await repairer.work() is JobState.BUSY:
            pass
        left = await world.catalog.repairs(limit=100)
        assert sorted(item.key for _, item in left) == [b"2-%d" % number for number in range(5)]

    run(story, drives_count=3)


def test_what_has_lost_most_is_repaired_first(run, monkeypatch):
    """A second drive may fail while the shards of the first one are made again; the rest leaves half of the time to clients."""

    async def story(world):
        world.store.copied_bytes_max = 0  # five shards of everything
        bucket, repaired = await world.bucket(), []
        for key, away in ((b"short", [1]), (b"last", [1, 2])):
            for number in away:
                world.drives[number].is_away = True
            await world.put(bucket, key, b"x" * 100)
        for drive in world.drives:
            drive.is_away = False
        repairer = repairer_of(world)

        async def pause(_job, _seconds):
            repaired.append("pause")

        async def note(_data, _partition, item):
            repaired.append(item.key)

        monkeypatch.setattr(Job, "pause", pause)
        monkeypatch.setattr(repairer, "_repair", note)
        await repairer.work()
        assert repaired == [b"last", "pause", b"short", "pause"]

    run(story, drives_count=5, scheme=Scheme(2, 3))


def test_part_of_an_open_upload_is_repaired(run):
    """The row to change is the part's."""

    async def story(world):
        bucket = await world.bucket()
        world.drives[2].is_away = True
        upload_id, _ = await _upload(world, bucket, (1, BIG))
        world.drives[2].is_away = False
        await repairer_of(world).work()
        (part,) = await world.catalog.find_parts(bucket, KEY, upload_id, [1])
        assert part.body.extent.misplaced == ()
        assert await world.catalog.repairs(limit=10) == []

    run(story, drives_count=3)


def test_damage_that_a_reader_met_is_mended(run, monkeypatch):
    """The download is right, and the bad shard is replaced from the others."""
    monkeypatch.setattr(repair, "_IDLE_S", 600.0)

    async def story(world):
        bucket = await world.bucket()
        await world.put(bucket, KEY, b"x" * 100)
        (name,) = world.drives[0].files
        whole = world.drives[0].files[name]
        world.drives[0].files[name] = whole[:-1] + b"\xff"
        assert await world.get(bucket, KEY) == b"x" * 100
        repairer = repairer_of(world)
        for report in world.damage:
            repairer.report_damage(*report)
        with anyio.fail_after(300):
            await repairer.wait_for_work()
        await repairer.work()
        assert world.drives[0].files[name] == whole

    run(story, drives_count=3)


def test_only_damage_is_noted_and_not_without_bound(run, monkeypatch):
    """A drive that is away is no damage; and every further read reports what was left out."""
    monkeypatch.setattr(repair, "_DAMAGED_MAX", 2)

    async def story(world):
        bucket = await world.bucket()
        await world.put(bucket, KEY, BIG)
        extent = (await world.catalog.find(bucket, KEY)).version.body.extent
        repairer = Repairer(world.catalog, world.ids, world.clock)
        assert await repairer.work() is JobState.IDLE
        repairer.report_damage(extent, 0, 0, DriveUnavailable("away"))
        assert repairer._damaged == {}
        for block in range(3):
            repairer.report_damage(extent, block, 0, CorruptShard("bad"))
        assert len(repairer._damaged) == 2

    run(story)


def test_hopeless_damage_does_not_stay_in_the_way(run):
    """Too little is left to rebuild it: the job logs that, and goes on with the rest at once."""

    async def story(world):
        bucket = await world.bucket()
        await world.put(bucket, b"lost", b"x" * 100)
        await world.put(bucket, b"hurt", b"y" * 100)
        lost = (await world.catalog.find(bucket, b"lost")).version.body.extent
        hurt = (await world.catalog.find(bucket, b"hurt")).version.body.extent
        for drive in world.drives:
            for name in list(drive.files):
                if lost.data_id.hex() in name:
                    del drive.files[name]
        (name,) = world.drives[0].files
        del world.drives[0].files[name]
        repairer = repairer_of(world)
        repairer.report_damage(hurt, 0, 0, CorruptShard("bad"))
        repairer.report_damage(lost, 0, 0, CorruptShard("bad"))
        await repairer.work()
        assert name in world.drives[0].files

    run(story, drives_count=3)


def test_waiting_without_news_ends(monkeypatch, run):
    """The queue is looked at now and then although nobody reports damage."""
    monkeypatch.setattr(repair, "_IDLE_S", 0.0)

    async def story(world):
        with anyio.fail_after(600):
            await repairer_of(world).wait_for_work()

    run(story)


def test_repair_that_fails_for_now_keeps_what_is_known(run):
    """An extent whose other copies cannot be reached stays as it is recorded."""

    async def story(world):
        bucket = await world.bucket()
        world.drives[2].is_away = True
        await world.put(bucket, KEY, b"x" * 100)
        for drive in world.drives:
            drive.is_away = True
        await repairer_of(world).work()
        ((_, item),) = await world.catalog.repairs(limit=10)
        assert item.extent.misplaced == (Misplaced(0, 2, None),)
        assert msgspec.structs.asdict(item.extent)["size"] == 100
        assert isinstance(world.drives[0], MemoryDrive)

    run(story, drives_count=3)
