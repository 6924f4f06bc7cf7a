"""Weights follow capacities, but only if that changes a share noticeably."""

from __future__ import annotations

import pytest

from objstore.placement import Member, with_weights
from objstore.placement.members import WEIGHT_MAX


def weights(sizes, *, nodes="abcdef", before=None, width=3):
    members = tuple(
        Member(f"d{at}", nodes[at], "zone", before[at] if before else 1) for at in range(len(sizes))
    )
    capacities = {f"d{at}": size for at, size in enumerate(sizes) if size}
    return [member.weight for member in with_weights(members, capacities, width=width)]


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [
        ([4000] * 4, [1, 1, 1, 1]),
        ([4000, 3840, 4096, 3900], [1, 1, 1, 1]),
        ([4000, 8001, 7990, 8000], [1, 2, 2, 2]),
        ([4000, 6000, 6000, 4000], [2, 3, 3, 2]),
        ([1, 1 << 50, 1 << 50, 1 << 50], [1, WEIGHT_MAX, WEIGHT_MAX, WEIGHT_MAX]),
    ],
)
def test_weights_are_small_integers_in_proportion_to_capacity(sizes, expected):
    assert weights(sizes) == expected


def test_weights_stay_while_a_capacity_is_unknown():
    assert weights([1000, 9000, 9000, None], before=[2, 3, 3, 1]) == [2, 3, 3, 1]


def test_weights_stay_where_the_width_forces_equal_use():
    assert weights([1000, 2000, 9000]) == [1, 1, 1]


def test_drives_within_a_node_are_weighted_although_each_node_holds_everything():
    assert weights([1000, 3000, 2000, 2000], nodes="aabc") == [1, 3, 2, 2]


def test_a_draining_drive_needs_no_capacity():
    members = (Member("a", "a", "z"), Member("b", "b", "z"), Member("c", "c", "z", 7, True))
    weighted = with_weights(members, {"a": 100, "b": 300}, width=1)
    assert [member.weight for member in weighted] == [1, 3, 7]
