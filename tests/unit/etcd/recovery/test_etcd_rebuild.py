"""The decision to rebuild etcd without an operator."""

from __future__ import annotations

import asyncio
import dataclasses
from contextlib import closing

import pytest
from msgspec.structs import replace

from objstore.cluster.control.keys import CLUSTER_KEY, RECOVERIES_KEY
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.replica import ControlReplica
from objstore.cluster.control.store import Item
from objstore.cluster.nodes import ABSENT, STORAGE, NodeRecord
from objstore.etcd.initial_members import MemberReport, MemberState
from objstore.etcd.recovery.rebuild_rules import EtcdView, Evidence, decide


def evidence(nodes, settled="", out=""):
    """`D` has member data, `S` also serves, `J` is joining, `-` has no data, `e` has empty volumes, and `?` is silent."""
    states = dict(zip("abcde", nodes, strict=False))
    records = tuple(NodeRecord(n, n, roles=(STORAGE,), out=ABSENT * (n in out)) for n in states)
    return {
        name: Evidence(
            node_id="new" if state == "e" else name,
            member=MemberReport(
                MemberState.MEMBER,
                "",
                has_data=state in "DSJ",
                has_drive=state != "e",
                is_joining=state == "J",
                is_serving=state == "S",
            ),
            position=() if state == "e" else (0, 0, 7),
            fence=0,
            nodes=records,
            owners={f"{node}1": node for node in states},
            settled=tuple(settled),
        )
        for name, state in states.items()
        if state != "?"
    }


def view(members):
    return EtcdView(None, members, 3)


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
    assert bool(decide(evidence(nodes, settled), view(members)).founder) == is_due


@pytest.mark.parametrize(
    "flaw", [{"has_space": False}, {"is_open": False}, {"position": (0, 0, 9)}]
)
def test_a_full_or_possibly_outdated_node_is_not_the_founder(flaw):
    reports = {
        name: replace(each, has_space=True, is_open=True, position=(1, 0, 7), fence=1)
        for name, each in evidence("---").items()
    }
    reports["a"] = replace(reports["a"], **flaw)
    assert decide(reports, view(None)).founder == "b"
    reports["c"] = replace(reports["c"], has_space=None)
    assert decide(reports, view(None)).founder == "a", "an older release asks this node"


@pytest.mark.parametrize(("nodes", "needed"), [("--D?", ["d"]), ("--D-", [])])
def test_a_node_that_is_out_is_needed_if_it_has_just_run(nodes, needed):
    reports = evidence(nodes, "d", out="d")
    assert decide(reports, view("abc")).needed == []
    reports["a"] = replace(reports["a"], settled=(), unsettled=("d",))
    assert decide(reports, view("abc")).needed == needed


def test_data_nodes_that_have_restarted_cannot_rule_out_that_a_node_which_is_out_has_run():
    assert decide(evidence("--D?", out="d"), view("abc")).needed == ["d"]


@pytest.mark.parametrize(("generation", "needed"), [(0, ["a"]), (1, []), (None, [])])
def test_a_member_of_a_replaced_etcd_does_not_count_as_a_voter(generation, needed):
    reports = {
        at: replace(each, position=(1, 0, 7), fence=1) for at, each in evidence("--D").items()
    }
    for at, change in (("a", {"has_drive": False}), ("c", {"generation": generation})):
        reports[at] = replace(reports[at], member=dataclasses.replace(reports[at].member, **change))
    assert decide(reports, view("abc")).needed == needed


def test_a_stale_node_waits_for_the_nodes_on_empty_volumes():
    assert decide(evidence("eeD"), view(None)) == (True, ["a", "b"], "")
    assert decide(evidence("e-D"), view(None)) == (True, ["a"], "")
    assert decide(evidence("e-D", "a"), view(None)) == (True, [], "b")


def test_a_node_that_is_out_does_not_count_for_the_majority_but_may_be_a_voter():
    assert decide(evidence("?-D", "a", out="b"), view("abc")).needed == ["a"]
    assert decide(evidence("??--", "ab", out="ab"), view(None)).needed == ["a", "b"]
    assert decide(evidence("?---", "a", out="a"), view(None)).needed == ["a"]
    assert decide(evidence("?--D", "a", out="a"), view(None)).founder == "b"


def test_a_node_is_not_settled_if_a_data_node_has_heard_from_it_since():
    reports = evidence("?-D", "a")
    reports["c"] = replace(reports["c"], settled=(), unsettled=("a",))
    assert decide(reports, view("abc")).needed == ["a"]


def test_the_only_voter_of_a_rebuilt_etcd_is_needed():
    reports = {at: replace(each, voters=("a",)) for at, each in evidence("?--", "a").items()}
    assert decide(reports, view(None)).needed == ["a"]


@pytest.mark.parametrize(("voters", "founder"), [("a", "b"), ("abc", "a")])
def test_an_interrupted_rebuild_leaves_two_lists_of_voters(voters, founder):
    reports = {
        at: replace(each, fence=1, voters=tuple(voters), founders=(founder,))
        for at, each in evidence("?--", "a").items()
    }
    assert decide(reports, view(None)).needed == ["a"]


def test_a_replaced_node_that_returns_with_a_higher_fence_does_not_wait_for_its_replacement():
    reports = evidence("SS-", "c")
    reports["c"] = replace(reports["c"], node_id="replaced", fence=1)
    assert decide(reports, EtcdView(0, "abc", 3)) == (True, [], "a")


def test_an_interrupted_rebuild_is_repeated_although_the_old_etcd_serves():
    reports = evidence("SS-")
    assert not decide(reports, EtcdView(0, "abc", 3)).is_lost
    reports["c"] = replace(reports["c"], fence=1)
    assert decide(reports, EtcdView(0, "abc", 3)).founder == "a"
    assert not decide(reports, EtcdView(1, "a", 3)).is_lost


def test_the_drives_of_a_node_count_for_an_id_that_it_had_without_them():
    reports = evidence("D--")
    reports["a"] = replace(reports["a"], node_id="before")
    assert decide(reports, view("abc")).needed == ["a"]
    reports["a"] = replace(reports["a"], drives=("a1",))
    assert decide(reports, view("abc")).founder == "b"


@pytest.mark.parametrize(("recoveries", "revision", "kept"), [(0, 9, 0), (0, 3, 1), (1, 9, 1)])
def test_a_mirror_that_may_have_more_changes_is_set_aside(tmp_path, recoveries, revision, kept):
    old = {CLUSTER_KEY: Item(CLUSTER_KEY, b"c", 1), "user": Item("user", b"", 5)}
    new = {RECOVERIES_KEY: Item(RECOVERIES_KEY, b"%d" % recoveries, 2)}

    async def scenario():
        with closing(ControlReplica("drive", tmp_path / "control.sqlite")) as replica:
            await replica.load_dump(old, 5)
            await replica.load_dump(new, revision)

    asyncio.run(scenario())
    copies = [*tmp_path.glob("overruled/control-0-5.sqlite")]
    assert len(copies) == kept
    for path in copies:
        with closing(ControlReader(path)) as reader:
            assert reader.list("", after="", limit=0) == [*old.values()]
