"""The ring builder never returns a ring that breaks a placement rule."""

from __future__ import annotations

from dataclasses import replace

import pytest

from objstore.cluster import ring_builder
from objstore.cluster.ring_builder import PlacementError, next_ring
from objstore.placement import Member, assign
from objstore.placement.ring import pack_table

MEMBERS = tuple(Member(f"d{number}", f"n{number}", "zone") for number in range(3))


def test_unchanged_members_need_no_new_ring():
    ring = next_ring(None, MEMBERS, partitions=8, width=2)
    assert next_ring(ring, MEMBERS, partitions=8, width=2) is None
    assert next_ring(ring, MEMBERS, partitions=8, width=3).version == 2


def test_too_few_drives_are_a_placement_error():
    with pytest.raises(PlacementError, match="form no ring"):
        next_ring(None, MEMBERS, partitions=8, width=4)


def test_a_wrong_table_is_rejected(monkeypatch):
    def both_copies_on_one_drive(*arguments, **options):
        return replace(assign(*arguments, **options), table=pack_table([(0, 0)] * 8))

    monkeypatch.setattr(ring_builder, "assign", both_copies_on_one_drive)
    with pytest.raises(PlacementError, match="drive d0 stands in 2 slots"):
        next_ring(None, MEMBERS, partitions=8, width=2)
