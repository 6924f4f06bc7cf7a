"""Extents follow the ring when nodes come, leave or die: only what has to move moves, and nothing is missing on the way."""

from __future__ import annotations

import anyio
import pytest

from objstore.model.names import DriveId
from objstore.model.objects import Scheme
from objstore.replication.locations import located
from objstore.replication.shard_migration import ExtentPlacement
from objstore.storage.offline_drive import OfflineDrive
from tests.kit.fakes.plain_ring import PlainRing


def grown(world, scheme, before):
    """Return a world of one drive more than it takes, with data on some of them."""
    made = world(scheme, scheme.width + 1)
    made.ring = PlainRing(before.split(), scheme, is_turning=False)
    made.distance = lambda _drive: 1
    return made


CASES = [
    (Scheme(1, 2), "d0 d1 d2", "d3 d1 d2"),
    (Scheme(2, 2), "d0 d1 d2 d3", "d4 d1 d2 d3"),
]


@pytest.mark.parametrize(("scheme", "before", "after"), CASES)
@pytest.mark.parametrize("is_dead", [False, True])
def test_what_a_leaving_drive_has_is_made_elsewhere(
    world, body, read_all, data_id, payload, scheme, before, after, is_dead
) -> None:
    """Somebody takes the machine away when nothing is on it any more; of a dead one nobody can ask anything."""
    world = grown(world, scheme, before)

    async def story():
        async with world.store() as store:
            old = await store.write(data_id, 0, body(payload))
            kept = {name: dict(drive.files) for name, drive in world.inner.items()}
            assert await store.standing(old) == ExtentPlacement(is_at_home=True, lost=0)
            world.ring.publish(after.split(), leaving=["d0"])
            if is_dead:
                world.drives["d0"] = OfflineDrive(DriveId("d0"), "dead")
            assert await store.standing(old) == ExtentPlacement(is_at_home=False, lost=int(is_dead))
            new = await store.rehome(old)
            assert (new.ring_version, new.misplaced) == (world.ring.version, ())
            assert await read_all(store, old) == await read_all(store, new) == payload
            await store.leave(old, new)
            assert await store.standing(new) == ExtentPlacement(is_at_home=True, lost=0)
            assert await read_all(store, new) == payload
            newcomer = after.split()[0]
            for name in after.split()[1:]:
                assert world.inner[name].files.keys() == kept[name].keys()
            assert len(world.inner[newcomer].files) == old.blocks_count
            assert is_dead or not world.inner["d0"].files

    anyio.run(story)


def test_standalone_server_moves_data_to_an_added_drive(world, body, data_id, payload) -> None:
    """The scheme stays the same from 6 to 10 drives, so nothing else would free space on the old ones."""
    scheme, before, after = CASES[1]
    world = grown(world, scheme, before)
    world.distance = None

    async def story():
        async with world.store() as store:
            old = await store.write(data_id, 0, body(payload))
            world.ring.publish(after.split())
            assert not (await store.standing(old)).is_at_home
            assert (await store.standing(await store.rehome(old))).is_at_home

    anyio.run(story)


def test_copies_on_one_machine_are_one_loss(world, body, data_id, payload) -> None:
    """A store that grew from one machine to three would bring them to the others last."""
    scheme, before, after = CASES[0]
    world = grown(world, scheme, before)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload))
            world.ring.publish(after.split())
            assert (await store.standing(extent)).lost == 0
            world.ring.nodes = {"d0": "a", "d1": "a", "d2": "a", "d3": "b"}
            assert (await store.standing(extent)).lost == scheme.m

    anyio.run(story)


def test_a_shard_that_finds_no_place_is_remembered(world, body, read_all, data_id, payload) -> None:
    """Its new home may be away for a moment; until then it stays where it is."""
    scheme, before, after = CASES[0]
    world = grown(world, scheme, before)

    async def story():
        async with world.store() as store:
            old = await store.write(data_id, 0, body(payload))
            world.ring.publish(after.split())
            world.drives["d3"] = OfflineDrive(DriveId("d3"), "away")
            new = await store.rehome(old)
            assert {entry.drive for entry in new.misplaced} == {"d0"}
            await store.leave(old, new)
            assert await read_all(store, new) == payload
            assert len(world.inner["d0"].files) == old.blocks_count

    anyio.run(story)


@pytest.mark.parametrize(
    ("after", "full", "places"),
    [
        ("d1 d3 d2", "d3", "d0 d1 d2"),
        ("d1 d3 d2", "d0", "d1 d3 d2"),
        ("d1 d0 d3", "d0", "d0 d1 d3"),
        ("d1 d0 d3", "d2", "d1 d0 d3"),
    ],
)
def test_full_drive_never_leaves_two_shards_on_one_drive(
    world, body, read_all, data_id, payload, after, full, places
) -> None:
    world = grown(world, Scheme(1, 2), "d0 d1 d2")

    async def story():
        async with world.store() as store:
            old = await store.write(data_id, 0, body(payload))
            world.ring.publish(after.split())
            world.inner[full].capacity_bytes = 0
            new = await store.rehome(old)
            await store.leave(old, new)
            assert located(world.ring, new, 0) == places.split()
            assert await read_all(store, new) == payload

    anyio.run(story)


@pytest.mark.parametrize(("tolerance", "places"), [(1, "d3 d1 d2"), (2, "d0 d1 d2")])
def test_a_partial_move_keeps_the_tolerance(world, body, data_id, payload, tolerance, places):
    """The first copy moves to the node of the second one, which cannot leave."""
    world = world(Scheme(1, 2), 5)
    world.ring = PlainRing(["d0", "d1", "d2"], Scheme(1, 2), is_turning=False)

    async def story():
        async with world.store() as store:
            old = await store.write(data_id, 0, body(payload))
            world.ring.publish(["d3", "d4", "d2"])
            world.ring.nodes, world.ring.tolerance = {"d1": "shared", "d3": "shared"}, tolerance
            world.inner["d4"].capacity_bytes = 0
            assert located(world.ring, await store.rehome(old), 0) == places.split()

    anyio.run(story)
