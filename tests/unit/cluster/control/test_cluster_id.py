"""One cluster, whoever comes first; data of another one stays out."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.cluster_id import join_cluster
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.model.errors import OtherCluster


def test_whoever_comes_first_founds_and_all_others_join(tmp_path):
    """Blank nodes start at the same time; one of them with data of a store that grows gives its name to the cluster."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            joining = (join_cluster(control, held="", fresh=f"new-{number}") for number in range(5))
            assert len({*await asyncio.gather(*joining)}) == 1
        async with SqliteControlStore.open(tmp_path / "grown.sqlite") as control:
            assert await join_cluster(control, held="store", fresh="new") == "store"
            assert await join_cluster(control, held="", fresh="newer") == "store"
            assert await join_cluster(control, held="store", fresh="newer") == "store"

    asyncio.run(scenario())


def test_a_node_with_data_of_another_cluster_is_refused_and_told_both(tmp_path):
    """Its shards and names would be mixed into those of the others, or taken for left-overs and removed."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            await join_cluster(control, held="", fresh="first")
            before = await control.revision()
            with pytest.raises(OtherCluster, match=r"other.*first"):
                await join_cluster(control, held="other", fresh="new")
            assert await control.revision() == before

    asyncio.run(scenario())
