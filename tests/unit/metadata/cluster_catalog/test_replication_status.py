"""Replication status: whether a cluster can spare a replica or a node."""

from __future__ import annotations

import asyncio

import pytest

from objstore.metadata.cluster_catalog.replication_status import (
    Holders,
    ReplicationStatus,
    can_spare,
)
from tests.kit.catalogues.node_group import make_small, open_nodes
from tests.kit.waiting import until

VOTERS = ("a", "b", "c")


@pytest.mark.parametrize(
    ("usable", "complete", "is_spare"),
    [
        ("abc", "abc", True),
        ("bc", "bc", True),
        ("ab", "abc", False),  # the third one has everything, and is away: it may be lost
        ("abc", "ab", False),  # the third one is behind
    ],
)
def test_replica_may_be_removed_only_if_an_up_to_date_majority_remains(usable, complete, is_spare):
    """Emptying it otherwise would leave one copy of acknowledged writes, or none."""
    told = [
        ReplicationStatus(tuple(usable), {0: Holders(VOTERS, tuple(complete))}),
        ReplicationStatus((), {}),
    ]
    assert can_spare("a", 1, told) is is_spare
    assert can_spare("elsewhere", 1, told)


def test_no_replica_may_be_removed_while_a_partition_has_no_leader():
    """Only the leader knows which replicas are up to date."""
    assert not can_spare("a", 2, [ReplicationStatus(VOTERS, {0: Holders(VOTERS, VOTERS)})])


def test_replication_status_is_collected_from_all_leader_nodes(tmp_path, monkeypatch):
    """Each node knows only the partitions that it leads."""
    make_small(monkeypatch)

    async def scenario():
        async with open_nodes(tmp_path) as group:
            first, second, _ = group.nodes
            replication_status = first.node.replication_status
            assert await replication_status.can_do_without(first.replica, retry_timeout_s=300.0)
            total = replication_status.partitions_count

            async def led_counts():
                return [len(one.led) for one in (await replication_status.collect()).values()]

            # Leaders can still move, and a node that was slow to start may lead nothing.
            await until(led_counts, accept=lambda counts: max(counts) < sum(counts) == total)
            second.cut()
            assert not await first.node.replication_status.can_do_without(
                first.replica, retry_timeout_s=0.0
            )

    asyncio.run(scenario())
