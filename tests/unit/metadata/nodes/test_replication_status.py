"""Replication status: whether a cluster can spare a replica or a node."""

from __future__ import annotations

import asyncio

import pytest

from objstore.metadata.nodes.replication_status import (
    Holders,
    ReplicationStatus,
    can_spare,
    surviving,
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


@pytest.mark.parametrize(
    ("usable", "complete", "survives"),
    [
        ("abc", "abc", True),
        ("abc", "ab", False),  # the third one is on a new drive, and does not have everything yet
        ("ab", "abc", False),  # its drive failed, and nothing was written since
    ],
)
def test_partition_is_reported_to_survive_a_node_loss_only_if_all_voters_are_usable_and_up_to_date(
    usable, complete, survives
):
    """Operators shut nodes down on this advice, so an unusable voter must not count."""
    leader = {"a": ReplicationStatus(("a",), {0: Holders(VOTERS, tuple(complete))})}
    on_one_node = leader | {"b": ReplicationStatus(tuple(usable[1:]), {})}
    assert not surviving(on_one_node, "ab")
    spread = leader | {other: ReplicationStatus((other,), {}) for other in usable[1:]}
    assert bool(surviving(spread, "abc")) is survives


def test_partition_is_not_fault_tolerant_if_a_link_is_broken_or_a_node_loss_would_prevent_elections():
    statuses = {node: ReplicationStatus((node,), {}) for node in "bc"}
    statuses["a"] = ReplicationStatus(("a",), {0: Holders(VOTERS, VOTERS)})
    assert surviving(statuses, "abc") == {0}
    assert not surviving(statuses, "abcd")
    statuses["b"] = ReplicationStatus(("b",), {}, down=("c",))
    assert not surviving(statuses, "abc")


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

            async def local_counts():
                boards = [one.node.replication_status for one in group.nodes]
                return [await board.surviving(is_local=True) for board in boards]

            # Leaders can still move, and a node that was slow to start may lead nothing.
            await until(replication_status.surviving, accept=lambda count: count == total)
            await until(local_counts, accept=lambda counts: max(counts) < sum(counts) == total)
            second.cut()
            assert not await first.node.replication_status.can_do_without(
                first.replica, retry_timeout_s=0.0
            )

    asyncio.run(scenario())
