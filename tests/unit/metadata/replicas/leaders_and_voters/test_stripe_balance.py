"""No node of six holds or leads more than 1.5 times its share of any spread bucket."""

from __future__ import annotations

from collections import Counter

import pytest

from objstore.cluster.ring_stripes import STRIPES, assign_striped
from objstore.metadata.partitioning import CLUSTER_SPREAD, PARTITIONS_COUNT, partitions_of
from objstore.metadata.replicas.leaders_and_voters.leader_balance import GAP_MIN, balancing_moves
from objstore.metadata.replicas.leaders_and_voters.partition_plan import choose_leader
from objstore.metadata.replicas.leaders_and_voters.stripe_balance import stripe_swaps
from objstore.placement import Member, sort_members, validate, validate_change

BUCKETS = {frozenset(partitions_of(b"%16d" % number, CLUSTER_SPREAD)) for number in range(200)}


class Cluster:
    """The real ring and the real choice of leaders, with transfers that complete at once."""

    def __init__(self, drives):
        self.drives, self.ring, self.leaders = drives, None, {}

    def resize(self, nodes):
        members = sort_members(
            Member(f"d{node}-{drive}", f"n{node}", "zone")
            for node in range(nodes)
            for drive in range(self.drives)
        )
        before = self.ring
        self.ring = assign_striped(
            members,
            before,
            partitions_count=PARTITIONS_COUNT,
            width=3,
            version=1 if before is None else before.version + 1,
        )
        assert not validate(self.ring)
        assert before is None or not validate_change(before, self.ring)
        self.node_of = {member.drive: member.node for member in members}
        self.voters = {p: self.ring.homes(p) for p in range(PARTITIONS_COUNT)}
        self.settle()

    def settle(self, down=""):
        """Replace missing leaders, and transfer leadership until the balancers rest."""
        fit = {drive for drive, node in self.node_of.items() if node != down}
        load = Counter(self.leaders.values())
        for p, voters in self.voters.items():
            if self.leaders.get(p) not in fit.intersection(voters):
                self.leaders[p] = choose_leader(voters, load, usable=fit, wanted=voters, avoid="")
                load[self.leaders[p]] += 1
        gap_max = GAP_MIN - 1
        for _ in range(100):
            levelling = balancing_moves(
                self.leaders, self.voters, fit, gap_max=gap_max, moves_max=8
            )
            gap_max = 1 if levelling else GAP_MIN - 1
            moves = levelling or stripe_swaps(self.leaders, self.voters, fit, self.node_of)
            if not moves:
                return
            assert all(to in fit and to in self.voters[p] for p, to in moves.items())
            self.leaders |= moves
        pytest.fail("the balancers do not rest")

    def worst_share(self, drives_of, nodes):
        counts = [
            Counter(self.node_of[drive] for p in bucket for drive in drives_of(p))
            for bucket in BUCKETS
        ]
        return max(max(count.values()) * nodes / count.total() for count in counts)

    def worst_led(self, nodes):
        return self.worst_share(lambda p: [self.leaders[p]], nodes)


def test_each_cluster_bucket_is_spread_over_one_of_eight_interleaved_sets_of_catalog_partitions():
    assert {frozenset(range(s, PARTITIONS_COUNT, STRIPES)) for s in range(STRIPES)} == BUCKETS


@pytest.mark.parametrize("drives", [1, 2, 4])
@pytest.mark.parametrize("sizes", [(6,), (3, 4, 5, 6), (3, 6), (7, 6)])
def test_replicas_and_leaders_of_every_bucket_are_balanced_over_six_nodes(drives, sizes):
    cluster = Cluster(drives)
    for nodes in sizes:
        cluster.resize(nodes)
    assert cluster.worst_share(cluster.voters.get, 6) <= 1.5
    assert cluster.worst_led(6) <= 1.5
    for down in range(6):
        cluster.settle(down=f"n{down}")
        assert cluster.worst_led(5) <= 1.6  # Only nodes that hold its partitions can step in.
        cluster.settle()
        assert cluster.worst_led(6) <= 1.5


def test_five_replicas_use_all_four_nodes_again_after_drives_have_returned():
    """A partition on only three nodes would not survive a node and then a drive."""
    drives = [Member(f"d{number}", f"n{number // 4}", "zone") for number in range(16)]
    ring = None
    for version, absent in enumerate([(), (0,), (0, 1), (), (4, 5, 6, 7), ()], 1):
        members = sort_members(one for number, one in enumerate(drives) if number not in absent)
        previous, ring = (
            ring,
            assign_striped(
                members, ring, partitions_count=PARTITIONS_COUNT, width=5, version=version
            ),
        )
        assert not validate(ring)
        assert previous is None or not validate_change(previous, ring)
        if len(absent) <= 1:
            assert {len({ring.members[at].node for at in row}) for row in ring.rows()} == {4}
