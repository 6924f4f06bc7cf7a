"""The choice of etcd members, and the conditions under which nodes without data may bootstrap etcd."""

from __future__ import annotations

import pytest

from objstore.etcd.initial_members import (
    MemberReport,
    MemberState,
    NodeAddress,
    StartAction,
    first_members,
    initial_cluster_option,
    missing_members,
    next_step,
)
from objstore.etcd.member.plan import MemberPlan

NODES = [NodeAddress(f"10.0.0.{number}", 9002) for number in range(1, 8)]
BLANK, FOUNDING, MEMBER = MemberState.BLANK, MemberState.FOUNDING, MemberState.MEMBER


@pytest.mark.parametrize(
    ("nodes", "members"), [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (7, 5)]
)
def test_initial_etcd_members_are_the_first_one_three_or_five_nodes_depending_on_cluster_size(
    nodes, members
):
    assert first_members(NODES[:nodes]) == tuple(NODES[:members])


@pytest.mark.parametrize(
    ("node", "members", "candidates", "seats"),
    [
        (1, [0], [0, 1], 0),  # two members would tolerate no more than one
        (1, [0], [0, 1, 2], 3),
        (2, [0, 1], [0, 1, 2], 3),
        (3, [0, 1, 2], [0, 1, 3], 0),  # an offline member keeps its seat
        (3, [0, 1], [0, 1, 3], 3),  # until it is removed
        (3, [0, 1, 2], [0, 1, 2, 3, 4], 5),
        (2, [0, 1], [0, 1, 3], 0),  # a removed node is no candidate
        (2, [0, 1, 2], [], 3),  # a member whose drive was replaced
    ],
)
def test_node_joins_etcd_only_to_fill_a_vacancy_or_to_resume_its_own_membership(
    node, members, candidates, seats
):
    members, candidates = ([NODES[n] for n in numbers] for numbers in (members, candidates))
    assert MemberPlan({}).target_size(NODES[node], members, candidates) == seats


def test_etcd_with_too_few_members_to_survive_a_failure_reports_which_node_should_join():
    assert missing_members(NODES[:4], NODES[:2], NODES[:2]) == (NODES[2],)
    assert missing_members(NODES[:5], NODES[:3], NODES[:3]) == ()


@pytest.mark.parametrize(
    ("count", "told", "step"),
    [
        (3, [BLANK, BLANK, BLANK], StartAction.BOOTSTRAP),
        (3, [BLANK, FOUNDING, FOUNDING], StartAction.BOOTSTRAP),
        (3, [BLANK, MEMBER, None], StartAction.JOIN),
        (
            3,
            [BLANK, BLANK, None],
            StartAction.WAIT,
        ),  # the silent one may be what is left of a cluster
        (4, [BLANK, BLANK, BLANK, None], StartAction.BOOTSTRAP),
        (4, [BLANK, BLANK, BLANK, MEMBER], StartAction.JOIN),
        (
            2,
            [BLANK, None],
            StartAction.WAIT,
        ),  # a single member that lost its drive has only the other one to tell it
        (2, [BLANK, BLANK], StartAction.BOOTSTRAP),
        (1, [BLANK], StartAction.BOOTSTRAP),
    ],
)
def test_node_without_data_bootstraps_etcd_only_if_no_cluster_can_already_exist(count, told, step):
    """A replaced drive must never lead to a second cluster."""
    nodes = NODES[:count]
    founding = initial_cluster_option(nodes)
    answers = {
        node: MemberReport(each, founding) for node, each in zip(nodes, told, strict=True) if each
    }
    assert next_step(nodes, answers) is step


@pytest.mark.parametrize(
    ("count", "serving", "missing"),
    [(3, 3, 0), (3, 2, 1), (5, 4, 0), (5, 3, 2), (2, 1, 0)],
)
def test_offline_etcd_member_is_reported_if_one_more_failure_would_lose_quorum(
    count, serving, missing
):
    nodes = NODES[:count]
    assert len(missing_members(nodes, first_members(nodes), nodes[:serving])) == missing


def test_nodes_that_disagree_on_the_initial_etcd_members_do_not_bootstrap():
    """A typo must be reported, instead of leaving members that wait for each other forever."""
    nodes, others = NODES[:3], [*NODES[:2], NODES[4]]
    told = {node: MemberReport(BLANK, initial_cluster_option(nodes)) for node in nodes}
    told[nodes[0]] = MemberReport(FOUNDING, initial_cluster_option(others))
    assert next_step(nodes, told) is StartAction.COMPARE


def test_etcd_urls_are_derived_from_the_peer_address():
    node = NodeAddress("fd00::1", 9002)
    assert (node.client_url, node.member_url) == (
        "https://[fd00::1]:9003",
        "https://[fd00::1]:9004",
    )
    assert str(node) == "[fd00::1]:9002"
