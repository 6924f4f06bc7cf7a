"""Repair makes a block whole again and never makes things worse."""

from __future__ import annotations

import anyio
import msgspec
import pytest

from objstore.model.errors import DriveUnavailable, UnreadableData
from objstore.model.names import DriveId
from objstore.model.objects import Misplaced, Scheme
from objstore.storage.format import PREFIX_BYTES


async def _repair_all(store, extent, **options):
    """Repair every block and return the extent as the catalogue would record it."""
    misplaced = []
    for block in range(extent.blocks_count):
        misplaced.extend(await store.repair(extent, block, **options))
    return msgspec.structs.replace(extent, misplaced=tuple(misplaced))


def _verified(world, extent):
    """Every shard at its home, and bytes as the first time."""
    return world.files_count() == extent.blocks_count * extent.scheme.width


@pytest.mark.parametrize(("scheme", "drives"), [(Scheme(1, 2), 3), (Scheme(4, 2), 6)], ids=str)
def test_lost_shards_come_back_as_they_were(world, body, data_id, payload, scheme, drives):
    """Bit by bit: the same file, header and all."""
    world = world(scheme, drives)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload))
            before = {name: dict(drive.files) for name, drive in world.inner.items()}
            world.inner["d0"].files.clear()
            name = next(iter(world.inner["d2"].files))
            file = bytearray(world.inner["d2"].files[name])
            file[PREFIX_BYTES + 3] ^= 0x40
            world.inner["d2"].files[name] = bytes(file)
            assert (await _repair_all(store, extent)).misplaced == ()
            assert {name: dict(drive.files) for name, drive in world.inner.items()} == before
            assert world.inner["d2"].quarantine == {name: bytes(file)}

    anyio.run(story)


def test_whole_block_is_left_alone(world, body, data_id, payload):
    """A repair that was queued twice does nothing the second time."""
    world = world(Scheme(4, 2), 6)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload))
            before = [dict(drive.files) for drive in world.inner.values()]
            assert await store.repair(extent, 0) == ()
            assert [dict(drive.files) for drive in world.inner.values()] == before

    anyio.run(story)


def test_shards_come_home_from_spares(world, body, read_all, data_id, payload):
    """Once the home is back; the copy on the spare stays until the record has changed."""
    world = world(Scheme(4, 2), 7)
    world.inner["d1"].is_away = True

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload))
            count = len(extent.misplaced)
            assert count
            assert await _repair_all(store, extent) == extent, "the home is still away"
            world.inner["d1"].is_away = False
            moved = await _repair_all(store, extent)
            assert moved.misplaced == ()
            assert world.files_count() == 6 * extent.blocks_count + count
            assert await read_all(store, moved) == payload
            assert await read_all(store, extent) == payload

    anyio.run(story)


def test_missing_shard_goes_to_a_spare_while_home_is_away(world, body, data_id):
    """Full strength first, the right place later."""
    world = world(Scheme(1, 1), 3)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(b"x" * 100))
            missing = msgspec.structs.replace(extent, misplaced=(Misplaced(0, 0, None),))
            world.inner["d0"].files.clear()
            world.inner["d0"].is_away = True
            assert await store.repair(missing, 0) == (Misplaced(0, 0, "d2"),)

    anyio.run(story)


def test_no_place_is_told_as_missing(world, body, data_id):
    """The queue keeps the block when no drive takes the shard."""
    world = world(Scheme(1, 1), 2)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(b"x" * 100))
            world.inner["d0"].files.clear()
            world.inner["d0"].capacity_bytes = 0
            assert await store.repair(extent, 0) == (Misplaced(0, 0, None),)

    anyio.run(story)


def test_drive_that_is_away_is_not_rebuilt_unless_lost(world, body, read_all, data_id, payload):
    """A reboot must not copy a whole drive; a drive that is declared lost must be."""
    world = world(Scheme(4, 2), 7)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload))
            lost = [shard for drive in ("d1",) for shard in world.inner[drive].files]
            count = world.files_count()
            world.inner["d1"].is_away = True
            assert await _repair_all(store, extent) == extent
            assert world.files_count() == count
            moved = await _repair_all(store, extent, lost_drives=["d1"])
            assert len(moved.misplaced) == len(lost)
            assert world.files_count() == count + len(lost)
            assert world.damage == []
            assert await read_all(store, moved) == payload

    anyio.run(story)


def test_below_quorum_nothing_is_touched(world, body, data_id, payload):
    """What is left is evidence for an operator, never garbage (users 2.7)."""
    world = world(Scheme(4, 2), 6)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload))
            for number in range(3):
                world.inner[f"d{number}"].files.clear()
            before = [dict(drive.files) for drive in world.inner.values()]
            with pytest.raises(UnreadableData):
                await store.repair(extent, 0)
            assert [dict(drive.files) for drive in world.inner.values()] == before

    anyio.run(story)


def test_repair_waits_for_drives_that_are_away(world, body, data_id, payload):
    """Too few in reach is not too few."""
    world = world(Scheme(4, 2), 6)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload))
            world.inner["d0"].files.clear()
            for number in (1, 2):
                world.inner[f"d{number}"].is_away = True
            with pytest.raises(DriveUnavailable):
                await store.repair(extent, 0)

    anyio.run(story)


def test_mixed_generations_are_refused(world, body, data_id):
    """Shards that are each intact but not of one block must not become data (users 2.5)."""
    first, second = world(Scheme(4, 2), 6), world(Scheme(4, 2), 6)

    async def story():
        async with first.store() as store:
            extent = await store.write(data_id, 0, body(b"a" * 1000))
            async with second.store() as other:
                await other.write(data_id, 0, body(b"b" * 1000))
            first.inner["d1"].files = second.inner["d1"].files
            first.inner["d0"].files.clear()
            with pytest.raises(UnreadableData, match="differs from the original"):
                await store.repair(extent, 0)

    anyio.run(story)


def test_a_shard_that_could_not_be_looked_at_is_not_taken_for_whole(world, body, data_id, payload):
    """Whoever fills a drive must not call it filled because it hung when it was asked."""
    world = world(Scheme(4, 2), 6)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload))
            world.inner["d0"].is_away = True
            assert await store.repair(extent, 0) == ()
            assert await store.repair(extent, 0, expected=[DriveId("d1")]) == ()
            with pytest.raises(DriveUnavailable):
                await store.repair(extent, 0, expected=[DriveId("d0")])
            world.inner["d0"].is_away = False
            world.inner["d0"].files.clear()
            assert await store.repair(extent, 0, expected=[DriveId("d0")]) == ()
            assert len(world.inner["d0"].files) == 1

    anyio.run(story)


def test_a_drive_that_stood_in_for_another_is_filled_again(world, body, data_id, payload):
    """The shard is where the catalogue says, though its home is back: at home nobody would look for it, but the sweep."""
    world = world(Scheme(1, 2), 4)

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(payload[:1000]))
            [spare] = [name for name, drive in world.inner.items() if not drive.files]
            home = next(name for name, drive in world.inner.items() if name != spare)
            [name] = world.inner[home].files
            world.inner[home].files.clear()
            stands_in = Misplaced(0, int(name.rpartition("-")[2]), DriveId(spare))
            extent = msgspec.structs.replace(extent, misplaced=(stands_in,))
            assert await store.repair(extent, 0, expected=[DriveId(spare)]) == (stands_in,)
            assert list(world.inner[spare].files) == [name]
            assert not world.inner[home].files

    anyio.run(story)


def test_a_lost_shard_is_made_anew_on_a_node_that_has_none_of_the_block(
    world, body, read_all, data_id, payload
):
    """Beside the other copy it would be lost with it."""
    world = world(Scheme(1, 1), 4)
    world.ring.nodes = {"d0": "n1", "d1": "n2", "d2": "n1", "d3": "n2"}

    async def story():
        async with world.store(block_bytes=PREFIX_BYTES) as store:
            extent = await store.write(data_id, 0, body(payload[: 16 * PREFIX_BYTES]))
            world.inner["d1"].is_away = True
            moved = await _repair_all(store, extent, lost_drives=["d1"])
            assert {entry.drive for entry in moved.misplaced} == {"d3"}
            assert await read_all(store, moved) == payload[: 16 * PREFIX_BYTES]

    anyio.run(story)


@pytest.mark.parametrize(("scheme", "drives"), [(Scheme(1, 2), 3), (Scheme(4, 2), 6)], ids=str)
@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_rebuild_reads_k_shards_unless_one_is_damaged(
    world, body, data_id, monkeypatch, scheme, drives, is_damaged
):
    world, calls = world(scheme, drives), []

    def counted(name, method):
        def call(*arguments, **named):
            calls.append(name)
            return method(*arguments, **named)

        return call

    async def story():
        async with world.store() as store:
            extent = await store.write(data_id, 0, body(b"abc" * 300))
            by_shard = sorted(world.inner.items(), key=lambda item: next(iter(item[1].files)))
            (_, first), (slot, emptied) = by_shard[0], by_shard[-1]
            before = dict(emptied.files)
            emptied.files.clear()
            if is_damaged:
                [(name, file)] = first.files.items()
                first.files[name] = file[:-1] + bytes([file[-1] ^ 1])
            for drive in world.inner.values():
                for name in ("read", "verify"):
                    monkeypatch.setattr(drive, name, counted(name, getattr(drive, name)))
            assert await store.repair(extent, 0, expected=[DriveId(slot)]) == ()
            assert emptied.files == before
            assert is_damaged or calls == ["read"] * scheme.k

    anyio.run(story)
