"""The decision to rebuild etcd without an operator."""

from __future__ import annotations

import pytest

from objstore.cluster.etcd.initial_members import MemberReport, MemberState
from objstore.membership.control.auto_rebuild import is_rebuild_due


@pytest.mark.parametrize(
    ("nodes", "members", "settled", "is_due"),
    [
        ("--D-", "abc", "", True),
        ("-DD-", "abc", "", False),
        ("?-D-", "abc", "a", True),
        ("?-D-", "abc", "", False),  # Only the silent node may have the last change.
        ("??D--", "abc", "ab", False),  # The silent members may still have a quorum.
        ("?-?D", "abd", "ac", False),  # Half of the nodes are no majority.
        ("D-J", "ab", "", True),
        ("DJ-", "a", "", False),  # The rebuilt etcd is still growing.
        ("DJ-", None, "", True),  # A learner has no vote.
        ("S--", None, "", False),  # A slow member may be the only voter.
        ("DD-", None, "", False),
        ("---", None, "", True),
        ("---DD", "abcde", "", True),
        ("--DDD", "abcde", "", False),
    ],
)
def test_etcd_is_rebuilt_only_if_it_is_lost_and_no_change_can_be_missing(
    nodes, members, settled, is_due
):
    """`D` has member data, `S` also serves, `J` is joining, `-` has no data, and `?` is silent."""
    states = dict(zip("abcde", nodes, strict=False))
    reports = {
        name: MemberReport(
            MemberState.MEMBER,
            "",
            has_data=state != "-",
            is_joining=state == "J",
            is_serving=state == "S",
            settled=tuple(settled),
        )
        for name, state in states.items()
        if state != "?"
    }
    silent = states.keys() - reports.keys()
    assert is_rebuild_due(reports, silent, members, len(members or "abc")) == is_due
