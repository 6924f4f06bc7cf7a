"""Partitions begin once, when every node has its replicas."""

from __future__ import annotations

import asyncio

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.metadata.nodes.bootstrap import end_founding, found_replicas
from objstore.placement import Member, assign

MEMBERS = tuple(Member(f"r{number}", f"n{number}", "zone") for number in range(3))
RING = assign(MEMBERS, None, partitions_count=4, width=3, version=1)


class Store:
    """A store that remembers what it was founded with."""

    def __init__(self, replica):
        self.replica = replica
        self.founded = {}

    async def found(self, members):
        self.founded |= members


def test_nobody_founds_when_it_is_over(tmp_path):
    """A store that lost everything, and founded again, would have forgotten what it promised."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            for number in range(3):
                assert not await end_founding(control, RING)
                store = Store(f"r{number}")
                await found_replicas(control, f"n{number}", RING, [store])
                assert store.founded.keys() == set(range(4))
            assert await end_founding(control, RING)
            late = Store("r0")
            await found_replicas(control, "n0", RING, [late])
            assert not late.founded

    asyncio.run(scenario())
