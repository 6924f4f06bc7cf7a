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
    steward.hear(NodeReport("a", usable=("r-a",)), now=0.0)
    assert steward.missing(names, now=0.0).keys() == {0}


def test_the_catalog_is_balanced_only_after_every_leader_has_reported_the_wanted_members():
    """Operators remove a drained node when `objstore_data_in_place` is 1."""
    coordinator = Coordinator(NODES, HOMES, {0: Membership(VOTERS)}, {0: VOTERS})
    assert not coordinator.is_balanced
    growing = {0: Membership(VOTERS[:2], VOTERS[2:])}
    coordinator.hear(NodeReport("a", usable=("r-a",), serving={0: 1}, members=growing), now=0.0)
    assert not coordinator.is_balanced
    coordinator.hear(NodeReport("a", usable=("r-a",), serving={0: 1}), now=1.0)
    assert coordinator.is_balanced
