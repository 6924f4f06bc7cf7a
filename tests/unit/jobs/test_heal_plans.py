"""The plans of a rebuild: their order, their seeks and their memory, and that no interruption loses an extent."""

from __future__ import annotations

import asyncio
import random
import shutil
from contextlib import suppress

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.jobs.healing import checkpoint as heal_checkpoint
from objstore.jobs.healing import engine as healing
from objstore.jobs.healing import sorted_extents
from objstore.jobs.healing.checkpoint import Urgency
from objstore.jobs.healing.engine import HealingNodes
from objstore.jobs.healing.rebuild import Rebuilder, mark_for_rebuild, marked_for_rebuild
from objstore.jobs.healing.sorted_extents import SortedExtents, disk_key
from objstore.metadata.sqlite import reference_scan_by_page as reference_pages
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.errors import CorruptRecord, DriveUnavailable, ObjstoreError
from objstore.model.instant import Instant
from objstore.model.names import DataId, DriveId, linked_data_id
from objstore.model.objects import Extent, Scheme
from objstore.storage import DriveSettings, PosixDrive
from objstore.storage.layout import DriveIdentity, format_drive
from tests.http.conftest import Clock
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.hashed_keys import BUCKET, PARTITION, fill, opened, puts, submit
from tests.kit.fakes.catalog_disk import catalog_disk
from tests.kit.waiting import until
from tests.needs import require

COUNT = 4_000
EXTENTS = COUNT // 4
SLOT, FIRST, SECOND, THIRD = map(DriveId, ("slot", "first", "second", "third"))


class Crash(BaseException):
    """The coordinator stops without saving anything."""


class Store:
    """A catalog file, and a data store in which each block has a shard in `SLOT`. Half of them also have one on `THIRD`."""

    version = 1

    def __init__(self, catalog, control, drives):
        self.catalog, self.control, self.drives = catalog, control, drives
        self.locations = self
        self.online = {SLOT, FIRST, SECOND, THIRD}
        self.repaired = []
        self.before_read = self.before_repair = lambda _: None

    def homes(self, block, _ring_version, _width):
        return [SLOT, FIRST, THIRD if sum(block) % 2 else SECOND]

    async def catch_up(self, _ring_version):
        pass

    def lives(self):
        return {drive: drive for drive in self.online}

    async def scan(self, request):
        self.before_read(request.partitions[0] if request.step else None)
        return await self.catalog.scan(request)

    async def readable(self, partition, after, *, limit):
        self.before_read(partition)
        return await self.catalog.readable(partition, after, limit=limit)

    async def repair(self, extent, _block, *, expected):
        assert list(expected) == [SLOT]
        if (error := self.before_repair(extent)) is not None:
            raise error
        self.repaired.append(extent.data_id)
        return ()

    def coordinator(self):
        nodes = HealingNodes(scratch=lambda: self.drives)
        return Rebuilder(self.control, self, self, None, nodes=nodes, pause=self.pause)

    async def pause(self, _seconds):
        pass

    async def attempt(self):
        with suppress(ObjstoreError, BaseExceptionGroup, Crash):
            await self.coordinator().work()

    async def data_ids(self):
        references, _ = await self.catalog.readable(PARTITION, None, limit=2 * COUNT)
        return sorted(one.extent.data_id for one in references)

    def crash_after(self, count):
        def check(_extent):
            if len(self.repaired) == count:
                self.before_repair = lambda _: None
                raise Crash

        self.before_repair = check

    def fail_reads_after(self, count):
        """Let one read of the partition with the objects fail."""
        reads = iter(range(count, -1, -1))

        def check(partition):
            if partition == PARTITION and next(reads, None) == 0:
                raise DriveUnavailable("the partition has no leader")

        self.before_read = check


@pytest.fixture(scope="module")
def filled(tmp_path_factory):
    path = tmp_path_factory.mktemp("filled") / "catalog.sqlite"
    asyncio.run(fill(path, COUNT))
    return path


@pytest.fixture
def path(filled, tmp_path):
    require("descriptors")
    return shutil.copy(filled, tmp_path / "catalog.sqlite")


@pytest.fixture
def with_drive(tmp_path, monkeypatch):
    """Give a function that runs a story with a drive for scratch files. A chunk holds about 100 entries."""
    monkeypatch.setattr(sorted_extents, "CHUNK_BYTES", 20_000)
    monkeypatch.setattr(sorted_extents, "_BLOCK_BYTES", 2_000)
    directory = tmp_path / "drive"
    format_drive(directory, DriveIdentity("store", SLOT, Instant(1)))

    async def main(story):
        settings = DriveSettings(reserve_bytes=0)
        drive = PosixDrive.open(directory, cluster_id="store", clock=Clock(), settings=settings)
        try:
            await story(drive)
        finally:
            drive.close()

    return lambda story: asyncio.run(main(story))


@pytest.fixture
def play(path, with_drive, monkeypatch):
    monkeypatch.setattr(healing, "_SAVE_EVERY_S", 0.0)
    monkeypatch.setattr(healing, "_ROUND_EXTENTS_MAX", 50)
    monkeypatch.setattr(reference_pages, "STEP_ITEMS_MAX", 100)

    def run(story):
        async def main(drive):
            async with (
                opened(path) as catalog,
                SqliteControlStore.open(path.with_name("control.sqlite")) as control,
            ):
                await mark_for_rebuild(control, SLOT)
                await story(Store(catalog, control, [drive]))
                assert not await marked_for_rebuild(control)

        with_drive(main)

    return run


def test_rebuild_reads_the_catalog_once_by_pages_and_heals_in_the_order_of_writing(path, play):
    async def story(store):
        disk.reset()
        expected, walk_seeks = await store.data_ids(), disk.seeks
        disk.reset()
        await store.coordinator().work()
        assert store.repaired == expected
        assert len(expected) == EXTENTS
        assert disk.seeks < walk_seeks / 5

    with catalog_disk(path, cache_bytes=256 * 1024) as disk:
        play(story)


@pytest.mark.parametrize("has_scratch", [True, False])
def test_extents_without_redundancy_come_first(play, has_scratch):
    async def story(store):
        store.online.remove(THIRD)
        store.drives *= has_scratch
        job, extents = store.coordinator(), []
        store.before_repair = extents.append
        goal = await job._goal()
        await job.work()
        urgencies = [await job._assess(goal, extent) for extent in extents]
        first = urgencies.index(Urgency.SHORT)
        urgent = {e for e, one in zip(extents, urgencies, strict=True) if one is Urgency.LAST}
        assert set(extents[:first]) == urgent != set()
        assert sorted(set(store.repaired)) == await store.data_ids()

    play(story)


def test_new_coordinator_continues_in_the_plan_and_shows_what_is_left(play):
    async def story(store):
        store.crash_after(600)
        await store.attempt()
        progress = (await store.coordinator().status()).progress
        assert (progress.extents, progress.extents_left, progress.percent) == (EXTENTS, 400, 60)
        store.repaired.clear()
        await store.coordinator().work()
        assert store.repaired == (await store.data_ids())[600:]

    play(story)


def test_partition_that_failed_during_the_plan_does_not_count_as_tried(play):
    async def story(store):
        store.crash_after(0)
        await store.attempt()
        store.fail_reads_after(4)
        store.crash_after(100)
        await store.attempt()
        assert 100 <= len(store.repaired) < 200
        await store.attempt()
        await store.attempt()
        assert sorted(set(store.repaired)) == await store.data_ids()

    play(story)


def test_partition_that_failed_during_the_count_is_counted_later(play):
    async def story(store):
        store.fail_reads_after(4)
        await store.attempt()
        assert (await store.coordinator().status()).progress.is_counting
        store.crash_after(300)
        await store.attempt()
        progress = (await store.coordinator().status()).progress
        assert (progress.extents, progress.extents_left, progress.percent) == (EXTENTS, 700, 30)
        await store.attempt()

    play(story)


async def pass_through_older_release(control):
    """Release 0.5.0 drops the last fields of a checkpoint and of its walk."""
    for item in await control.list("jobs/healing/"):
        state = heal_checkpoint._CODEC.decode(item.value)
        state.tried_until, state.lowest_urgency, state.walk.attempts = b"", 0, {}
        await heal_checkpoint.save_checkpoint(control, item.key, state)


@pytest.mark.parametrize("seed", range(8))
def test_nothing_is_missed_whatever_interrupts_a_rebuild(play, seed):
    """Coordinators crash and change their release, reads and repairs fail, clients write, and urgencies change."""
    numbers, kit = random.Random(seed), CommandKit(BUCKET.bucket_id, at=2_000_000)

    def repair_or_fail(_extent):
        if numbers.random() < 0.005:
            raise Crash
        return DriveUnavailable("a source is offline") if numbers.random() < 0.01 else None

    async def story(store):
        expected, drives = set(await store.data_ids()), store.drives
        for _ in range(6):
            store.before_repair = repair_or_fail
            store.fail_reads_after(numbers.randrange(25))
            store.online = {SLOT, FIRST, *numbers.sample([SECOND, THIRD], numbers.randint(1, 2))}
            store.drives = drives * (numbers.random() < 0.8)
            await store.attempt()
            await submit(store.catalog, puts(kit, numbers.sample(range(COUNT, 10**6), 20)))
            if numbers.random() < 0.2:
                await pass_through_older_release(store.control)
        store.before_read = store.before_repair = lambda _: None
        await store.attempt()
        await store.attempt()
        assert expected <= set(store.repaired)

    play(story)


def reference(number, data_id=None):
    data_id = DataId(data_id or number.to_bytes(16, "big"))
    return Reference(Extent(data_id, 0, 100, 100, Scheme(1, 1), 1), key=b"%d" % number)


async def add_all(plan, references):
    for one in references:
        plan.add(PARTITION, one, int(one.key) % 2)
        await plan.make_room()


def test_entries_are_merged_by_rank_and_order_from_a_file_that_is_then_removed(with_drive):
    numbers = [*random.Random(1).sample(range(2_000), 2_000), 7]

    async def story(drive):
        with SortedExtents(lambda: [drive]) as plan:
            await add_all(plan, map(reference, numbers))
            assert len(plan._entries) < 200
            (file,) = drive.directory.glob("tmp/sorted-*")
            entries = [*await plan.take(300), *await plan.take(5_000)]
            assert not await plan.take(1)
        assert [int(e.reference.key) for e in entries] == sorted(
            numbers, key=lambda number: (-(number % 2), number)
        )
        assert [e.reference for e in entries if e.is_repeated] == [reference(7)]
        await until(lambda: not file.exists())

    with_drive(story)


def test_linked_name_follows_its_origin():
    first, second = reference(1).extent, reference(2).extent
    link = reference(3, linked_data_id(reference(3).extent.data_id, first.data_id, 0)).extent
    assert sorted([second, link, first], key=disk_key) == [first, link, second]


@pytest.mark.parametrize("limit", [("CHUNKS_MAX", 2), ("_FREE_BYTES_MIN", 2**60)])
def test_full_plan_keeps_its_entries(with_drive, monkeypatch, limit):
    monkeypatch.setattr(sorted_extents, *limit)

    async def story(drive):
        with SortedExtents(lambda: [drive]) as plan:
            await add_all(plan, map(reference, range(1_000)))
            assert plan.is_full
            assert len(await plan.take(2_000)) == 1_000

    with_drive(story)


@pytest.mark.parametrize("seed", range(6))
def test_damaged_scratch_file_is_an_error_and_not_the_end_of_the_plan(with_drive, seed):
    async def story(drive):
        with SortedExtents(lambda: [drive]) as plan:
            await add_all(plan, map(reference, range(1_000)))
            (file,) = drive.directory.glob("tmp/sorted-*")
            data = bytearray(file.read_bytes())
            at = random.Random(seed).randrange(len(data))
            data[at] ^= 0x10
            file.write_bytes(data if seed % 2 else data[:at])
            if not seed:
                file.unlink()
            with pytest.raises((CorruptRecord, DriveUnavailable)):
                await plan.take(2_000)

    with_drive(story)
