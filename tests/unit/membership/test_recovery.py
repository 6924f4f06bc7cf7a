"""Whether, and with whose copy, the control store of a cluster may begin anew."""

from __future__ import annotations

import pytest

from objstore.cli.cluster.recover import recovery_lines
from objstore.membership.recovery import Recovered, RecoveryState, judge
from objstore.model.errors import InvalidArgument


def standing(number, revision, **about):
    return RecoveryState(address=f"n{number}", **{"cluster": "c", "revision": revision} | about)


def test_the_newest_copy_has_all_that_was_acknowledged():
    """A change is answered when the node that was asked has it, and all nodes hear of changes in one order."""
    told = [standing(1, 7), standing(2, 9), standing(3, 12, cluster="")]
    assert judge(told, (), (), members_count=3).address == "n2"
    assert judge(told, {"n4:1"}, ["n4"], members_count=3).address == "n2"
    assert judge(told, {"n4:1"}, ["n4:1"], members_count=3).address == "n2"


@pytest.mark.parametrize(
    ("told", "silent", "lost", "why"),
    [
        ([standing(1, 7)], {"n2"}, [], "no answer from n2, .* --without n2"),
        ([standing(1, 7), standing(2, 7)], {}, ["n2"], "n2 answers"),
        ([standing(1, 7)], {"n2"}, ["n3"], "n3 is no node of the list: n1, n2"),
        ([standing(1, 7, has_etcd=True), standing(2, 7, has_etcd=True)], {}, [], "a majority"),
        ([standing(1, 7), standing(2, 7, cluster="d")], {}, [], "several clusters, c and d"),
        ([standing(1, 0, cluster="")], {}, [], "cluster restore FILE DIR"),
    ],
)
def test_nothing_is_given_up_that_can_be_had(told, silent, lost, why):
    """A second control store beside the old one, or an old copy in the place of a new one, would lose what clients were told."""
    with pytest.raises(InvalidArgument, match=why):
        judge(told, silent, lost, members_count=3)


def test_what_is_not_known_is_said():
    """Somebody has to look after it; silence would say that all is there."""
    whole = Recovered(source="n1", items=3, not_heard=())
    assert "nothing that was acknowledged is missing" in "\n".join(recovery_lines(whole))
    partial = Recovered(source="n1", items=3, not_heard=("n2",), backup_at=1_000)
    text = "\n".join(recovery_lines(partial))
    assert "NOT KNOWN: what only n2 had heard of" in text
    assert "NOT KNOWN: what was made or changed after 1970-01-01 00:00:01 UTC" in text
    assert "nothing that was acknowledged is missing" not in text
