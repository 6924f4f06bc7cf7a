"""Leader choice and membership changes, which must never reduce redundancy."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.consensus import Membership
from objstore.metadata.replicas.leaders_and_voters.decisions import ReplicaView, missing_leaders
from objstore.metadata.replicas.leaders_and_voters.partition_plan import (
    choose_leader,
    keeps_quorum,
    next_change,
)

NAMES = ("a", "b", "c", "d", "e")


@given(
    start=st.sets(st.sampled_from(NAMES), min_size=3, max_size=3),
    wanted=st.sets(st.sampled_from(NAMES), min_size=3, max_size=3),
)
def test_stepwise_membership_changes_reach_the_target_replicas_without_dropping_below_three_voters(
    start, wanted
):
    """One replica at a time, and never with fewer voters than at the start (rule 7)."""
    membership = Membership(tuple(sorted(start)))
    leader = min(start & wanted, default=min(start))
    for _ in range(20):
        change = next_change(membership, sorted(wanted), leader, has_caught_up=lambda _peer: True)
        if change is None:
            break
        changed = change.applied_to(membership)
        assert changed is not None
        assert change.replica != leader
        membership = changed
        assert len(membership.voters) >= 3
    assert set(membership.voters) - wanted <= {leader}
    assert wanted <= set(membership.voters)
    assert membership.learners == ()


def test_voter_is_not_removed_while_a_learner_catches_up():
    membership = Membership(("a", "b", "c"), ("d",))
    assert next_change(membership, ("a", "b", "d"), "a", has_caught_up=lambda _peer: False) is None


@pytest.mark.parametrize("offline", [("b", "c"), ("c", "d"), ("d", "e")])
@pytest.mark.parametrize("wanted", [("a",), ("a", "f")])
def test_five_voters_shrink_to_their_target_while_two_of_them_are_offline(offline, wanted):
    """One of three nodes was lost with two replicas. Removing online voters first would cost the quorum."""
    membership = Membership(NAMES)
    while change := next_change(
        membership, wanted, "a", has_caught_up=lambda _peer: True, offline=offline
    ):
        assert keeps_quorum(membership, change, offline)
        membership = change.applied_to(membership)
    assert membership.voters == wanted


def test_unresponsive_leader_is_chosen_again_only_if_no_other_voter_is_usable():
    chosen = choose_leader(("a", "b"), {"b": 100}, usable=("a", "b"), wanted=("a", "b"), avoid="a")
    assert chosen == "b"
    assert choose_leader(("a",), {}, usable=("a",), wanted=(), avoid="a") == "a"
    assert choose_leader(("a",), {}, usable=("b",), wanted=(), avoid="") is None


def test_leaders_are_spread_evenly():
    voters = dict.fromkeys(range(256), ("a", "b", "c"))
    members = dict.fromkeys(voters, Membership(("a", "b", "c")))
    view = ReplicaView(lambda _: "", members, voters, serving=(), eligible=lambda _, voters: voters)
    leaders = list(missing_leaders(view, is_late=lambda _: True).values())
    assert sorted(leaders.count(name) for name in "abc") == [85, 85, 86]


@pytest.mark.parametrize("lost_later", ["a", "b", "d"])
def test_permanently_lost_voter_is_removed_before_its_replacement_is_added(lost_later):
    """Two live replicas of four are no majority. After each step, any two live voters must form one."""
    membership, wanted = Membership(("a", "b", "c")), ("a", "b", "d")
    steps = 0
    while change := next_change(
        membership, wanted, "a", has_caught_up=lambda _peer: True, gone=("c",)
    ):
        membership = change.applied_to(membership)
        steps += 1
        there = [voter for voter in membership.voters if voter not in {"c", lost_later}]
        copies_left = 2 if len(membership.voters) == 3 else 1
        assert len(there) >= copies_left
        assert "c" not in membership.voters
    assert (membership.voters, steps) == (wanted, 3)
