"""The replica counts in metrics."""

from __future__ import annotations

from objstore.consensus import Membership
from objstore.metadata.replicas.hosting.statistics import replica_statistics


def test_statistics_count_replicas_per_state_and_leaders_per_drive():
    """A drive that leads nothing shows 0. One that is out of service is omitted."""
    members = {0: Membership(("a", "b", "c")), 1: Membership(("a", "b"), ("d",))}
    census = replica_statistics(
        members, {0: "a", 1: "a"}, {"a", "b"}, in_service="ab", unreadable_count=1
    )
    assert census.states == {
        "leader": 2,
        "follower": 2,
        "learner": 1,
        "offline": 1,
        "unreadable": 1,
    }
    assert census.leads == {"a": 2, "b": 0}
