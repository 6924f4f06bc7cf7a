"""The cluster ID: the first writer wins, and a node with another cluster's data is rejected."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.cluster_id import join_cluster
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.model.errors import OtherCluster


def test_concurrently_joining_nodes_all_get_the_cluster_id_that_was_stored_first(tmp_path):
    """A node with the data of a standalone store gives the cluster that store's ID."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            joining = (join_cluster(control, held="", fresh=f"new-{number}") for number in range(5))
            assert len({*await asyncio.gather(*joining)}) == 1
        async with SqliteControlStore.open(tmp_path / "grown.sqlite") as control:
            assert await join_cluster(control, held="store", fresh="new") == "store"
            assert await join_cluster(control, held="", fresh="newer") == "store"
            assert await join_cluster(control, held="store", fresh="newer") == "store"

    asyncio.run(scenario())


def test_join_with_data_of_another_cluster_fails_and_names_both_ids(tmp_path):
    """Otherwise its shards would be mixed with the cluster's, or deleted as orphans."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            await join_cluster(control, held="", fresh="first")
            before = await control.revision()
            with pytest.raises(OtherCluster, match=r"other.*first"):
                await join_cluster(control, held="other", fresh="new")
            assert await control.revision() == before

    asyncio.run(scenario())
