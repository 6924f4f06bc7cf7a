"""Who runs etcd, and when blank nodes may found one."""

from __future__ import annotations

import pytest

from objstore.cluster.etcd.initial_members import (
    MemberState,
    NodeAddress,
    Part,
    Step,
    first_members,
    founding_list,
    missing_members,
    next_step,
    seats_for,
)

NODES = [NodeAddress(f"10.0.0.{number}", 9002) for number in range(1, 8)]
BLANK, FOUNDING, MEMBER = MemberState.BLANK, MemberState.FOUNDING, MemberState.MEMBER


@pytest.mark.parametrize(
    ("nodes", "members"), [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (7, 5)]
)
def test_an_odd_number_of_the_first_nodes_runs_etcd(nodes, members):
    """All nodes derive the same members from the same list; an even number would survive no more."""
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
def test_a_node_takes_only_a_vacant_seat(node, members, candidates, seats):
    members, candidates = ([NODES[n] for n in numbers] for numbers in (members, candidates))
    assert seats_for(NODES[node], members, candidates) == seats


def test_a_vacant_seat_names_the_node_that_should_take_it():
    assert missing_members(NODES[:4], NODES[:2], NODES[:2]) == (NODES[2],)
    assert missing_members(NODES[:5], NODES[:3], NODES[:3]) == ()


@pytest.mark.parametrize(
    ("count", "told", "step"),
    [
        (3, [BLANK, BLANK, BLANK], Step.FOUND),
        (3, [BLANK, FOUNDING, FOUNDING], Step.FOUND),
        (3, [BLANK, MEMBER, None], Step.JOIN),
        (3, [BLANK, BLANK, None], Step.WAIT),  # the silent one may be what is left of a cluster
        (4, [BLANK, BLANK, BLANK, None], Step.FOUND),
        (4, [BLANK, BLANK, BLANK, MEMBER], Step.JOIN),
        (
            2,
            [BLANK, None],
            Step.WAIT,
        ),  # a single member that lost its drive has only the other one to tell it
        (2, [BLANK, BLANK], Step.FOUND),
        (1, [BLANK], Step.FOUND),
    ],
)
def test_a_blank_node_founds_only_where_nobody_can_know_a_cluster(count, told, step):
    """A replaced drive must never lead to a second cluster beside the first."""
    nodes = NODES[:count]
    founding = founding_list(nodes)
    answers = {node: Part(each, founding) for node, each in zip(nodes, told, strict=True) if each}
    assert next_step(nodes, answers) is step


@pytest.mark.parametrize(
    ("count", "serving", "missing"),
    [(3, 3, 0), (3, 2, 1), (5, 4, 0), (5, 3, 2), (2, 1, 0)],
)
def test_a_member_is_missed_where_the_next_one_would_end_the_majority(count, serving, missing):
    """Five do without two of them, three without one; the only one of two nodes cannot be had twice."""
    nodes = NODES[:count]
    assert len(missing_members(nodes, first_members(nodes), nodes[:serving])) == missing


def test_nodes_with_other_lists_found_nothing_together():
    """A typo in one of the lists must be told, and not end in members that wait for each other for ever."""
    nodes, others = NODES[:3], [*NODES[:2], NODES[4]]
    told = {node: Part(BLANK, founding_list(nodes)) for node in nodes}
    told[nodes[0]] = Part(FOUNDING, founding_list(others))
    assert next_step(nodes, told) is Step.COMPARE


def test_ports_of_etcd_follow_from_the_address_that_nodes_know():
    """There is one address to type and one range to open in a firewall; IPv6 stands in brackets."""
    node = NodeAddress("fd00::1", 9002)
    assert (node.client_url, node.member_url) == (
        "https://[fd00::1]:9003",
        "https://[fd00::1]:9004",
    )
    assert str(node) == "[fd00::1]:9002"
