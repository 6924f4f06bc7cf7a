"""The ring builder: next versions, and the nodes of the metadata ring."""

from __future__ import annotations

import pytest

from objstore.cluster.ring_builder import migrated_metadata_ring, next_ring, ring_of_nodes
from objstore.cluster.stored_rings import InvalidRing, PlacementError
from objstore.placement import Member, Ring
from objstore.placement.ring import pack_table

MEMBERS = tuple(Member(f"d{number}", f"n{number}", "zone") for number in range(3))


def test_no_new_ring_version_is_built_if_the_drives_are_unchanged():
    ring = next_ring(None, MEMBERS, partitions=8, width=2)
    assert next_ring(ring, MEMBERS, partitions=8, width=2) is None
    assert next_ring(ring, MEMBERS, partitions=8, width=3).version == 2


def test_too_few_drives_are_a_placement_error():
    with pytest.raises(PlacementError, match="cannot build a placement ring"):
        next_ring(None, MEMBERS, partitions=8, width=4)


def test_invalid_ring_is_rejected_when_a_standalone_store_becomes_a_cluster():
    wrong = Ring(1, 8, 2, MEMBERS, pack_table([(0, 0)] * 8))
    with pytest.raises(InvalidRing, match="drive d0 occupies 2 slots"):
        migrated_metadata_ring(wrong, "", "n0")


def test_node_that_left_the_metadata_ring_is_not_added_back_while_it_is_marked_out():
    """Node a is gone for good. When b is removed too, the ring must not fall back to all recorded nodes."""
    four = tuple(Member(f"d-{node}", node, "zone") for node in "abcd")
    ring = ring_of_nodes(ring_of_nodes(None, four, nodes_min=3), four, nodes_min=3, out={"a"})
    assert [member.node for member in ring.members] == ["b", "c", "d"]
    assert ring_of_nodes(ring, four, nodes_min=3, out={"a", "b"}) is None


def test_metadata_ring_keeps_a_drained_node_rather_than_an_offline_one_to_reach_its_minimum_size():
    four = tuple(Member(f"d-{node}", node, "zone") for node in "abcd")
    before = ring_of_nodes(None, four, nodes_min=3)
    ring = ring_of_nodes(before, four, nodes_min=3, out={"a", "b"}, drained={"b"})
    assert [member.node for member in ring.members] == ["b", "c", "d"]
