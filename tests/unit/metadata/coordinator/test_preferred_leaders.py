"""In a small cluster, the coordinator gathers the leaders of a bucket on one node."""

from __future__ import annotations

from collections import Counter

import pytest

from objstore.cluster.ring_stripes import STRIPES, assign_striped
from objstore.metadata.coordinator.core import PREFER_AGAIN_S, Coordinator, NodeReport
from objstore.metadata.coordinator.layout import Layout
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignment
from objstore.placement import Member

PARTITIONS = 64


class Cluster:
    """The real ring and coordinator, with nodes that serve and transfer at once."""

    def __init__(self, nodes, drives, width):
        self.homes = {f"d{n}-{d}": f"n{n}" for n in range(nodes) for d in range(drives)}
        members = [Member(drive, node, "zone") for drive, node in self.homes.items()]
        ring = assign_striped(members, None, partitions_count=PARTITIONS, width=width, version=1)
        self.coordinator = Coordinator(Layout.of(ring, self.homes, ()))
        self.assigned = dict.fromkeys(range(PARTITIONS), LeaderAssignment())
        self.now, self.transfers, self.resigned = 0.0, 0, {}

    def run(self, seconds, *, down=(), completes=True):
        for _ in range(int(2 * seconds)):
            self.now += 0.5
            for node in sorted({*self.homes.values()} - {*down}):
                drives = tuple(drive for drive, at in self.homes.items() if at == node)
                serving = {
                    p: one.epoch
                    for p, one in self.assigned.items()
                    if one.leader in drives and self.resigned.get(p) != one.epoch
                }
                moves = self.coordinator.moves_from(node, lambda p: self.assigned[p].leader)
                self.transfers += len(moves)
                report = NodeReport(
                    node, drives, serving, self.resigned, down, {}, moves if completes else {}, 1
                )
                self.coordinator.record_report(report, self.now)
            leaders = self.coordinator.missing(self.assigned, self.now)
            self.coordinator.record_assigned(leaders, self.now)
            for p, leader in leaders.items():
                self.assigned[p] = LeaderAssignment(self.assigned[p].epoch + 1, leader)
        return {p: self.homes[one.leader] for p, one in self.assigned.items()}


@pytest.mark.parametrize(("nodes", "drives", "width"), [(3, 1, 3), (3, 2, 5), (4, 4, 5), (5, 1, 5)])
def test_buckets_are_gathered_from_the_start_and_again_after_an_outage(nodes, drives, width):
    cluster = Cluster(nodes, drives, width)
    first = cluster.run(1)
    assert len({(p % STRIPES, node) for p, node in first.items()}) < STRIPES + nodes
    assert max(Counter(first.values()).values()) == -(-PARTITIONS // nodes)
    for _ in range(2):
        assert "n0" not in cluster.run(10, down=("n0",)).values()
        assert cluster.run(40) == first
    cluster.transfers = 0
    cluster.run(20)
    assert cluster.transfers == 0


def test_a_larger_cluster_spreads_each_bucket():
    leaders = Cluster(6, 1, 3).run(20)
    assert all(len({leaders[p] for p in leaders if p % STRIPES == s}) > 2 for s in range(STRIPES))


def test_a_leader_that_resigned_or_failed_to_take_over_is_tried_again_only_after_a_pause():
    cluster = Cluster(3, 1, 3)
    first = cluster.run(10)
    cluster.resigned = {0: cluster.assigned[0].epoch}
    assert cluster.run(PREFER_AGAIN_S - 10)[0] != first[0]
    cluster.run(60, completes=False)
    assert cluster.transfers == 1
    assert cluster.run(PREFER_AGAIN_S) == first
