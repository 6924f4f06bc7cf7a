"""Leader and membership decisions for all partitions, as both coordinators use them."""

from __future__ import annotations

from objstore.consensus import Membership
from objstore.metadata.replicas.leaders_and_voters.decisions import (
    STEPS_MAX,
    ReplicaView,
    missing_leaders,
    next_steps,
)

VOTERS = ("a", "b", "c")


def picture(leaders, *, usable="abc", serving=None, members=VOTERS, wanted=VOTERS):
    """A group in which the named leaders serve, unless something else is said."""
    return ReplicaView(
        leader_of=leaders.__getitem__,
        members=dict.fromkeys(leaders, Membership(members)),
        wanted=dict.fromkeys(leaders, wanted),
        serving=leaders if serving is None else serving,
        eligible=lambda _partition, voters: {*usable} & {*voters},
    )


def test_partitions_of_a_lost_leader_are_spread_over_the_other_replicas():
    """A drive that took over all of them would be overloaded."""
    lost = picture(dict.fromkeys(range(6), "a"), usable="bc")
    chosen = missing_leaders(lost, is_late=lambda _partition: False)
    assert sorted(chosen.values()) == ["b", "b", "b", "c", "c", "c"]


def test_assigned_leader_that_does_not_serve_is_replaced_only_after_its_timeout():
    named = picture({0: "a", 1: "b"}, serving=())
    assert missing_leaders(named, is_late=lambda _partition: False) == {}
    assert missing_leaders(named, is_late=lambda partition: partition == 0) == {0: "c"}


def test_leader_on_a_full_drive_is_not_replaced_if_most_drives_are_full():
    """No leader could write, and the current one can still serve reads."""
    full = picture({0: "a"}, usable="c")
    assert missing_leaders(full, is_late=lambda _partition: False, full="ab") == {}
    assert missing_leaders(full, is_late=lambda _partition: False, full="a") == {0: "c"}


def test_membership_changes_per_round_are_limited_and_a_departing_leader_stays_until_its_replacement_is_a_usable_voter():
    """A leader outside the target stays until all target members are voters."""
    wanted = ("b", "c", "d")
    growing = picture(dict.fromkeys(range(40), "a"), wanted=wanted)
    steps = next_steps(growing, range(40), usable="abcd", kept="bcd")
    assert steps.aligning == dict.fromkeys(range(STEPS_MAX), ("a",))
    grown = picture({3: "a"}, members=(*VOTERS, "d"), wanted=wanted)
    assert next_steps(grown, [3], usable="abcd", kept="abcd").moves == {3: "b"}
    assert next_steps(grown, [3], usable="abc", kept="abcd").moves == {}
