"""Bootstrap of the metadata partitions, which happens only once."""

from __future__ import annotations

import asyncio

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.metadata.cluster_catalog.bootstrap import bootstrap_replicas, complete_bootstrap
from objstore.placement import Member, assign

MEMBERS = tuple(Member(f"r{number}", f"n{number}", "zone") for number in range(3))
RING = assign(MEMBERS, None, partitions_count=4, width=3, version=1)


class Store:
    """A store that remembers what it was founded with."""

    def __init__(self, replica):
        self.replica = replica
        self.founded = {}

    async def bootstrap(self, members):
        self.founded |= members


def test_node_creates_no_initial_replicas_once_the_cluster_bootstrap_is_complete(tmp_path):
    """An emptied store that bootstrapped again would vote without its earlier promises."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            for number in range(3):
                assert not await complete_bootstrap(control, RING)
                store = Store(f"r{number}")
                await bootstrap_replicas(control, f"n{number}", RING, [store])
                assert store.founded.keys() == set(range(4))
            assert await complete_bootstrap(control, RING)
            late = Store("r0")
            await bootstrap_replicas(control, "n0", RING, [late])
            assert not late.founded

    asyncio.run(scenario())
