"""Quorum arithmetic, compared with a brute-force reference."""

from __future__ import annotations

from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from objstore.consensus import ReplicaId
from objstore.consensus.quorum import has_majority, majority_index, majority_size
from objstore.model.errors import InvariantError

NAMES = [ReplicaId(name) for name in "abcdefg"]


def brute_force_index(matches):
    """Return the highest index that all members of some majority have, by trying every majority."""
    groups = (
        g for n in range(len(matches) // 2 + 1, len(matches) + 1) for g in combinations(matches, n)
    )
    return max(min(group) for group in groups)


@pytest.mark.parametrize(("voters", "size"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)])
def test_two_majorities_always_overlap(voters, size):
    """Safety depends on this."""
    assert majority_size(voters) == size
    assert 2 * size > voters


@given(st.lists(st.integers(0, 9), min_size=1, max_size=7))
@settings(max_examples=200, deadline=None)
def test_highest_index_held_by_a_majority_matches_a_brute_force_computation(matches):
    """Rule 5."""
    voters = NAMES[: len(matches)]
    assert majority_index(voters, dict(zip(voters, matches, strict=True)).get) == brute_force_index(
        matches
    )


@given(st.sets(st.sampled_from(NAMES)), st.sets(st.sampled_from(NAMES)))
@settings(max_examples=200, deadline=None)
def test_majority_counts_only_voters(voters, agreed):
    """An empty set of voters has no majority."""
    expected = bool(voters) and 2 * len(voters & agreed) > len(voters)
    assert has_majority(voters, agreed) == expected


def test_majority_index_without_voters_raises():
    with pytest.raises(InvariantError, match="needs voters"):
        majority_index([], {}.__getitem__)
