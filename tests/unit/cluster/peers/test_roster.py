"""The roster: which nodes are members, and that discovery never bootstraps two clusters."""

from __future__ import annotations

from random import Random

import pytest

from objstore.cluster.nodes import GATEWAY, REMOVED, STORAGE, NodeRecord
from objstore.cluster.peers.roster import DiscoveryReport, DiscoveryRound, Roster


def test_roster_lists_registered_nodes_and_connected_nodes_that_have_not_registered_yet() -> None:
    roster = Roster(address="b", node_id="B", seeds="cbaxy", provisional="abcxy")
    roster.records = [
        NodeRecord("A", "a", roles=(STORAGE,)),
        NodeRecord("B", "former", roles=(STORAGE,)),
        NodeRecord("C", "c", roles=(STORAGE,), out=REMOVED),
        NodeRecord("D", "d", roles=(GATEWAY,)),
        NodeRecord("registering"),
    ]
    assert roster.addresses({}) == [*"baxyd"]
    roster.drop_absent({"a": "A", "x": "X"})
    assert roster.addresses({"D": "moved", "C": "c", "stranger": "s"}) == [*"bax", "moved"]
    assert "d" in roster.gateways()


@pytest.mark.parametrize(
    ("reports", "cause"),
    [
        ({"a": DiscoveryReport()}, "--join must list b or a name that resolves to it"),
        ({"a": DiscoveryReport(founders=("a", "c"))}, "b is not one of them"),
        ({name: DiscoveryReport(has_directories=name != "c") for name in "abc"}, "found 2"),
    ],
)
def test_node_that_cannot_bootstrap_reports_the_reason(reports, cause) -> None:
    roster = Roster(address="b", node_id="B", has_directories=True)
    for _ in range(3):
        assert cause in roster.learn(DiscoveryRound(reports, {}))
    assert not roster.founders


def test_node_joins_a_running_cluster_although_other_seeds_are_down() -> None:
    roster = Roster(address="d", node_id="D")
    assert (
        roster.learn(DiscoveryRound({"a": DiscoveryReport(members=("a", "b"))}, {"c": "no answer"}))
        == ""
    )
    assert (roster.is_joining, roster.founders, roster.addresses({})) == (True, (), [*"abd"])


@pytest.mark.parametrize("seed", range(50))
def test_nodes_agree_on_who_bootstraps_the_cluster_when_dns_reveals_addresses_gradually(
    seed,
) -> None:
    """Each node has its own DNS cache, and the calls of different discovery rounds interleave or fail."""
    chance = Random(seed)
    names = chance.sample("abcdefg", 7)
    rosters = {name: Roster(address=name, node_id=name, has_directories=True) for name in names}
    resolved = dict.fromkeys(names, 0)

    def surveys(name):
        while not rosters[name].founders:
            resolved[name] = min(len(names), resolved[name] + (chance.random() < 0.3))
            reports, failures = {}, {}
            for other in chance.sample(names[: resolved[name]], resolved[name]):
                if chance.random() < 0.02:
                    failures[other] = "no answer"
                else:
                    reports[other] = rosters[other].report(())
                yield
            rosters[name].learn(DiscoveryRound(reports, failures))
            yield

    running = [surveys(name) for name in names]
    for _ in range(3_000):
        next(chance.choice(running), None)
    (founders,) = {tuple(roster.founders) for roster in rosters.values() if roster.founders}
    assert all(tuple(rosters[name].founders) == founders for name in founders)
