"""The electorate of the coordinator survives the loss of a zone whenever the catalog does."""

from __future__ import annotations

import pytest

from objstore.metadata.coordinator.layout import Layout
from objstore.placement import Member, assign


@pytest.mark.parametrize(
    ("zones", "replicas", "voting"),
    [
        ("aaaa", 3, "aaaa"),
        ("aaab", 3, "aaab"),
        ("aabc", 3, "abc"),
        ("aaabc", 3, "abc"),
        ("aaabc", 5, "aaabc"),
        ("aabbc", 3, "aabbc"),
        ("aaaabbc", 5, "aabbc"),
    ],
)
def test_no_zone_holds_half_or_more_of_the_coordinator_election_votes_if_that_is_avoidable(
    zones, replicas, voting
):
    members = [Member(f"d{n}", f"{zone}{n}", zone) for n, zone in enumerate(zones)]
    ring = assign(members, None, partitions_count=8, width=replicas, version=1)
    assert "".join(sorted(node[0] for node in Layout.of(ring, {}, ()).electorate)) == voting
