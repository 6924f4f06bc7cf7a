"""What the steward decides from few reports: nothing."""

from __future__ import annotations

from objstore.consensus import Membership
from objstore.metadata.coordinator.core import Coordinator, NodeReport
from objstore.metadata.replicas.leader_assignments import LeaderAssignment

NODES = ("a", "b", "c")
HOMES = {f"r-{node}": node for node in NODES}
VOTERS = tuple(HOMES)


def test_nothing_is_decided_before_most_have_reported():
    """A steward who is new hears himself first, and would take partitions from machines that are well."""
    steward = Coordinator(NODES, HOMES, {0: Membership(VOTERS)}, {0: VOTERS})
    names = {0: LeaderAssignment(1, "r-b")}
    steward.hear(NodeReport("b", usable=()), now=0.0)
    assert steward.missing(names, now=0.0) == {}
    assert steward.up(now=0.0) == frozenset()
    steward.hear(NodeReport("a", usable=("r-a",)), now=0.0)
    assert steward.missing(names, now=0.0).keys() == {0}
    assert steward.up(now=0.0) == {*NODES}
