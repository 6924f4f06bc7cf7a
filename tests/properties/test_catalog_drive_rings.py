"""Metadata rings with catalog drives: they hold all that they can, and no loss costs more than without them."""

from __future__ import annotations

from collections import Counter
from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from objstore.cluster import ring_builder
from objstore.cluster.drive_marks import OUT, RETIRED
from objstore.cluster.ring_builder import ReplicaRule, ring_of_nodes
from objstore.cluster.stored_rings import METADATA_RINGS, require_valid
from objstore.model.drive_roles import is_catalog_drive
from objstore.placement import Member, assign, sort_members
from objstore.placement.shares import find_domains
from objstore.replication.survival import catalog_survival, is_weaker

PARTITIONS = 32
NODES = st.lists(
    st.tuples(st.integers(1, 4), st.sampled_from([0, 0, 1, 1, 2, 3]), st.integers(0, 3)),
    min_size=1,
    max_size=7,
)
"""The data drives, the catalog drives and the zone of each node."""
RULES = st.builds(ReplicaRule, st.integers(1, 2), st.integers(1, 2))


@pytest.fixture(autouse=True, scope="module")
def few_partitions():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ring_builder, "METADATA_PARTITIONS", PARTITIONS)
        yield


def members_of(nodes):
    return sort_members(
        Member(f"{prefix}{node}.{number}", f"n{node}", f"z{zone}")
        for node, (*counts, zone) in enumerate(nodes)
        for prefix, count in zip(("d", "cat-"), counts, strict=True)
        for number in range(count)
    )


def data_of(members):
    return tuple(member for member in members if not is_catalog_drive(member.drive))


def following(previous, members, rule, **more):
    ring = ring_of_nodes(previous, members, nodes_min=1, rule=rule, **more)
    if ring is not None:
        require_valid(METADATA_RINGS, previous, ring)
    return ring or previous


def catalog_counts(ring):
    return {sum(map(is_catalog_drive, ring.homes(p))) for p in range(ring.partitions_count)}


def most_that_fit(ring):
    """Search for the largest set of catalog drives within the caps."""
    domains = find_domains(ring.members, width=ring.width)
    catalog = [member for member in ring.members if is_catalog_drive(member.drive)]

    def fits(chosen):
        nodes, zones = Counter(m.node for m in chosen), Counter(m.zone for m in chosen)
        return max(nodes.values()) <= domains.node_cap and max(zones.values()) <= domains.zone_cap

    sizes = range(ring.width, 0, -1)
    return next((size for size in sizes if any(map(fits, combinations(catalog, size)))), 0)


def nodes_per_partition(ring):
    return min(len({ring.members[index].node for index in row}) for row in ring.rows())


@settings(max_examples=150)
@given(NODES, RULES, st.booleans())
def test_catalog_drives_hold_all_that_they_can_and_weaken_nothing(nodes, rule, is_adopted):
    members = members_of(nodes)
    plain = following(None, data_of(members), rule)
    ring = following(plain if is_adopted else None, members, rule)
    assert ring.width == plain.width
    assert not is_weaker(catalog_survival(ring), catalog_survival(plain))
    if (len(nodes), ring.width) == (4, 5):
        # Such a partition survives a node and then a drive only if it is on all four nodes.
        assert nodes_per_partition(ring) >= nodes_per_partition(plain)
        assert min(catalog_counts(ring)) >= min(1, most_that_fit(ring))
    else:
        assert catalog_counts(ring) == {most_that_fit(ring)}
    assert following(ring, members, rule) is ring


@given(NODES, RULES, st.sampled_from([OUT, RETIRED]))
def test_marked_catalog_drives_give_their_replicas_back(nodes, rule, mark):
    members = members_of(nodes)
    plain, ring = (following(None, each, rule) for each in (data_of(members), members))
    marks = {member.drive: mark for member in members if is_catalog_drive(member.drive)}
    after = following(ring, members, rule._replace(marks=marks))
    assert (after.members, after.width) == (plain.members, plain.width)


@given(NODES, RULES, st.data())
def test_marks_and_drained_nodes_cost_no_more_than_without_catalog_drives(nodes, rule, data):
    members = members_of(nodes)
    marked = data.draw(st.sets(st.sampled_from([member.drive for member in members]), max_size=2))
    out = data.draw(st.sets(st.sampled_from([member.node for member in members]), max_size=1))
    plain, ring = (
        following(
            following(None, each, rule),
            each,
            rule._replace(marks=dict.fromkeys(marked, OUT)),
            out=out,
            drained=out,
        )
        for each in (data_of(members), members)
    )
    assert ring.width == plain.width
    assert {member.node for member in ring.members} <= {member.node for member in plain.members}
    assert not is_weaker(catalog_survival(ring), catalog_survival(plain))


@given(st.integers(3, 9), st.integers(1, 6), st.sampled_from([3, 5]))
def test_on_one_server_only_the_replicas_of_the_catalog_drives_move(disks, ssds, width):
    drives = [*(f"d{n}" for n in range(max(disks, width))), *(f"cat-{n}" for n in range(ssds))]
    members = [Member(drive, drive, "z") for drive in drives]
    size = {"partitions_count": 256, "width": width}
    before = assign(data_of(members), None, version=1, **size)
    after = assign(members, before, version=2, **size)
    assert catalog_counts(after) == {min(ssds, width)}
    arrivals = [d for p in range(256) for d in after.homes(p) if d not in before.homes(p)]
    assert all(map(is_catalog_drive, arrivals))
