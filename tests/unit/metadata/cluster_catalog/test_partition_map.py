"""How the partition map applies leader assignments."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.metadata.cluster_catalog.partition_map import FollowedAssignments, PartitionMap
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignments


def test_call_in_flight_is_cancelled_when_its_partition_is_assigned_a_new_leader(tmp_path):
    """The old leader may be isolated and never respond."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            partitions = PartitionMap(control, "n0", [])
            partitions.on_assignments = lambda _assignments: None
            following = asyncio.get_running_loop().create_task(partitions.follow())
            await partitions.loaded()
            calls = [asyncio.get_running_loop().create_task(asyncio.sleep(600)) for _ in range(2)]
            for partition, call in enumerate(calls):
                partitions.cancel_on_leader_change([partition], call)
            await LeaderAssignments(control).assign({0: "r1"}, above={})
            with pytest.raises(asyncio.CancelledError):
                await calls[0]
            assert not calls[1].done()
            assert partitions.names[0].leader == "r1"
            for task in (calls[1], following):
                task.cancel()

    asyncio.run(scenario())


def test_leader_assignment_with_an_older_epoch_is_ignored(tmp_path):
    """A control store that was rolled back must not reinstate old leaders."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            table, names = LeaderAssignments(control), FollowedAssignments()
            await table.assign({0: "r1", 1: "r2"}, above={})
            older = await control.get("metadata/leaders")
            await table.assign({0: "r2"}, above={})
            newer = await control.get("metadata/leaders")
            assert names.take(newer.value).keys() == {0, 1}
            assert names.take(older.value) == {}
            assert names[0].leader == "r2"

    asyncio.run(scenario())
