"""Leader assignments in the control store: each epoch is issued once."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.consensus import NO_REPLICA, Epoch, ReplicaId
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import (
    LeaderAssignment,
    LeaderAssignments,
)
from objstore.model.errors import OperationAborted, StorageFull
from objstore.model.names import PartitionId

A, B = ReplicaId("a"), ReplicaId("b")
P, Q = PartitionId(1), PartitionId(2)


@pytest.fixture
def story(tmp_path):
    """Run something over a control store."""

    def run(scenario):
        async def inside():
            async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
                await scenario(control)

        asyncio.run(inside())

    return run


def test_assignment_raises_the_epoch_and_leaves_other_partitions_unchanged(story):
    """The new epoch also exceeds any that a replica has promised."""

    async def scenario(control):
        names = LeaderAssignments(control)
        await names.load()
        assert names[P] == LeaderAssignment(Epoch(0), NO_REPLICA)
        assert await names.assign({P: A, Q: B}, above={}) == {
            P: LeaderAssignment(Epoch(1), A),
            Q: LeaderAssignment(Epoch(1), B),
        }
        await names.assign({P: B}, above={P: Epoch(7)})
        assert (names[P], names[Q]) == (
            LeaderAssignment(Epoch(8), B),
            LeaderAssignment(Epoch(1), B),
        )
        after = LeaderAssignments(control)
        await after.load()
        assert after[P] == LeaderAssignment(Epoch(8), B)

    story(scenario)


def test_second_of_two_concurrent_leader_assignments_is_rejected(story):
    """The loser reloads the assignments, and its next attempt uses a higher epoch."""

    async def scenario(control):
        first, second = LeaderAssignments(control), LeaderAssignments(control)
        await first.load()
        await second.load()
        await first.assign({P: A}, above={})
        with pytest.raises(OperationAborted):
            await second.assign({P: B}, above={})
        assert second[P] == LeaderAssignment(Epoch(1), A)
        await second.assign({P: B}, above={})
        assert second[P] == LeaderAssignment(Epoch(2), B)

    story(scenario)


def test_failed_control_store_write_leaves_the_leader_assignments_unchanged(story):
    """No replica may learn of an epoch that is not in the control store."""

    async def scenario(control):
        names = LeaderAssignments(control)
        await names.assign({P: A}, above={})

        async def put(*_, **__):
            raise StorageFull("full")

        control.put = put
        with pytest.raises(StorageFull):
            await names.assign({P: B}, above={})
        assert names[P] == LeaderAssignment(Epoch(1), A)

    story(scenario)
