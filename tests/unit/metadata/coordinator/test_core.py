"""The coordinator's leader assignments for one partition on three nodes."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from objstore.consensus import Membership
from objstore.metadata.coordinator.core import Coordinator, NodeReport
from objstore.metadata.coordinator.layout import Layout
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignment

VOTERS = ("r-a", "r-b", "r-c")
LAYOUT = Layout(1, frozenset("abc"), {f"r-{node}": node for node in "abcd"}, {0: VOTERS})


def report(node, down="d", **fields):
    return NodeReport(node, (f"r-{node}",), down=tuple(down), **{"ring_version": 1} | fields)


def assignments(*reports, seconds=10):
    """Repeat the reports, starting with the leader `r-b` in epoch 1. Return the time and the leader of each assignment."""
    coordinator, name, made = Coordinator(LAYOUT), LeaderAssignment(1, "r-b"), []
    for now in (tick / 2 for tick in range(2 * seconds)):
        for each in reports:
            coordinator.record_report(each, now)
        if leaders := coordinator.missing({0: name}, now):
            coordinator.record_assigned(leaders, now)
            name = LeaderAssignment(name.epoch + 1, leaders[0])
            made.append((now, name.leader))
    return made


def test_no_leader_is_assigned_unless_a_quorum_of_nodes_reports_its_status():
    assert assignments(report("a")) == []


@pytest.mark.parametrize(("down", "delay_s"), [("bd", 0.0), ("d", 2.0)])
def test_leader_whose_node_sends_no_status_reports_is_replaced(down, delay_s):
    """A node that responds to heartbeats may still be stuck in its startup."""
    assert assignments(report("a", down), report("c", down))[0] == (delay_s, "r-a")


def test_leaders_move_off_both_nodes_of_a_broken_network_link():
    reports = report("a", "bd"), report("b", serving={0: 1}), report("c", serving={0: 2})
    assert assignments(*reports, seconds=60) == [(1.5, "r-c")]


def test_isolated_gateway_causes_no_leader_change():
    gateway = NodeReport("g", down=("a", "b", "c", "d"))
    assert assignments(report("a"), report("b", serving={0: 1}), report("c"), gateway) == []


def test_leader_takeover_timeout_doubles_after_each_failed_takeover():
    times = [now for now, _ in assignments(*map(report, "abc"), seconds=75)]
    assert [later - earlier for earlier, later in pairwise(times)] == [6.5, 12.5, 24.5, 24.5]


def test_replica_is_made_leader_only_if_its_log_lists_it_as_a_voter():
    """The ring may be ahead of the partition."""
    actual = {0: Membership(("r-b", "r-c", "r-d"))}
    reports = report("a", "b", blank=(0,)), *(report(node, "b", members=actual) for node in "cd")
    assert {leader for _, leader in assignments(*reports, seconds=20)} == {"r-c", "r-d"}


def test_node_of_an_older_release_can_be_made_leader_although_it_reports_an_outdated_membership():
    outdated = {0: Membership(("r-a", "r-b", "r-d"))}
    reports = (report(node, "bd", members=outdated, ring_version=None) for node in "ac")
    assert assignments(*reports)[0] == (0.0, "r-a")


def test_node_that_stops_receiving_leader_assignments_is_not_chosen_as_leader_again():
    reports = report("a", "bd", epochs_sum=0), report("c", "bd")
    assert [leader for _, leader in assignments(*reports, seconds=20)] == ["r-a", "r-c", "r-c"]


def test_catalog_counts_as_balanced_only_when_leaders_report_the_replicas_that_the_ring_assigns():
    """Operators remove a drained node when `objstore_data_in_place` is 1."""
    coordinator = Coordinator(LAYOUT)
    assert not coordinator.is_balanced
    growing = {0: Membership(VOTERS[:2], VOTERS[2:])}
    coordinator.record_report(report("a", serving={0: 1}, members=growing), now=0.0)
    assert not coordinator.is_balanced
    coordinator.record_report(report("a", serving={0: 1}), now=1.0)
    assert coordinator.is_balanced
    coordinator.change_layout(replace(LAYOUT, ring_version=2, wanted={0: ("r-a", "r-b", "r-d")}))
    coordinator.record_report(report("a", serving={0: 1}), now=2.0)
    assert not coordinator.is_balanced


@pytest.mark.parametrize("later", [(), (report("b"),)], ids=["silent", "not serving"])
def test_coordinator_skips_recomputing_leaders_while_node_reports_are_unchanged_but_reacts_to_a_failure(
    monkeypatch, later
):
    coordinator, table, decided = Coordinator(LAYOUT), {0: LeaderAssignment(1, "r-b")}, []
    decide = coordinator._decide
    monkeypatch.setattr(coordinator, "_decide", lambda *a: decided.append(a[-1]) or decide(*a))

    def tick(now, *reports):
        for each in (report("a"), report("c"), *reports):
            coordinator.record_report(each, now)
        return coordinator.missing(table, now)

    assert not any(tick(half / 2, report("b", serving={0: 1})) for half in range(120))
    assert decided == [0.0, 5.0]  # After 5 s, the replicas become eligible for transfers.
    assert any(tick(60 + half / 2, *later) for half in range(8))


def test_leadership_moves_from_a_drained_node_to_a_new_replica_only_once_that_replica_knows_it_is_a_voter():
    """A learner refuses to lead, and the partition would have no leader until the takeover times out."""
    wanted = ("r-d", "r-a", "r-c")
    coordinator = Coordinator(replace(LAYOUT, electorate=frozenset("acd"), wanted={0: wanted}))
    promoted = {0: Membership((*VOTERS, "r-d"))}

    def decide(now, own):
        for node in "abcd":
            members, serving = own if node == "d" else promoted, {0: 1} if node == "b" else {}
            coordinator.record_report(report(node, "", members=members, serving=serving), now)
        return coordinator.missing({0: LeaderAssignment(1, "r-b")}, now)

    assert decide(0.0, {0: Membership(VOTERS, ("r-d",))}) == {}
    assert decide(0.5, promoted) == {0: "r-d"}
