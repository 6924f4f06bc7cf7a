"""Writes to a code with several shards on a node while nodes and drives fail, and the repair that follows."""

from __future__ import annotations

import asyncio
import functools
import os
import random

import anyio
import pytest
from msgspec.structs import replace

from objstore.jobs.healing.repair import Repairer
from objstore.jobs.healing.throttle import HealThrottle
from objstore.jobs.job import JobState
from objstore.model.errors import DriveUnavailable, QuorumNotReached, StorageFull
from objstore.model.limits import GIB, KIB, MIB
from objstore.model.objects import MARK, REDUCED_MARK, Extent, Scheme
from objstore.placement import Member, sort_members
from objstore.replication.block_writer import WriteTimes
from objstore.replication.body_reader import PieceReader, pieces_of
from objstore.replication.data_rings import DataRings
from objstore.replication.erasure_code_choice import choose_layout, coded_ring
from objstore.replication.linking import can_link
from objstore.replication.locations import located
from objstore.replication.scheme import schemes_of
from objstore.replication.store import DataStore
from objstore.replication.upload_margin import MarginReached, UploadMargin
from objstore.s3.objects.storage_class import REDUCED
from objstore.storage.drive import DriveUsage
from objstore.storage.offline_drive import OfflineDrive
from tests.kit.fakes.faulty_drive import Fail, Fault, FaultyDrive, Stall
from tests.kit.fakes.memory_drive import MemoryDrive
from tests.unit.service import conftest

BLOCK_BYTES = 64 * KIB
LARGE = random.Random(0).randbytes(513 * KIB)
MEDIUM, SMALL = LARGE[: 150 * KIB], LARGE[:1000]
COPIES = Scheme(1, 2)
SEEDS = int(os.environ.get("OBJSTORE_UPLOAD_FAULTS", "12"))


@functools.cache
def ring_of(nodes, goal):
    members = sort_members(Member(f"d{n}", f"n{n // 4}", "z") for n in range(4 * nodes))
    return coded_ring(None, members, goal, choose_layout(members, goal))


@pytest.fixture
def run_coded(run_anew, monkeypatch):
    """Run a story on nodes of four drives each."""

    def run(story, nodes, goal="node+drive"):
        rings = DataRings({1: ring_of(nodes, goal)})
        monkeypatch.setattr(conftest, "PlainRing", lambda *_, **__: rings)
        run_anew(story, drives_count=4 * nodes, block_bytes=BLOCK_BYTES)

    return run


def drives_of(world, node):
    return world.drives[4 * node : 4 * node + 4]


def take_offline(world, drives):
    world.places.update({one.drive_id: OfflineDrive(one.drive_id, "away") for one in drives})


def bring_back(world):
    world.places.update({one.drive_id: one for one in world.drives})
    world.store.fallbacks._wary_until_s.clear()


async def queued(world):
    return [item.extent for _, item in await world.catalog.repairs(limit=100)]


async def repair(world):
    repairer = Repairer(world.catalog, world.ids, world.clock)
    repairer.heal_throttle = HealThrottle.at_full_speed()
    repairer.serve(world.store)
    while await repairer.work() is JobState.BUSY:
        pass


async def extent_of(world, bucket, key):
    return (await world.catalog.find(bucket, key, None)).version.body.extent


def survives_any_node(store, extent):
    nodes = store.locations.nodes
    return all(
        sum(at is not None and nodes[at] != lost for at in located(store.locations, extent, block))
        >= extent.scheme.k
        for block in range(extent.blocks_count)
        for lost in set(nodes.values())
    )


def test_three_nodes_fall_back_to_copies_and_convert_them_when_the_node_is_back(run_coded):
    async def story(world):
        bucket = await world.bucket()
        take_offline(world, drives_of(world, 2))
        await world.put(bucket, b"standard", LARGE)
        await world.put(bucket, b"reduced", LARGE, storage_class=REDUCED)
        await repair(world)
        waiting = await queued(world)
        assert {(one.scheme, *one.marks) for one in waiting} == {
            (COPIES, MARK),
            (COPIES, REDUCED_MARK),
        }
        assert all(survives_any_node(world.store, one) for one in waiting)
        bring_back(world)
        await repair(world)
        assert await queued(world) == []
        for key, scheme in ((b"standard", Scheme(5, 4)), (b"reduced", Scheme(2, 1))):
            extent = await extent_of(world, bucket, key)
            assert (extent.scheme, extent.misplaced) == (scheme, ())
            assert await world.get(bucket, key) == LARGE

    run_coded(story, 3)


def test_a_conversion_may_use_the_upload_margin_unless_it_adds_overhead(run_coded, monkeypatch):
    """With their file headers, the shards of 2+4 are a little larger than three copies."""

    async def usage():
        return DriveUsage(100 * GIB, GIB + 100 * MIB, GIB, 0, 0, 0)

    async def story(world):
        bucket = await world.bucket()
        await world.put(bucket, b"key", MEDIUM)
        extent, margin = await extent_of(world, bucket, b"key"), UploadMargin(world.store)
        for drive in world.store.drives.values():
            monkeypatch.setattr(drive, "usage", usage)
        wide = replace(extent, scheme=Scheme(2, 4))
        async with margin.rewriting(replace(extent, scheme=COPIES), wide):
            assert not margin.shortages
        with pytest.raises(MarginReached):
            async with margin.rewriting(replace(extent, scheme=Scheme(2, 2)), wide):
                pass

    run_coded(story, 4)


def test_four_nodes_hand_shards_off_and_take_them_back_without_leftovers(run_coded):
    async def story(world):
        bucket = await world.bucket()
        take_offline(world, drives_of(world, 1))
        for key, data in ((b"large", LARGE), (b"medium", MEDIUM)):
            await world.put(bucket, key, data)
        files = world.files_count()
        assert files == sum(one.blocks_count * one.scheme.width for one in await queued(world))
        await repair(world)
        assert {one.scheme for one in await queued(world)} == {Scheme(8, 4), Scheme(2, 2)}
        bring_back(world)
        await repair(world)
        assert (await queued(world), world.files_count()) == ([], files)
        take_offline(world, [*drives_of(world, 0), world.drives[-1]])
        assert (await world.get(bucket, b"large"), await world.get(bucket, b"medium")) == (
            LARGE,
            MEDIUM,
        )

    run_coded(story, 4)


def test_a_code_with_one_parity_shard_is_not_taken_for_reduced_redundancy():
    """Otherwise a later, safer goal would skip the data."""
    members = sort_members(Member(f"d{n}", f"n{n}", "z") for n in range(4))
    first = coded_ring(None, members, "node", choose_layout(members, "node"))
    extent = Extent(bytes(16), 0, len(LARGE), BLOCK_BYTES, Scheme(3, 1), first.version)
    second = coded_ring(first, members, "node+drive", choose_layout(members, "node+drive"))
    after = DataStore(
        {}, DataRings({1: first, 2: second}), on_damage=print, block_bytes=BLOCK_BYTES
    )
    assert not after.is_reduced(extent)


def test_a_reduced_extent_keeps_its_class_apart_from_the_standard_one():
    assert schemes_of(ring_of(4, "node")).reduced == Scheme(3, 1)
    members = sort_members(Member(f"d{n}", f"n{n}", "z") for n in range(4))
    rings = DataRings({1: coded_ring(None, members, "node", choose_layout(members, "node"))})
    drives = {one.drive: MemoryDrive(one.drive, conftest.Clock()) for one in members}
    store = DataStore(drives, rings, on_damage=print, block_bytes=len(MEDIUM))
    # Large objects have the same scheme here.
    extent = Extent(bytes(16), 0, len(MEDIUM), len(MEDIUM), Scheme(3, 1), 1)
    assert asyncio.run(can_link(store, [extent], is_reduced=True))
    assert not asyncio.run(can_link(store, [extent], is_reduced=False))


@pytest.mark.parametrize("goal", ["node", "node+drive"])
@pytest.mark.parametrize("nodes", [3, 4, 5])
def test_an_upload_outlasts_a_node_and_a_drive_and_then_survives_any_node(run_coded, nodes, goal):
    """The node fails, fills up or hangs at a random block, and nobody knows before."""

    async def once(world, chance):
        kind = chance.choice(["fails", "hangs", "is full"])
        action = {
            "fails": Fail(DriveUnavailable("gone")),
            "hangs": Stall(anyio.Event()),
            "is full": Fail(StorageFull("full")),
        }[kind]
        first = 1 if kind == "is full" else chance.randint(1, 3)
        drives = dict(world.places)
        for one in [*drives_of(world, chance.randrange(nodes)), chance.choice(world.drives)]:
            drives[one.drive_id] = FaultyDrive(one, [Fault("write", action, nth=first, count=0)])
        times = WriteTimes(slow_s=0.02, grace_s=0.001, deadline_s=20)
        store = DataStore(
            drives, world.store.locations, on_damage=print, block_bytes=BLOCK_BYTES, times=times
        )
        data = chance.choice([LARGE, LARGE, LARGE, MEDIUM, SMALL])
        source = PieceReader(chance.choice([len(data), None]), pieces_of([data]))
        async with store:
            data_id = world.ids.data(world.clock.now())
            extent = await store.write(data_id, 0, source, is_reduced=chance.random() < 0.3)
        assert survives_any_node(store, extent)
        assert extent.marks or not any(entry.drive for entry in extent.misplaced)
        assert (
            b"".join([bytes(one) async for one in world.store.read(extent, 0, len(data))]) == data
        )

    async def story(world):
        for seed in range(SEEDS):
            await once(world, random.Random(seed))

    run_coded(story, nodes, goal)


def test_a_write_fails_if_only_one_node_takes_it(run_coded):
    async def story(world):
        bucket = await world.bucket()
        take_offline(world, world.drives[4:])
        with pytest.raises(QuorumNotReached):
            await world.put(bucket, b"k", LARGE)

    run_coded(story, 3)
