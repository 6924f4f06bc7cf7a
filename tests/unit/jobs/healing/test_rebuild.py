"""Filling a drive that came back empty: everything that belongs on it, until all of it is there."""

from __future__ import annotations

import anyio
import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.jobs.healing.rebuild import Rebuilder, mark_for_rebuild
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.reference_scan_by_key import Reference, ReferencePosition
from objstore.metadata.sqlite.reference_scan_by_page import ScanStep
from objstore.model.errors import DriveUnavailable, QuorumNotReached, UnreadableData
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Extent, Misplaced, Scheme

SLOT, OTHER, SPARE = DriveId("slot"), DriveId("other"), DriveId("spare")
BLOCK_BYTES = 100


def extent_of(number, blocks=1):
    return Extent(
        DataId(number.to_bytes(16, "big")), 0, blocks * BLOCK_BYTES, BLOCK_BYTES, Scheme(1, 1), 1
    )


class Homes:
    """Blocks of even extents have a shard in the slot."""

    version = 1

    def homes(self, block, _ring_version, _width):
        return [OTHER, SPARE if block[15] % 2 else SLOT]

    async def catch_up(self, _ring_version):
        pass


class World:
    """A catalogue of extents by partition, and a data store that notes what it is asked to repair."""

    locations = Homes()

    def __init__(self):
        self.lost = []
        self.extents_of = {0: [extent_of(n) for n in range(4)], 255: [extent_of(8, blocks=3)]}
        self.repaired = []
        self.answers = {}
        self.pauses = []
        self.on_repair = lambda: None
        self.drives = {SLOT: SLOT, OTHER: OTHER}

    async def report_loss(self, partition, reference, _cause):
        self.lost.append((partition, reference.extent))

    async def scan(self, _request):
        return ScanStep()

    async def readable(self, partition, after, *, limit):
        """Each extent has its data ID as the key."""
        extents, start = self.extents_of.get(partition, []), after.key if after else b""
        found = [Reference(one, b"", one.data_id) for one in extents if one.data_id >= start]
        return found[:2], ReferencePosition(key=found[2].key) if found[2:] else None

    async def repair(self, extent, block, *, expected):
        assert list(expected) == [SLOT]
        self.repaired.append((int.from_bytes(extent.data_id, "big"), block))
        self.on_repair()
        answer = self.answers.get(self.repaired[-1], ())
        if isinstance(answer, Exception):
            raise answer
        return answer

    def lives(self):
        return self.drives

    async def pause(self, seconds):
        self.pauses.append(seconds)


ALL = [(0, 0), (2, 0), (8, 0), (8, 1), (8, 2)]


@pytest.fixture
def world(monkeypatch):
    """Each extent is a round of its own."""
    monkeypatch.setattr("objstore.jobs.healing.engine._ROUND_EXTENTS_MAX", 1)
    return World()


@pytest.fixture
def story(tmp_path, world):
    """Run something with a rebuilder whose slot is marked, over a control store."""

    def run(scenario):
        async def inside():
            async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
                await mark_for_rebuild(control, SLOT)
                rebuilder = Rebuilder(control, world, world, world.report_loss, pause=world.pause)
                await scenario(control, rebuilder)

        anyio.run(inside)

    return run


async def is_marked(control):
    return bool(await control.list("rebuild/"))


def test_every_block_that_belongs_there_is_repaired_once(world, story):
    """In all partitions and all slices of them, each block of an extent; others are none of its business."""

    async def scenario(control, rebuilder):
        await rebuilder.work()
        assert world.repaired == ALL
        assert rebuilder.blocks_done == len(ALL)
        assert (await rebuilder.status()).left == 0
        assert not await is_marked(control)
        heard, *others = world.pauses
        assert heard > 0, "by then all processes know the new drive"
        assert others == [0.0] * 3, "without clients, it does not pause after a round"
        await rebuilder.work()
        assert world.repaired == ALL

    story(scenario)


@pytest.mark.parametrize(
    "answer",
    [
        DriveUnavailable("gone again"),
        QuorumNotReached("too few"),
        (Misplaced(0, 1, None),),
        (Misplaced(0, 1, SPARE),),
    ],
    ids=repr,
)
def test_it_is_not_over_before_every_shard_is_in_its_place(world, story, answer):
    """A shard that found no room there, or went to a spare drive that nobody records, would be missing for good."""

    async def scenario(control, rebuilder):
        world.answers = {(2, 0): answer}
        await rebuilder.work()
        assert world.repaired == ALL, "one block holds up no other"
        assert await is_marked(control)
        world.answers = {}
        await rebuilder.work()
        assert world.repaired == [*ALL, (2, 0)], "only the failed partition, from its failed slice"
        assert not await is_marked(control)

    story(scenario)


def test_nothing_is_read_for_a_drive_that_is_away(world, story):
    """Every block of the store was read on all other drives, again each minute, for as long as somebody had it out."""

    async def scenario(control, rebuilder):
        there = world.drives
        world.drives = {OTHER: OTHER}
        await rebuilder.work()
        assert world.repaired == []
        world.drives = there

        def take_it_out():
            world.drives = {OTHER: OTHER}

        world.on_repair = take_it_out
        await rebuilder.work()
        assert world.repaired == ALL[:1], (
            "of those that were looked up at once no other has a shard there"
        )
        assert await is_marked(control)
        world.drives, world.on_repair = there, lambda: None
        await rebuilder.work()
        assert world.repaired == ALL
        assert not await is_marked(control)

    story(scenario)


def test_a_shard_of_another_drive_that_is_away_holds_up_nothing(world, story):
    """The slot is whole when its own shards are; for the other one the repair queue is there."""

    async def scenario(control, rebuilder):
        world.answers = {(2, 0): (Misplaced(0, 0, None),)}
        await rebuilder.work()
        assert not await is_marked(control)

    story(scenario)


def test_what_is_lost_is_not_waited_for(world, story):
    """Too little of the block is left on all drives together: reading everything again would not bring it back."""

    async def scenario(control, rebuilder):
        world.answers = {(2, 0): UnreadableData("too few intact shards are left")}
        with capture_logs() as logs:
            await rebuilder.work()
        assert not await is_marked(control)
        assert [each["event"] for each in logs].count("rebuild_lost") == 1
        assert [each["missed"] for each in logs if each["event"] == "rebuild_ended"] == [1]
        assert world.lost == [(0, extent_of(2))]

    story(scenario)


def missed_in(logs):
    return [each["missed"] for each in logs if each["event"] == "rebuild_ended"]


@pytest.mark.parametrize("pauses_count", [2, 3, 4])
def test_a_lost_extent_counts_once_after_a_restart(world, story, monkeypatch, pauses_count):
    """The first pause precedes the run. Each other one follows a round and a saved checkpoint."""
    monkeypatch.setattr("objstore.jobs.healing.engine._SAVE_EVERY_S", 0)

    async def pause(seconds):
        await world.pause(seconds)
        if len(world.pauses) == pauses_count:
            raise SystemError("killed")

    async def scenario(control, restarted):
        world.answers = {(2, 0): UnreadableData("too few intact shards are left")}
        with pytest.raises(SystemError):
            await Rebuilder(control, world, world, world.report_loss, pause=pause).work()
        with capture_logs() as logs:
            await restarted.work()
        assert missed_in(logs) == [1]

    story(scenario)


def test_a_lost_extent_counts_once_if_its_slice_is_retried(world, story):
    async def scenario(_control, rebuilder):
        world.extents_of = {0: [extent_of(0), extent_of(2)]}
        world.answers = {(0, 0): DriveUnavailable("busy"), (2, 0): UnreadableData("too few")}
        await rebuilder.work()
        del world.answers[0, 0]
        with capture_logs() as logs:
            await rebuilder.work()
        assert (len(world.lost), missed_in(logs)) == (2, [1])

    story(scenario)


def test_what_was_deleted_meanwhile_is_not_called_lost(world, story):
    """An operator who reads that looks for a backup."""

    async def scenario(_control, rebuilder):
        world.answers = {(2, 0): UnreadableData("too few intact shards are left")}

        def delete():
            if world.repaired[-1] == (2, 0):
                del world.extents_of[0][2:]

        world.on_repair = delete
        with capture_logs() as logs:
            await rebuilder.work()
        assert (2, 0) in world.repaired
        assert "rebuild_lost" not in [each["event"] for each in logs]
        assert world.lost == []

    story(scenario)


def test_a_drive_that_was_wiped_again_meanwhile_is_filled_again(world, story):
    """What was copied before the second wipe is gone."""

    async def scenario(control, rebuilder):
        async def wipe(_seconds):
            if world.repaired == ALL[:2]:
                await mark_for_rebuild(control, SLOT)

        rebuilder.pause = wipe
        await rebuilder.work()
        assert await is_marked(control)
        rebuilder.pause = world.pause
        await rebuilder.work()
        assert world.repaired == ALL[:2] + ALL
        assert not await is_marked(control)

    story(scenario)


def test_a_rebuild_that_cannot_go_on_is_tried_less_and_less_often(world, story):
    """Each walk reads and verifies everything that is there already."""

    async def scenario(_control, rebuilder):
        world.answers = {(2, 0): DriveUnavailable("away")}
        waits = []
        for _ in range(9):
            await rebuilder.work()
            world.pauses.clear()
            await rebuilder.wait_for_work()
            waits += world.pauses
        assert waits[:3] == [2.0, 4.0, 8.0]
        assert waits[-1] == 60.0
        world.answers = {}
        await rebuilder.work()
        world.pauses.clear()
        await rebuilder.wait_for_work()
        assert world.pauses == [1.0]

    story(scenario)


def test_a_partition_that_cannot_be_read_leaves_the_mark(world, story):
    """What it holds is not known, so that nothing is whole."""

    async def scenario(control, rebuilder):
        async def extents(partition, _after, *, limit):
            if partition == PARTITIONS_COUNT - 1:
                raise DriveUnavailable("nobody leads")
            return [], None

        world.readable = extents
        with pytest.raises(DriveUnavailable):
            await rebuilder.work()
        assert await is_marked(control)

    story(scenario)


def test_a_shard_of_another_drive_that_is_there_again_is_not_missed(world, story):
    """The slot stood in for its home; the walk would never end."""

    async def scenario(control, rebuilder):
        world.answers[0, 0] = (Misplaced(0, 1, SLOT),)
        await rebuilder.work()
        assert not await is_marked(control)

    story(scenario)


def new_coordinator(control, world):
    return Rebuilder(control, world, world, world.report_loss, pause=world.pause)


async def interrupt_at_last_partition(world, rebuilder):
    """Run a rebuild that fails to read the last partition."""
    read = world.readable

    async def extents(partition, after, *, limit):
        if partition == PARTITIONS_COUNT - 1:
            raise DriveUnavailable("the partition has no leader")
        return await read(partition, after, limit=limit)

    world.readable = extents
    for _pass in ("counting", "healing"):
        with pytest.raises(DriveUnavailable):
            await rebuilder.work()
    world.readable = read
    assert world.repaired == ALL[:2]
    world.repaired.clear()


def test_rebuild_after_catalog_error_skips_finished_partitions(world, story):
    async def scenario(control, rebuilder):
        await interrupt_at_last_partition(world, rebuilder)
        await new_coordinator(control, world).work()
        assert world.repaired == ALL[2:]
        assert await control.list("") == []

    story(scenario)


def test_rebuild_after_election_resumes_within_partition(world, story, monkeypatch):
    monkeypatch.setattr("objstore.jobs.healing.engine._SAVE_EVERY_S", 0.0)

    async def scenario(control, rebuilder):
        with anyio.CancelScope() as role:

            async def pause(_seconds):
                if (2, 0) in world.repaired:
                    role.cancel()
                await anyio.lowlevel.checkpoint()

            rebuilder.pause = pause
            await rebuilder.work()
        world.repaired.clear()
        await new_coordinator(control, world).work()
        assert world.repaired == ALL[2:]
        assert not await is_marked(control)

    story(scenario)


async def missed_in_pass(rebuilder):
    """Run a pass, and return the number that tells an operator whether the rebuild is complete."""
    with capture_logs() as logs:
        await rebuilder.work()
    (ended,) = (line for line in logs if line["event"] in {"rebuild_ended", "rebuild_retrying"})
    assert (ended["event"] == "rebuild_retrying") == (await rebuilder.status()).is_running
    return ended["missed"]


def test_rebuild_with_unreadable_partition_continues_with_others(world, story):
    async def scenario(control, rebuilder):
        read = world.readable

        async def extents(partition, after, *, limit):
            if partition == 0:
                raise DriveUnavailable("the partition has no leader")
            return await read(partition, after, limit=limit)

        world.readable = extents
        for _pass in ("counting", "healing"):
            with pytest.raises(DriveUnavailable):
                await rebuilder.work()
        assert world.repaired == ALL[2:]
        assert await is_marked(control)
        world.readable = read
        assert await missed_in_pass(rebuilder) == 0
        assert world.repaired == ALL[2:] + ALL[:2]
        assert not await is_marked(control)

    story(scenario)


@pytest.mark.parametrize("change", ["wiped again", "replaced", "second loss", "older release"])
def test_rebuild_progress_after_another_loss_is_discarded(world, story, change):
    async def scenario(control, rebuilder):
        await interrupt_at_last_partition(world, rebuilder)
        if change == "older release":  # It finishes the rebuild and leaves the progress behind.
            await control.delete("rebuild/" + SLOT)
        if change == "replaced":
            world.drives = {SLOT: DriveId("new"), OTHER: OTHER}
        else:
            await mark_for_rebuild(control, SPARE if change == "second loss" else SLOT)
        await new_coordinator(control, world).work()
        assert world.repaired == ALL

    story(scenario)


def test_extent_of_a_ring_that_cannot_be_loaded_blocks_no_others(world, story, monkeypatch):
    async def catch_up(_self, ring_version):
        if ring_version == 2:
            raise DriveUnavailable("the ring is unknown")

    async def scenario(control, rebuilder):
        world.extents_of[0][0] = replace(extent_of(0), ring_version=2)
        with monkeypatch.context() as patch:
            patch.setattr(Homes, "catch_up", catch_up)
            for _pass in ("counting", "healing"):
                with pytest.raises(DriveUnavailable):
                    await rebuilder.work()
        assert world.repaired == ALL[1:]
        await rebuilder.work()
        assert ALL[0] in world.repaired
        assert not await is_marked(control)

    story(scenario)


def test_rebuild_with_damaged_progress_starts_again(world, story):
    async def scenario(control, rebuilder):
        await interrupt_at_last_partition(world, rebuilder)
        await control.put("jobs/healing/rebuild", b"damaged")
        await rebuilder.work()
        assert world.repaired == ALL

    story(scenario)
