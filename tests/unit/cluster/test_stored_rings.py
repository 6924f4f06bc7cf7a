"""Publishing rings: validation and concurrent publishers."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.stored_rings import DATA_RINGS, InvalidRing, read_rings
from objstore.placement import Member, Ring, assign
from objstore.placement.ring import pack_table
from objstore.replication.ring_publishing import publish_ring


def wants(drive):
    """Decide as a node does that has one drive: the ring of all that are known, and this one."""

    async def decide(newest):
        members = {} if newest is None else {member.drive: member for member in newest.members}
        if drive in members:
            return None
        members[drive] = Member(drive, f"node of {drive}", "zone")
        version = 1 if newest is None else newest.version + 1
        return assign(members.values(), newest, partitions_count=8, width=1, version=version)

    return decide


def test_concurrent_publishers_agree_on_each_ring_version(tmp_path):
    """With two tables under one version, nodes would look for data in different places."""

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            names = [f"d{number}" for number in range(5)]
            known = await asyncio.gather(
                *(publish_ring(control, DATA_RINGS, wants(name)) for name in names)
            )
            stored = await read_rings(control, DATA_RINGS)
            assert list(stored) == [1, 2, 3, 4, 5]
            assert [member.drive for member in stored[5].members] == names
            for rings in known:
                assert rings == {version: stored[version] for version in rings}
            before = await control.revision()
            await publish_ring(control, DATA_RINGS, wants("d0"))
            assert await control.revision() == before

    asyncio.run(story())


@pytest.mark.parametrize(
    ("nodes", "zones", "weights", "rows", "cause"),
    [
        (
            "abcd",
            "zzzz",
            (1, 1, 1, 1),
            [(0, 0), (1, 2), (1, 3), (2, 3)],
            "drive d0 occupies 2 slots",
        ),
        ("aabb", "zzzz", (1, 1, 1, 1), [(0, 1), (2, 3)] * 2, "node a holds 2, at most 1"),
        ("aaaa", "zzzz", (1, 1, 1, 1), [(0, 1), (2, 3)] * 2, "node a holds 2, at most 1"),
        ("abcd", "xxyy", (1, 1, 1, 1), [(0, 1), (2, 3)] * 2, "zone x holds 2, at most 1"),
        ("abcd", "zzzz", (1, 1, 1, 3), [(0, 1), (2, 3)] * 2, "drive d3 holds 2 slots, share 4.00"),
    ],
)
def test_invalid_ring_is_never_stored(tmp_path, nodes, zones, weights, rows, cause):
    members = tuple(Member(f"d{at}", nodes[at], zones[at], weights[at]) for at in range(4))

    async def decide(_newest):
        return Ring(1, 4, 2, members, pack_table(rows))

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            with pytest.raises(InvalidRing, match=cause):
                await publish_ring(control, DATA_RINGS, decide)
            assert await read_rings(control, DATA_RINGS) == {}

    asyncio.run(story())
