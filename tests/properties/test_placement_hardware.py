"""Seeded histories of clusters with random capacities and zones. `OBJSTORE_TOPOLOGIES` sets their number."""

from __future__ import annotations

import os
from collections import Counter
from random import Random

import pytest
from msgspec.structs import replace

from objstore.placement import (
    Member,
    assign,
    count_domains,
    validate,
    validate_change,
    with_weights,
)
from objstore.placement.shares import find_domains, find_shares
from objstore.replication.scheme import scheme_for_nodes

PARTITIONS = 64
SIZES = (480, 960, 1000, 2000, 3840, 4000, 8000, 18000)
TOLERANCE = 0.15
"""10% before weights change, and the rounding of weights."""


class Cluster:
    """Members and capacities, changed as an operator would."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.zones = "abcde"[: self.random.randint(1, 5)]
        self.members, self.capacities = [], {}
        for _ in range(self.random.randint(3, 12)):
            self.add_node()

    def add_node(self):
        node, zone = f"n{len(self.capacities)}", self.random.choice(self.zones)
        for number in range(self.random.choice((1, 1, 2, 4))):
            self.members.append(Member(f"{node}-{number}", node, zone))
            self.capacities[f"{node}-{number}"] = self.random.choice(SIZES)

    def change(self):
        chosen = self.random.choice(self.members)
        match self.random.choice(("add", "resize", "drain", "rezone")):
            case "add":
                self.add_node()
            case "resize":
                self.capacities[chosen.drive] = self.random.choice(SIZES)
            case "drain" if count_domains(self.members) > 2:
                self.change_node(chosen.node, is_draining=not chosen.is_draining)
            case _:
                self.change_node(chosen.node, zone=self.random.choice(self.zones))

    def change_node(self, node, **fields):
        self.members = [replace(m, **fields) if m.node == node else m for m in self.members]

    def next_ring(self, previous):
        width = scheme_for_nodes(count_domains(self.members)).width
        members = with_weights(tuple(self.members), self.capacities, width=width)
        version = 1 if previous is None else previous.version + 1
        ring = assign(members, previous, partitions_count=PARTITIONS, width=width, version=version)
        self.members = list(ring.members)
        return ring


def check_zones(ring):
    """No partition has more slots in one zone than dealing them out to the zones in turn would give."""
    nodes = Counter(
        zone for zone, _ in {(m.zone, m.node) for m in ring.members if not m.is_draining}
    )
    turns = sorted(turn for count in nodes.values() for turn in range(1, count + 1))
    for row in ring.rows():
        assert len({ring.members[at].node for at in row}) == ring.width
        assert max(Counter(ring.members[at].zone for at in row).values()) <= turns[ring.width - 1]


def check_shares(ring, capacities):
    exact = [replace(member, weight=capacities[member.drive]) for member in ring.members]
    domains = find_domains(exact, width=ring.width)
    shares = find_shares(exact, domains, partitions_count=PARTITIONS, width=ring.width).exact
    for load, share in zip(ring.loads(), shares, strict=True):
        assert abs(load - share) <= TOLERANCE * share + 1


def check_stability(ring, cluster):
    """Noise of 2% causes at most one new ring, and an unchanged cluster moves nothing."""
    members, changes = ring.members, 0
    for _ in range(4):
        noisy = {
            drive: round(size * cluster.random.uniform(0.99, 1.01))
            for drive, size in cluster.capacities.items()
        }
        weighted = with_weights(members, noisy, width=ring.width)
        members, changes = weighted, changes + (weighted != members)
    assert changes <= 1
    assert cluster.next_ring(ring).table == ring.table


@pytest.mark.parametrize("seed", range(int(os.environ.get("OBJSTORE_TOPOLOGIES", "20"))))
def test_every_ring_follows_zones_and_capacities(seed):
    cluster, previous = Cluster(seed), None
    for _ in range(5):
        ring = cluster.next_ring(previous)
        assert validate(ring, distinct_nodes=True) == []
        assert previous is None or validate_change(previous, ring) == []
        check_zones(ring)
        check_shares(ring, cluster.capacities)
        check_stability(ring, cluster)
        cluster.change()
        previous = ring


def test_a_grown_drive_moves_little_more_than_it_gains():
    for seed in range(10):
        random = Random(seed)
        capacities = {f"d{at}": random.choice((2000, 4000, 8000)) for at in range(12)}
        members = tuple(Member(d, f"n{at // 2}", f"z{at // 4}") for at, d in enumerate(capacities))
        members = with_weights(members, capacities, width=3)
        before = assign(members, None, partitions_count=256, width=3, version=1)
        members = with_weights(members, capacities | {"d0": 16000}, width=3)
        after = assign(members, before, partitions_count=256, width=3, version=2)
        gained = sum(
            max(0, new - old) for old, new in zip(before.loads(), after.loads(), strict=True)
        )
        moved = sum(
            len({*new} - {*old}) for old, new in zip(before.rows(), after.rows(), strict=True)
        )
        assert 0 < moved <= 1.05 * gained, seed
