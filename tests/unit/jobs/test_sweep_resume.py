"""The sweep reads the catalog once, resumes from what it has saved, and reports what it has skipped."""

from __future__ import annotations

import random
import shutil
from collections import Counter

import pytest

from objstore.jobs.cleanup import sweep, sweep_references
from objstore.jobs.cleanup.sweep_cleanup import SweepCleanup
from objstore.model.errors import CorruptRecord, DriveUnavailable, QuorumNotReached
from objstore.model.instant import Instant
from objstore.model.objects import Scheme
from tests.unit.jobs.cleanup.test_sweep import BIG, Hooked, doubled, later, leave, sweeper_of

OBJECTS, ORPHANS = 24, 5


class Killed(Exception):
    pass


@pytest.fixture
def drive(tmp_path, monkeypatch):
    """A data directory for the scratch files."""
    monkeypatch.setattr(sweep, "_DUTY_PERCENT", 100)
    (tmp_path / "drive/tmp").mkdir(parents=True)
    return tmp_path / "drive"


async def fill(world):
    """Store objects and orphans of one shard for each drive, old enough to be swept."""
    bucket = await world.bucket()
    for number in range(OBJECTS):
        await world.put(bucket, b"k%d" % number, BIG[:4000])
    held = world.files_count()
    for _ in range(ORPHANS):
        await leave(world, BIG[:4000])
    later(world)
    return held


def watched(world, calls, kill_at=None):
    """Count the catalog reads and the listings of the first drive. Raise `Killed` at a pair of call name and count."""

    async def hook(name, _arguments):
        calls[name] += 1
        if (name, calls[name]) == kill_at:
            raise Killed

    first = world.drives[0]

    async def list_page(directory, cursor):
        await hook("folders" if not cursor else "pages", ())
        return await type(first).list_page(first, directory, cursor)

    first.list_page = list_page
    return Hooked(world.plain_catalog, hook)


async def interrupt(world, drive, kill_at):
    calls = Counter()
    catalog = watched(world, calls, kill_at)
    with pytest.raises(Killed):
        await sweeper_of(world, catalog=catalog, directories=[drive], save_every_s=0).sweep()
    return calls


@pytest.mark.parametrize("is_gateway", [False, True])
def test_references_beyond_the_memory_limit_take_one_catalog_walk(run, drive, is_gateway):
    async def story(world):
        held = await fill(world)
        sweeper = sweeper_of(world, directories=[] if is_gateway else [drive], references_max=1)
        report = await sweeper.sweep()
        assert (report.passes, report.scanned, world.files_count()) == (1, held + ORPHANS, held)
        assert not list(drive.glob("tmp/*"))
        assert not await world.plain_control.list("jobs/sweep")

    run(story)


def test_a_drive_without_space_for_scratch_files_is_swept_in_several_walks(run, drive, monkeypatch):
    monkeypatch.setattr(sweep_references, "_FREE_BYTES_MIN", 2**60)

    async def story(world):
        held = await fill(world)
        report = await sweeper_of(world, directories=[drive], references_max=10).sweep()
        assert report.passes > 1
        assert world.files_count() == held

    run(story)


@pytest.mark.parametrize("kill_at", [("references", 130), ("folders", 100)])
def test_a_restarted_sweep_repeats_only_the_interrupted_step(run, drive, kill_at):
    async def story(world):
        held = await fill(world)
        first, second, whole = await interrupt(world, drive, kill_at), Counter(), Counter()
        sweeper = sweeper_of(world, catalog=watched(world, second), directories=[drive])
        await sweeper.sweep()
        assert (world.files_count(), sweeper.ended_at) == (held, world.clock.at)
        await sweeper_of(world, catalog=watched(world, whole)).sweep()
        for name in ("references", "folders"):
            assert first[name] + second[name] == whole[name] + (name == kill_at[0])

    run(story)


def test_another_coordinator_continues_and_the_first_removes_its_files(run, drive):
    async def story(world):
        held = await fill(world)
        await interrupt(world, drive, ("folders", 100))
        cleanup = SweepCleanup(sweeper_of(world, directories=[drive]))
        await cleanup.work()
        assert (drive / "tmp/sweep/checkpoint").exists()
        calls = Counter()
        await sweeper_of(world, catalog=watched(world, calls)).sweep()
        assert (calls["folders"], world.files_count()) == (157, held)
        await cleanup.work()
        assert not list(drive.glob("tmp/*"))

    run(story)


def test_no_damage_to_scratch_files_costs_a_referenced_shard(run, drive, tmp_path):
    chance = random.Random(1)
    damages = [
        lambda data: data[: chance.randrange(len(data))],
        lambda data: data[:-8],
        lambda data: bytes(len(data)),
        lambda data: chance.randbytes(len(data)),
        lambda data: data[:-1] + bytes([data[-1] ^ 1]),
        lambda _data: None,
    ]

    async def story(world):
        held = await fill(world)
        await interrupt(world, drive, ("folders", 1))
        folder, kept = drive / "tmp/sweep", shutil.copytree(drive / "tmp/sweep", tmp_path / "kept")
        (progress,) = await world.plain_control.list("jobs/sweep")
        *hashes, checkpoint = sorted(folder.iterdir(), key=lambda path: len(path.name))
        for path in (min(hashes), checkpoint):
            for damage in damages:
                shutil.copytree(kept, folder, dirs_exist_ok=True)
                await world.plain_control.put(progress.key, progress.value)
                data = damage(path.read_bytes())
                path.unlink() if data is None else path.write_bytes(data)
                sweeper = sweeper_of(world, directories=[drive], slice_rows=100)
                if path != checkpoint:
                    with pytest.raises(CorruptRecord):
                        await sweeper.sweep()
                    assert not sweeper.ended_at
                assert (await sweeper.sweep()).passes == 1
                assert world.files_count() == held

    run(story)


def test_surplus_copies_found_before_a_restart_are_still_removed(run, drive):
    async def story(world):
        await doubled(world)
        later(world)
        await interrupt(world, drive, ("references", 260))
        report = await sweeper_of(world, directories=[drive]).sweep()
        assert (report.passes, report.scanned, report.left_over_copies) == (0, 0, 1)

    run(story, drives_count=4, scheme=Scheme(1, 2))


async def work_after(world, sweeper, seconds):
    world.clock.at = Instant(world.clock.at + seconds * 1000)
    await sweeper.work()


def test_a_long_sweep_delays_the_next_so_that_sweeps_take_a_bounded_share(run, drive, monkeypatch):
    monkeypatch.setattr(sweep, "_DUTY_PERCENT", 33)

    async def story(world):
        busy_s, starts = 0, []

        async def pause(seconds):
            world.clock.at = Instant(world.clock.at + round(seconds * 1000))

        async def slow(name, arguments):
            nonlocal busy_s
            if name == "references":
                busy_s += 2
                await pause(2)
            elif name == "submit_to" and arguments[0] == 0:
                starts.append((world.clock.at / 1000, busy_s))

        sweeper = sweeper_of(world, catalog=Hooked(world.plain_catalog, slow), every_s=60)
        sweeper.pause = pause
        for _ in range(2):
            await sweeper.wait_for_work()
            await pause(0.01)
            await sweeper.work()
        (first_s, _), (second_s, work_s) = starts
        assert 0.04 < work_s / (second_s - first_s) < 0.06

    run(story)


def test_a_sweep_continues_from_the_position_of_an_older_release():
    position = sweep_references.CatalogPosition(7, (0, b"bucket", b"key", 5))
    pending = position.progress.pending
    assert (min(pending), pending[7], pending[8]) == (7, position.after, ())
    del pending[7], pending[9]
    position.update()
    assert (position.partition, position.after) == (8, ())


def test_a_skipped_drive_is_reported_and_retried_without_another_catalog_walk(run, drive):
    async def story(world):
        held, calls = await fill(world), Counter()
        sweeper = sweeper_of(world, catalog=watched(world, calls), directories=[drive])
        world.drives[1].is_away = True
        await work_after(world, sweeper, 300)
        status = await sweeper.status()
        assert (status.ended, status.error[-2:]) == (0, "d1")
        assert "1 of 3 drives" in sweeper.notice()
        before = calls.copy()
        await work_after(world, sweeper, 10)
        assert (calls, sweeper.ended_at) == (before, 0)
        world.drives[1].is_away = False
        await work_after(world, sweeper, 10)
        assert (world.files_count(), calls["references"]) == (held, before["references"])
        status = await sweeper.status()
        assert (status.ended, status.error, sweeper.notice()) == (world.clock.at, "", "")

    run(story, drives_count=3)


def test_only_the_folder_that_failed_is_retried(run, drive):
    async def story(world):
        held, calls = await fill(world), Counter()
        sweeper = sweeper_of(world, catalog=watched(world, calls), directories=[drive])
        intact = world.drives[1].list_page

        async def list_page(directory, cursor):
            if directory == 7:
                raise DriveUnavailable("unreadable")
            return await intact(directory, cursor)

        world.drives[1].list_page = list_page
        assert (await sweeper.sweep()).skipped_drives == {"d1"}
        world.drives[1].list_page = intact
        assert not (await sweeper.sweep()).skipped_drives
        assert (calls["folders"], world.files_count()) == (257, held)

    run(story, drives_count=3)


def test_an_offline_drive_does_not_stop_later_sweeps_of_the_others(run, drive):
    async def story(world):
        await fill(world)
        sweeper = sweeper_of(world, directories=[drive])
        world.drives[1].is_away = True
        await sweeper.sweep()
        await leave(world, BIG[:4000])
        later(world)
        report = await sweeper.sweep()
        assert (report.trashed_shards, report.skipped_drives, sweeper.ended_at) == (2, {"d1"}, 0)

    run(story, drives_count=3)


def test_a_drive_that_is_known_only_from_the_ring_counts_as_skipped(run):
    async def story(world):
        sweeper = sweeper_of(world, ring=["d0", "never-seen"])
        assert ((await sweeper.sweep()).skipped_drives, sweeper.ended_at) == ({"never-seen"}, 0)

    run(story)


def test_an_unreadable_partition_raises_a_notice_on_the_coordinator(run):
    async def story(world):
        role = [True]

        async def fail(_name, _arguments):
            raise QuorumNotReached

        catalog = Hooked(world.plain_catalog, fail)
        sweeper = sweeper_of(world, catalog=catalog, is_coordinator=lambda: role[0])
        with pytest.raises(QuorumNotReached):
            await work_after(world, sweeper, 300)
        assert "incomplete" in sweeper.notice()
        role[0] = False
        assert not sweeper.notice()

    run(story)
