"""The rings of a store: the next one when it gets more drives, the old ones for what was placed by them."""

from __future__ import annotations

import asyncio
import sys

import msgspec
import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.stored_rings import PlacementError
from objstore.model.errors import RingUnknown
from objstore.model.objects import Scheme
from objstore.replication import isal
from objstore.replication.data_rings import DataRings, open_rings, read_rings


def test_more_drives_make_the_next_ring(tmp_path):
    """New writes use it; extents of before still name the old one, and a drive that is not there stays in both."""

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            rings = await open_rings(control, ["a"])
            assert (rings.version, rings.scheme) == (1, Scheme(1, 0))
            rings = await open_rings(control, ["a", "b", "c"])
            assert (rings.version, rings.scheme) == (2, Scheme(1, 2))
            assert rings.homes(b"block", 1, 3) == ("a",)
            assert set(rings.homes(b"block", 2, 3)) == {"a", "b", "c"}
            assert (rings.earlier_schemes(1), rings.earlier_schemes(2)) == ([Scheme(1, 0)], [])
            rings = await open_rings(control, ["a", "b"])
            assert (rings.version, rings.scheme) == (2, Scheme(1, 2))
            assert (await read_rings(control)).version == 2

    asyncio.run(story())


def test_with_the_second_node_no_node_has_two_shards_of_a_block(tmp_path):
    """Four directories of one machine are four places for 2+2; beside two other machines they are one of three."""

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            nodes = {"a1": "a", "a2": "a", "a3": "a", "a4": "a", "b1": "b", "c1": "c", "c2": "c"}

            async def record(*drives):
                for drive in drives:
                    data = msgspec.json.encode(DriveRecord(drive, "/mnt/1", node=nodes[drive]))
                    await control.put(DRIVES + drive, data)
                return await open_rings(control, drives)

            alone = await record("a1", "a2", "a3", "a4")
            assert (alone.scheme, alone.nodes) == (Scheme(2, 2), {})
            assert (await record("b1")).scheme == Scheme(1, 1)
            rings = await record("c1", "c2")
            assert (rings.scheme, rings.nodes) == (Scheme(1, 2), nodes)
            for number in range(100):
                homes = rings.homes(b"%d" % number, rings.version, 3)
                assert {nodes[drive] for drive in homes} == {"a", "b", "c"}

    asyncio.run(story())


def test_a_ring_that_others_publish_is_followed(tmp_path):
    """An extent that was placed by it is readable at once, and new ones are placed by it without a restart."""

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            rings = await open_rings(control, ["a"])
            others = await open_rings(control, ["a", "b", "c"])
            with pytest.raises(RingUnknown):
                rings.homes(b"block", 2, 3)
            await rings.catch_up(2)
            assert rings.homes(b"block", 2, 3) == others.homes(b"block", 2, 3)
            async with asyncio.timeout(60), asyncio.TaskGroup() as group:
                following = group.create_task(rings.follow())
                others = await open_rings(control, ["a", "b", "c", "d"])
                while rings.version < 3:  # noqa: ASYNC110 - nobody else waits for a ring
                    await asyncio.sleep(0)
                following.cancel()
            assert (rings.scheme, rings.current) == (others.scheme, others.current)

    asyncio.run(story())


def test_old_rings_are_kept_by_their_version():
    """An extent names the ring it was placed by."""

    class Ring:
        parity = 0

        drive_tolerance = 1

        def table_for(self, _width):
            return self

        def __init__(self, version):
            self.version, self.width, self.members, self.tolerance = version, 1, (), 1

        def partition_for(self, block):
            return block

        def homes(self, partition):
            return (self.version, partition)

    rings = DataRings({1: Ring(1), 3: Ring(3)})
    assert rings.version == 3
    assert rings.homes(b"x", 1, 3) == (1, b"x")


def test_a_machine_without_the_erasure_code_keeps_copies(tmp_path, monkeypatch):
    """A laptop has no wheel of the library, and no need of it with up to five directories; with six the start says so."""
    monkeypatch.setitem(sys.modules, "cffi", None)
    isal._library.cache_clear()

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            assert (await open_rings(control, "abcde")).scheme == Scheme(1, 2)
            with pytest.raises(PlacementError, match="its 6 directories"):
                await open_rings(control, "abcdef")
            assert (await read_rings(control)).version == 1
            monkeypatch.undo()
            assert (await open_rings(control, "abcde")).scheme == Scheme(3, 2)
            monkeypatch.setitem(sys.modules, "cffi", None)
            isal._library.cache_clear()
            with pytest.raises(PlacementError, match="erasure coding on its 5 directories"):
                await open_rings(control, "abcde")

    asyncio.run(story())
