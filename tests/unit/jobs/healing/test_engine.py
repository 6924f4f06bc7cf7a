"""The engine of rebuild and rebalance: its order, its parallel work on all nodes, its throttle and its progress."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.stored_rings import is_balanced
from objstore.jobs.heal_progress import RateMeter
from objstore.jobs.healing import engine as healing
from objstore.jobs.healing.engine import HealingNodes
from objstore.jobs.healing.rebalance_progress import read_progress
from objstore.jobs.healing.rebuild import Rebuilder, mark_for_rebuild, marked_for_rebuild
from objstore.jobs.healing.repair import MoveGuard
from objstore.jobs.healing.throttle import HealThrottle, duty_percent
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.metadata.sqlite.reference_scan_by_page import ScanStep
from objstore.model.errors import Unavailable, UnreadableData
from objstore.model.limits import MIB
from objstore.model.names import DataId
from objstore.model.objects import Extent, Scheme
from objstore.rpc.router import Router
from tests.unit.jobs.healing.test_rebalance import NEW, Grown, grow

__all__ = ["grow"]

DRIVES = ("new", "second", "a", "b")
COUNT = 60


def extent_of(number, size=100):
    return Extent(DataId(number.to_bytes(16, "big")), 0, size, 4 * MIB, Scheme(1, 2), 1)


class Node:
    """A rebuilder with its catalog and data store. Every tenth extent has a copy on `second`, and all have one on `new`."""

    def __init__(self, control, nodes=None, size=100):
        self.extents = {number: extent_of(number, size) for number in range(COUNT)}
        self.locations, self.online = self, {drive: drive for drive in DRIVES}
        self.repaired, self.pauses = [], []
        self.running = self.running_max = 0
        self.error = self.loss_error = None
        self.job = Rebuilder(control, self, self, self.report_loss, nodes=nodes, pause=self.pause)
        self.router = Router()
        self.job.register(self.router)

    def homes(self, block, _ring_version, _width):
        return ["new", "a", "b" if block[15] % 10 else "second"]

    def lives(self):
        return self.online

    async def catch_up(self, _ring_version):
        pass

    async def scan(self, _request):
        return ScanStep()

    async def readable(self, partition, _after, *, limit):
        extent = self.extents.get(partition)
        return [] if extent is None else [Reference(extent)], None

    async def repair(self, extent, _block, *, expected):
        self.running += 1
        self.running_max = max(self.running_max, self.running)
        for _ in range(3):
            await asyncio.sleep(0)
        self.running -= 1
        if self.error is not None:
            raise self.error
        if "new" in expected:
            self.repaired.append(extent.data_id[-1])
        return ()

    async def report_loss(self, *_loss):
        if self.loss_error is not None:
            raise self.loss_error

    async def pause(self, seconds):
        self.pauses.append(seconds)

    async def call(self, name, body, *, deadline_s):
        return await self.router.handle(name, body)


@pytest.fixture
def play(tmp_path):
    def run(story):
        async def inside():
            async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
                await mark_for_rebuild(control, "new")
                await story(control)

        asyncio.run(inside())

    return run


@pytest.mark.parametrize("second", ["replaced", "offline"])
def test_extents_that_lost_two_copies_are_rebuilt_first(play, second):
    async def story(control):
        node = Node(control)
        if second == "replaced":
            await mark_for_rebuild(control, "second")
        else:
            del node.online["second"]
        await node.job.work()
        assert sorted(node.repaired[:6]) == list(range(0, COUNT, 10))
        assert set(node.repaired) == set(range(COUNT))
        assert await marked_for_rebuild(control) == []

    play(story)


@pytest.mark.parametrize(("size", "at_once"), [(100, COUNT), (40 * MIB, 12)])
def test_blocks_are_rebuilt_in_parallel_within_the_memory_limit(play, size, at_once):
    async def story(control):
        node = Node(control, size=size)
        await node.job.work()
        assert node.running_max == at_once

    play(story)


@pytest.mark.parametrize("peer_is", ["current", "an older release", "unaware of the new drive"])
def test_extents_are_rebuilt_by_the_nodes_that_hold_them(play, peer_is):
    async def story(control):
        peer = Node(control)
        if peer_is == "an older release":
            peer.router = Router()
        elif peer_is == "unaware of the new drive":
            peer.online["new"] = "the previous incarnation"
        coordinator = Node(control, HealingNodes(node_of={"b": peer}.get))
        await coordinator.job.work()
        assert sorted(coordinator.repaired + peer.repaired) == list(range(COUNT))
        assert len(peer.repaired) == (COUNT // 2 if peer_is == "current" else 0)
        assert await marked_for_rebuild(control) == []

    play(story)


def test_every_node_shows_the_progress_and_the_time_left(play, monkeypatch):
    monkeypatch.setattr(healing, "_SAVE_EVERY_S", 0.0)
    monkeypatch.setattr(healing, "_ROUND_EXTENTS_MAX", 15)

    async def story(control):
        coordinator, other, seen = Node(control), Node(control), []
        assert (await other.job.status()).progress.is_counting

        async def look(_seconds):
            seen.append((await other.job.status()).progress)

        coordinator.job.pause = look
        await coordinator.job.work()
        del seen[0]  # The pause before the walk.
        shown = [(one.percent, one.extents_left) for one in seen]
        assert shown == [(25, 45), (50, 30), (75, 15), (99, 0)]
        assert (seen[2].extents, seen[2].size_bytes, seen[2].bytes_left) == (60, 6000, 1500)
        assert [one.left_s is None for one in seen] == [True, False, False, False]
        assert (await other.job.status()).progress is None

    play(story)


def test_a_rebuild_does_not_end_before_its_losses_are_stored(play):
    async def story(control):
        node = Node(control)
        node.error, node.loss_error = UnreadableData("too few"), Unavailable("etcd is down")
        await node.job.work()
        assert await marked_for_rebuild(control) == ["new"]
        node.loss_error = None
        await node.job.work()
        assert await marked_for_rebuild(control) == []

    play(story)


def test_a_new_coordinator_continues_a_rebalance(grow, monkeypatch):
    monkeypatch.setattr(healing, "_SAVE_EVERY_S", 0.0)
    monkeypatch.setattr(healing, "_ROUND_COST_MIN", 1)

    async def story(grown, _bucket):
        world = grown.world

        async def resign_after_a_save(_seconds):
            if (await read_progress(world.control)).moved:
                raise asyncio.CancelledError

        grown.mover.pause = resign_after_a_save
        with pytest.raises(asyncio.CancelledError):
            await grown.mover.work()
        successor = Grown(world).mover
        progress = (await successor.status()).progress
        assert (progress.is_counting, progress.extents, progress.extents_left) == (False, 4, 3)
        await successor.work()
        assert await grown.schemes() == [NEW] * 4
        assert await is_balanced(world.control, 7)
        assert await world.control.list("jobs/healing/") == []

    grow(story)


@pytest.mark.parametrize(
    ("throttle", "idle", "busy"), [(5, 5, 5), (25, 25, 16), (50, 100, 16), (75, 100, 75)]
)
def test_the_duty_cycle_follows_the_throttle_and_the_load(throttle, idle, busy):
    assert [duty_percent(throttle, is_busy=load) for load in (False, True)] == [idle, busy]


@pytest.mark.parametrize(
    ("percent", "busy_checks", "rest_s"),
    [(50, 100, 6.3), (50, 3, 0.3), (50, 0, 0.0), (100, 100, 0.0), (25, 0, 3.6), (0, 100, 6.3)],
)
def test_a_pause_keeps_the_minimum_share_and_ends_with_the_contention(
    monkeypatch, percent, busy_checks, rest_s
):
    pauses = []
    monkeypatch.setattr("objstore.jobs.healing.throttle.monotonic", lambda: sum(pauses))

    async def pause(seconds):
        pauses.append(seconds)

    async def read():
        return percent, len(pauses) < busy_checks

    throttle = HealThrottle()
    throttle.read = read
    asyncio.run(throttle.rest(pause, 1.2))
    assert sum(pauses) == pytest.approx(rest_s)


def test_the_estimate_follows_the_recent_rate():
    meter = RateMeter()
    assert meter.seconds_for(1000) is None
    for cost in [100] * 3600 + [10] * 600:
        meter.add(cost, 1.0)
    assert meter.seconds_for(1000) == 100


def test_moves_run_together_and_the_sweep_waits_for_all_of_them():
    async def story():
        guard = MoveGuard()
        async with asyncio.TaskGroup() as group, guard.moving(extent_of(1)):
            async with guard.moving(extent_of(2)):
                sweep = group.create_task(guard.mark())
            for _ in range(3):
                await asyncio.sleep(0)
            assert not sweep.done()

    asyncio.run(story())
