"""Uploads of the class that survives one loss take the fewest bytes, and never fail where others do not."""

from __future__ import annotations

import itertools

import anyio
import pytest

from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Extent, Scheme
from objstore.replication.fallback import attempt_id
from objstore.replication.store import DataStore
from objstore.storage.offline_drive import OfflineDrive
from tests.kit.fakes.faulty_drive import Fail, Fault, FaultyDrive, Stall

GONE = DriveUnavailable("gone")
FULL = StorageFull("full")
USUAL = {3: Scheme(1, 2), 4: Scheme(2, 2), 6: Scheme(4, 2)}
SECOND = DataId(b"\x0a" * 16)


@pytest.mark.parametrize("count", USUAL)
def test_one_loss_costs_nothing_and_one_more_byte_is_not_kept(
    world, body, read_all, data_id, payload, count
):
    """That is the bargain: two nodes' worth of data on three, and whichever goes is made anew before the next one does."""
    world = world(USUAL[count], count)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload), is_reduced=True)
            assert (extent.scheme, extent.misplaced) == (Scheme(count - 1, 1), ())
            stored = sum(
                len(file) for drive in world.inner.values() for file in drive.files.values()
            )
            assert stored < len(payload) * count / (count - 1) + world.files_count() * 8192
            for drive in world.inner.values():
                drive.files.clear()
                assert await read_all(store, extent) == payload
                for block in range(extent.blocks_count):
                    assert await store.repair(extent, block) == ()

    anyio.run(story)


@pytest.mark.parametrize("count", USUAL)
def test_small_bodies_are_two_copies(world, body, read_all, data_id, count):
    """As everywhere, a shard costs more than the bytes of a small body; with a drive away there are still places for two."""
    world = world(USUAL[count], count)

    async def story():
        async with world.store(copied_bytes_max=1000) as store:
            extent = await store.write(data_id, 0, body(b"x" * 1000), is_reduced=True)
            assert extent.scheme == store.scheme_of(1000, is_reduced=True) == Scheme(1, 1)
            for pair in itertools.combinations(world.inner, 2):
                world.inner[pair[0]].is_away = True
                assert await read_all(store, extent) == b"x" * 1000
                world.inner[pair[0]].is_away = False

    anyio.run(story)


@pytest.mark.parametrize("count", USUAL)
def test_where_a_drive_is_away_the_upload_is_kept_as_others(
    world, body, read_all, data_id, payload, count
):
    """All shards are wanted and there are too few places; less than one loss to spare is not an answer."""
    world = world(USUAL[count], count)
    world.drives[DriveId("d1")] = OfflineDrive(DriveId("d1"), "away")

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload), is_reduced=True)
            assert (extent.data_id, extent.scheme) == (data_id, USUAL[count])
            world.inner[DriveId("d2")].is_away = True
            assert await read_all(store, extent) == payload

    anyio.run(story)


@pytest.mark.parametrize("error", [GONE, FULL], ids=["gone", "full"])
def test_a_drive_that_nobody_knew_to_be_away_ends_no_upload(
    world, body, read_all, data_id, payload, error
):
    """It is found at the first block, which is at hand still: the client hears nothing of it. The drives keep what is named."""
    world = world(USUAL[3], 3)
    fault = Fault("write", Fail(error), count=0)
    world.drives[DriveId("d1")] = FaultyDrive(world.inner[DriveId("d1")], [fault])

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload), is_reduced=True)
            assert (extent.data_id, extent.scheme) == (attempt_id(data_id, 1), USUAL[3])
            assert await read_all(store, extent) == payload
            # The next one does not try in vain: its name is the first one.
            again = await store.write(SECOND, 0, body(payload), is_reduced=True)
            assert (again.data_id, again.scheme) == (SECOND, USUAL[3])

    anyio.run(story)
    assert world.files_count() == 2 * 2 * 3  # objects, copies, blocks; nothing of the first attempt


def test_an_upload_falls_back_when_a_drive_fails_after_the_first_block(
    world, body, read_all, data_id, payload
):
    world = world(USUAL[3], 3)
    fault = Fault("write", Fail(GONE), nth=2, count=0)
    world.drives[DriveId("d1")] = FaultyDrive(world.inner[DriveId("d1")], [fault])

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload), is_reduced=True)
            assert extent.scheme == USUAL[3]
            assert await read_all(store, extent) == payload

    anyio.run(story)


def test_a_drive_that_hangs_is_not_waited_for_as_long_as_others(world, body, data_id, payload):
    """Clients give up after a minute, and standard uploads would have gone on without it long before."""
    world = world(USUAL[3], 3)

    async def story():
        stall = Fault("write", Stall(anyio.Event()), count=0)
        world.drives[DriveId("d1")] = FaultyDrive(world.inner[DriveId("d1")], [stall])
        async with world.store(slow_s=0.01, grace_s=0.01, deadline_s=3600) as store:
            extent = await store.write(data_id, 0, body(payload), is_reduced=True)
            assert extent.scheme == USUAL[3]

    anyio.run(story)


@pytest.mark.parametrize(
    ("scheme", "places", "expected"),
    [
        (Scheme(2, 1), 3, True),
        (Scheme(5, 1), 6, True),
        (Scheme(1, 1), 3, True),  # a small one
        (
            Scheme(1, 1),
            2,
            False,
        ),  # all that two drives could do: it wants a third copy when there is a third
        (Scheme(1, 2), 3, False),
        (Scheme(1, 0), 1, False),
    ],
)
def test_an_extent_tells_how_safe_it_is_to_be(world, data_id, scheme, places, expected):
    """Moves go by it: data of two drives becomes as safe as new data, what was to be cheap stays so."""
    world = world(Scheme(1, places - 1), places)
    store = DataStore(world.drives, world.ring, on_damage=print, block_bytes=1)
    assert store.is_reduced(Extent(data_id, 0, 1, 1, scheme, world.ring.version)) is expected


def test_the_other_name_is_another_one_of_the_same_time(data_id):
    """Sweeps go by the time in a name; a shard that hangs somewhere must not take the place of the next attempt's."""
    assert len({attempt_id(data_id, attempt) for attempt in range(3)}) == 3
    assert attempt_id(data_id, 2)[:-1] == data_id[:-1]
