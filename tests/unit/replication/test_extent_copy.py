"""Copies of the names of shared data arrive at one origin, whichever layouts they pass through."""

from __future__ import annotations

from itertools import count

import anyio
from msgspec.structs import replace

from objstore.model.errors import StorageFull
from objstore.model.names import DataId, DriveId, origin_of, stamp_of
from objstore.model.objects import Scheme
from objstore.replication.extent_copy import copy_extent
from tests.kit.fakes.faulty_drive import Fail, Fault, FaultyDrive

IDS = (DataId((2 * number).to_bytes(16, "big")) for number in count(1))


def origin(extent):
    return origin_of(extent.data_id, extent.part)


def copy(store, extent, *, is_reduced=False, **options):
    return copy_extent(store, extent, next(IDS), is_reduced=is_reduced, **options)


async def has_links():
    return True


def test_the_origin_depends_only_on_the_data_and_the_layout(
    world, body, read_all, data_id, payload
):
    world = world(Scheme(1, 2), 3)

    async def story():
        async with world.store() as store, world.store(block_bytes=100_000) as other:
            store.has_links = other.has_links = has_links
            first = await store.write(data_id, 7, body(payload))
            reduced = await copy(store, first, is_reduced=True)
            smaller = await copy(other, first, part=2)
            detour = await copy(store, smaller, is_reduced=True)
            back = await copy(store, detour)
            assert origin(detour) == origin(reduced)
            assert origin(back) == origin(first) == (data_id, 7)
            assert len({origin(first), origin(reduced), origin(smaller)}) == 3
            assert stamp_of(origin(reduced)[0]) == stamp_of(data_id)
            for extent in (reduced, smaller, detour, back):
                assert await read_all(store, extent) == payload

    anyio.run(story)


def test_a_fallback_to_the_standard_scheme_gets_the_origin_of_that_scheme(
    world, body, read_all, data_id, payload
):
    world = world(Scheme(1, 2), 3)

    async def story():
        async with world.store() as store:
            store.has_links = has_links
            first = await store.write(data_id, 0, body(payload))
            full = Fault("write", Fail(StorageFull("full")), count=0)
            world.drives[DriveId("d1")] = FaultyDrive(world.inner[DriveId("d1")], [full])
            second = await copy(store, first, is_reduced=True)
            assert (second.scheme, origin(second)) == (first.scheme, origin(first))
            assert await read_all(store, second) == payload

    anyio.run(story)


def test_a_store_without_links_gets_ordinary_ids(world, body, data_id, payload):
    async def story():
        async with world(Scheme(1, 2), 3).store() as store:
            first, fresh = await store.write(data_id, 0, body(payload)), next(IDS)
            second = await copy_extent(store, first, fresh, is_reduced=False)
            assert second == replace(first, data_id=fresh)

    anyio.run(story)


def test_a_restored_cluster_backup_never_gives_two_layouts_one_origin(
    world, body, data_id, payload
):
    """The backup stores an object and its transitioned copy under their IDs, both as one copy."""

    async def story():
        async with world(Scheme(1, 2), 3).store() as store:
            store.has_links, store.cluster_id = has_links, "original"
            first = await store.write(data_id, 0, body(payload))
            reduced = await copy(store, first, is_reduced=True)
        restored = world(Scheme(1, 2), 3)
        async with restored.store() as store:
            store.has_links, store.cluster_id = has_links, "restored"
            restored.ring.scheme = Scheme(1, 0)
            saved = [await store.write(one.data_id, 0, body(payload)) for one in (first, reduced)]
            assert [*map(origin, saved)] == [origin(first), origin(reduced)]
            assert {one.scheme for one in saved} == {Scheme(1, 0)}
            restored.ring.scheme = Scheme(1, 2)
            copies = [await copy(store, saved[0]), await copy(store, saved[1], is_reduced=True)]
            assert origin(copies[0]) != origin(copies[1])

    anyio.run(story)
