"""Data from before there were more drives: written anew until it is as safe as new data."""

from __future__ import annotations

from types import SimpleNamespace

import anyio
import pytest

from objstore.cluster.stored_rings import BALANCED_RING, is_balanced
from objstore.jobs.cleanup.gc import GarbageCollector
from objstore.jobs.healing.rebalance import Rebalancer, Urgency
from objstore.jobs.healing.rebalance_progress import obstacle, read_progress, set_throttle
from objstore.jobs.healing.repair import MoveGuard
from objstore.model.errors import DriveUnavailable, NoSuchKey
from objstore.model.limits import GIB, MIB
from objstore.model.names import DataId
from objstore.model.objects import Extent, Scheme, Versioning
from objstore.replication.hedged_read import ReadTimes
from objstore.replication.locations import Ways
from objstore.replication.shard_migration import ExtentPlacement
from objstore.s3.objects.storage_class import REDUCED
from objstore.storage.drive import DriveUsage
from tests.kit.fakes.plain_ring import PlainRing

OLD, NEW = Scheme(1, 0), Scheme(1, 2)
BIG = bytes(range(256)) * 40
"""Three blocks."""


class Grown:
    """A world whose ring has become wider since its objects were stored."""

    def __init__(self, world, late_writes_s=0.0, on_loss=None, failed_drives=tuple):
        self.world = world
        self.pauses = []
        self.mover = Rebalancer(
            world.control,
            world.catalog,
            world.store,
            lambda: 7,
            world.ids,
            world.clock,
            guard=MoveGuard(),
            pause=self.pause,
            late_writes_s=late_writes_s,
            on_loss=on_loss,
            failed_drives=failed_drives,
        )
        world.store._homes.scheme = NEW

    async def pause(self, seconds):
        self.pauses.append(seconds)

    async def files_count(self):
        """Return how many shards there are when the garbage is gone."""
        self.world.clock.at += 1
        world = self.world
        await GarbageCollector(world.catalog, world.store, world.ids, world.clock).work()
        return world.files_count()

    async def schemes(self):
        """Return how everything that can be read is kept."""
        found = []
        for partition in range(256):
            references, position = await self.world.catalog.readable(partition, None, limit=1000)
            assert position is None
            found += [reference.extent.scheme for reference in references]
        return found


@pytest.fixture
def grow(run):
    """Run a story in a world that stored objects on one drive, and has three now."""

    def run_story(story):
        async def inside(world):
            bucket = await world.bucket(versioning=Versioning.ENABLED)
            for number in range(3):
                await world.put(bucket, b"k", BIG + b"%d" % number)
            await world.put(bucket, b"other", BIG)
            await world.put(bucket, b"small", b"inline")
            await story(Grown(world), bucket)

        run(inside, drives_count=3, scheme=OLD)

    return run_story


def test_everything_becomes_as_safe_as_new_data(grow):
    """One copy of an object would stay one copy for ever, on a store that has three drives."""

    async def story(grown, bucket):
        world, mover = grown.world, grown.mover
        before = await world.catalog.find(bucket, b"other")
        assert await grown.schemes() == [OLD] * 4
        assert not mover.is_done
        await mover.work()
        assert await grown.schemes() == [NEW] * 4
        assert mover.is_done
        assert mover.moved_bytes == 4 * len(BIG) + 3
        assert await world.get(bucket, b"k") == BIG + b"2"
        after = await world.catalog.find(bucket, b"other")
        assert (after.version.etag, after.version.last_modified) == (
            before.version.etag,
            before.version.last_modified,
        )
        assert await grown.files_count() == 4 * 3 * 3

    grow(story)


def test_restart_does_not_renew_the_loan_from_the_upload_margin(run, monkeypatch):
    """Each restart could otherwise halve the space that is left for uploads."""
    spare_bytes = 0

    async def usage():
        return DriveUsage(100 * GIB, GIB + spare_bytes, GIB, 0, 0, 0)

    async def story(world):
        nonlocal spare_bytes
        await world.put(await world.bucket(), b"k", BIG)
        for drive in world.store.drives.values():
            monkeypatch.setattr(drive, "usage", usage)
        while world.store.locations.version < 7:
            world.store.locations.publish(world.places)

        def restart():
            mover = Grown(world).mover
            world.store.locations.scheme = Scheme(2, 1)
            return mover

        first, spare_bytes = restart(), 100 * MIB
        await first._margin.measure(world.store.drives)
        spare_bytes = 50 * MIB
        for mover in (first, restart()):
            await mover.work()
            assert mover.moved_bytes == 0
        spare_bytes = 60 * MIB
        await mover.work()
        assert mover.moved_bytes == len(BIG)

    run(story, drives_count=3, scheme=NEW)


def test_what_is_in_place_is_not_looked_at_again(grow):
    """Each start would read the whole catalogue."""

    async def story(grown, _bucket):
        await grown.mover.work()
        assert await is_balanced(grown.world.control, 7)
        assert not await is_balanced(grown.world.control, 8)
        grown.world.store._homes.scheme = OLD
        again = Grown(grown.world)
        await again.mover.work()
        assert again.mover.is_done
        assert again.mover.moved_bytes == 0

    grow(story)


@pytest.mark.parametrize("coordinator", ["same", "new", "after an older release"])
def test_late_write_is_moved_by_any_coordinator(grow, monkeypatch, coordinator):
    """In a cluster it began under the old ring, and would stay on a node that is about to be removed."""

    async def story(grown, bucket):
        world, start = grown.world, grown.world.clock.at
        first = Grown(world, late_writes_s=100.0).mover

        async def work_at(seconds):
            world.clock.at = start + 1000 * seconds
            mover = first if coordinator == "same" else Grown(world, late_writes_s=100.0).mover
            await mover.work()

        if coordinator == "after an older release":  # It records only the balanced ring.
            await grown.mover.work()
        await work_at(0)
        await work_at(10)
        world.store._homes.scheme = OLD
        await world.put(bucket, b"late", BIG)
        world.store._homes.scheme = NEW
        await work_at(21)
        assert await grown.schemes() == [NEW] * 5
        assert await is_balanced(world.control, 7)
        await work_at(200)
        # No write can be that late, so the catalog is not read any more.
        monkeypatch.setattr(world.catalog, "readable", None)
        await work_at(10_000)

    grow(story)


def test_reelected_coordinator_finishes_move_that_another_reopened(grow):
    async def story(grown, bucket):
        world = grown.world
        await grown.mover.work()
        world.store._homes.scheme = OLD
        await world.put(bucket, b"late", BIG)
        world.store._homes.scheme = NEW
        await world.control.delete(BALANCED_RING)
        await grown.mover.work()
        assert await grown.schemes() == [NEW] * 5

    grow(story)


def test_an_object_that_goes_meanwhile_stays_gone(grow, monkeypatch):
    """Its new bytes are garbage then, and not a version that nobody stored."""

    async def story(grown, bucket):
        world = grown.world
        write = world.store.write

        async def write_late(*given, **more):
            extent = await write(*given, **more)
            for version in ((await world.catalog.find(bucket, b"other")).version,):
                if version is not None:
                    await world.delete(bucket, b"other", version.version_id)
            return extent

        monkeypatch.setattr(world.store, "write", write_late)
        await grown.mover.work()
        with pytest.raises(NoSuchKey):
            await world.get(bucket, b"other")
        assert await grown.schemes() == [NEW] * 3
        assert await grown.files_count() == 3 * 3 * 3

    grow(story)


def test_a_drive_that_is_away_ends_nothing(grow, monkeypatch):
    """The rest is moved when it is back; what was moved stays so."""

    async def story(grown, bucket):
        world, count = grown.world, 0
        write = world.store.write

        async def write_twice(*given, **more):
            nonlocal count
            count += 1
            if count > 2:
                raise DriveUnavailable("away")
            return await write(*given, **more)

        monkeypatch.setattr(world.store, "write", write_twice)
        with pytest.raises(DriveUnavailable):
            await grown.mover.work()
        assert sorted(await grown.schemes(), key=lambda scheme: scheme.m) == [OLD, OLD, NEW, NEW]
        monkeypatch.setattr(world.store, "write", write)
        await grown.mover.work()
        assert await grown.schemes() == [NEW] * 4
        assert await world.get(bucket, b"other") == BIG

    grow(story)


def test_a_blocked_rebalance_names_the_failed_drives(grow, monkeypatch):
    async def refuse(*_given, **_more):
        raise DriveUnavailable("too few drives")

    async def story(grown, _bucket):
        world = grown.world
        monkeypatch.setattr(world.store, "write", refuse)
        with pytest.raises(DriveUnavailable):
            await Grown(world, failed_drives=lambda: ["/mnt/b"]).mover.work()
        advice = obstacle(await read_progress(world.control), 7, 50)
        assert "too few drives (offline: /mnt/b). Bring" in advice

    grow(story)


def test_a_move_stops_and_goes_on_when_somebody_says_so(grow):
    """It takes the drives from clients at noon; and whoever stopped it wants to see that it stands still."""

    async def story(grown, _bucket):
        control, seen = grown.world.control, []
        await set_throttle(control, 0)

        async def pause(seconds):
            grown.pauses.append(seconds)
            progress = await read_progress(control)
            if progress.is_stopped:
                seen.append(progress.moved)
                await set_throttle(control, 100)

        grown.mover._pause = pause
        await grown.mover.work()
        assert seen == [0]
        assert set(grown.pauses[1:]) == {0.0}
        done = await read_progress(control)
        assert (done.moved, done.waiting, done.is_stopped, done.is_done) == (4, 0, False, True)
        assert done.moved_bytes == grown.mover.moved_bytes

    grow(story)


async def no_pause(_seconds):
    """Leave no time to others."""


def test_shards_leave_a_drive_that_is_to_go(run):
    """Only what is there moves: taking a machine away would cost three times as much if whole objects did."""

    async def story(world):
        bucket = await world.bucket()
        await world.put(bucket, b"k", BIG)
        world.store._ways = Ways(lambda _drive: 1, ReadTimes())
        leaving, *staying = [drive.drive_id for drive in world.drives]
        world.store._homes.publish([staying[2], *staying[:2]], leaving=[leaving])
        kept = {drive: set(world.places[drive].files) for drive in staying[:2]}
        ring = world.store._homes.version
        mover = Rebalancer(
            world.control,
            world.catalog,
            world.store,
            lambda: ring,
            world.ids,
            world.clock,
            guard=MoveGuard(),
            pause=no_pause,
        )
        await mover.work()
        assert mover.is_done
        assert not world.places[leaving].files
        assert len(world.places[staying[2]].files) == 3
        assert {drive: set(world.places[drive].files) for drive in staying[:2]} == kept
        assert await world.get(bucket, b"k") == BIG

    run(story, drives_count=4, scheme=NEW)


def test_what_was_to_be_cheap_stays_cheap_on_more_drives_and_on_fewer(run):
    """Else a new drive would double what people chose to store once and a half; others become as safe as new data."""

    async def story(world):
        bucket = await world.bucket()
        world.store.copied_bytes_max = 4_000
        for key, data in {b"large": BIG, b"small": BIG[:4_000]}.items():
            await world.put(bucket, key, data)
            await world.put(bucket, b"reduced-" + key, data, storage_class=REDUCED)
        grown = Grown(world)
        for version, scheme, reduced in ((7, Scheme(2, 2), Scheme(3, 1)), (8, NEW, Scheme(2, 1))):
            grown.mover._ring_version = lambda version=version: version
            world.store._homes.scheme = scheme
            await grown.mover.work()
            assert set(await grown.schemes()) == {scheme, NEW, reduced, Scheme(1, 1)}
            assert await world.get(bucket, b"reduced-large") == BIG

    run(story, drives_count=4, scheme=NEW)


@pytest.mark.parametrize(
    ("scheme", "standing", "urgency"),
    [
        (NEW, ExtentPlacement(is_at_home=True, lost=0), Urgency.NONE),
        (NEW, ExtentPlacement(is_at_home=False, lost=0), Urgency.TIDY),
        (NEW, ExtentPlacement(is_at_home=False, lost=1), Urgency.SHORT),
        (NEW, ExtentPlacement(is_at_home=False, lost=2), Urgency.LAST),
        (Scheme(1, 1), ExtentPlacement(is_at_home=True, lost=0), Urgency.SHORT),
        (OLD, ExtentPlacement(is_at_home=True, lost=0), Urgency.LAST),
        (Scheme(4, 2), ExtentPlacement(is_at_home=True, lost=0), Urgency.TIDY),
    ],
)
def test_what_the_next_loss_would_take_is_the_most_urgent(scheme, standing, urgency):
    """Another machine may fail while the data of the first one is made anew."""

    class Store:
        locations = PlainRing((), NEW)

        def schemes_to_try(self, _size, *, is_reduced):
            return [NEW]

        def is_reduced(self, _extent):
            return False

        async def standing(self, _extent):
            return standing

    mover = Rebalancer(None, None, Store(), int, None, None, guard=MoveGuard())
    extent = Extent(DataId(bytes(16)), 0, 1, 1, scheme, 1)
    assert anyio.run(mover._urgency, extent) is urgency


@pytest.mark.parametrize("is_listed", [True, False])
def test_an_unrecoverable_object_is_reported_and_blocks_until_it_is_replaced(run, is_listed):
    async def story(world):
        reported = []

        async def on_loss(_partition, reference, _cause):
            reported.append(reference.key)
            return is_listed

        bucket = await world.bucket()
        await world.put(bucket, b"lost", BIG)
        for place in world.places.values():
            place.files.clear()
        await world.put(bucket, b"kept", BIG)
        mover = Grown(world, on_loss=on_loss).mover
        for _ in range(2):
            await mover.work()
            progress = await read_progress(world.control)
            assert (progress.moved, progress.lost, progress.has_only_lost) == (1, 1, True)
        assert set(reported) == {b"lost"}
        advice = obstacle(progress, 7, 50)
        assert "scrub list`, then restore or delete" in advice
        assert ("of 'lost'" in advice) != is_listed
        await world.put(bucket, b"lost", BIG)
        await mover.work()
        assert mover.is_done

    run(story, drives_count=3, scheme=OLD)


def test_objects_on_a_removed_drive_do_not_keep_the_others_from_their_scheme(grow, monkeypatch):
    async def story(grown, bucket):
        store, lost = grown.world.store, []
        standing = store.standing

        async def lose_the_first(extent):
            lost[:] = lost or [extent.data_id]
            return ExtentPlacement(False, 1) if extent.data_id in lost else await standing(extent)

        async def rewrite(partition, reference, margin, real=grown.mover._rewriter.rewrite):
            if reference.extent.data_id in lost:
                raise DriveUnavailable("drive cannot be reached")
            await real(partition, reference, margin)

        monkeypatch.setattr(store, "standing", lose_the_first)
        grown.mover._rewriter = SimpleNamespace(rewrite=rewrite)
        for _ in range(2):
            await grown.mover.work()
        assert sorted(await grown.schemes(), key=lambda scheme: scheme.m) == [OLD, NEW, NEW, NEW]
        advice = obstacle(await read_progress(grown.world.control), 7, 50)
        assert "cannot move 1 object or part: their shards are only on drained, removed" in advice

    grow(story)
