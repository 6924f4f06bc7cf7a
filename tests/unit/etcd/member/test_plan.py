"""etcd members end up spread over the zones, in whatever order the nodes join."""

from __future__ import annotations

from collections import Counter
from itertools import combinations, product
from random import Random

import pytest

from objstore.etcd.initial_members import NodeAddress
from objstore.etcd.member.plan import MemberPlan


def settle(zones, tolerance, random):
    """Add the nodes one by one, let nodes and coordinator act in a random order, and return the zones of the members."""
    nodes = [NodeAddress(f"host{number}", 1) for number in range(len(zones))]
    members = {nodes[0]}
    for count in range(1, len(nodes) + 1):
        running = nodes[:count]
        spread = MemberPlan(dict(zip(running, zones, strict=False)), tolerance)
        for _ in range(12):
            steps = [
                n for n in running if n not in members and spread.target_size(n, members, running)
            ]
            steps += filter(None, [spread.surplus(members, running)])
            if not steps:
                break
            before = len(members)
            members ^= {random.choice(steps)}
            assert len(members) >= min(before, 5 if tolerance == 2 and count >= 5 else 3)
        assert not steps, "the members keep moving"
    return [spread.zones[member] for member in members]


def fullest(zones):
    return max(Counter(zones).values())


@pytest.mark.parametrize("tolerance", [1, 2])
def test_no_zone_gets_a_majority_of_the_etcd_members_if_that_is_avoidable(tolerance):
    random = Random(0)
    for later in (z for count in range(2, 7) for z in product("abc", repeat=count)):
        zones = ("a", *later)
        found = settle(zones, tolerance, random)
        sizes = [3] if len(zones) < 5 else [5, 3] if tolerance == 1 else [5]
        spread = [n for n in sizes if any(2 * fullest(z) < n for z in combinations(zones, n))]
        assert len(found) == (spread or sizes)[0], zones
        assert not spread or 2 * fullest(found) < len(found), zones


def test_five_etcd_members_are_spread_over_five_zones_even_if_some_zones_have_more_nodes():
    assert sorted(settle("aabbcde", 2, Random(0))) == list("abcde")


def test_a_node_without_data_gets_no_member_and_a_drained_one_is_replaced_first():
    a, b, c, d = nodes = [NodeAddress(name, 1) for name in "abcd"]
    zones = dict.fromkeys(nodes, "")
    assert MemberPlan(zones, idle=[b, c, d]).target_size(b, [a], nodes) == 0
    draining = MemberPlan(zones, idle=[c], drained=[c])
    assert draining.surplus([a, b, c], nodes) is None
    assert draining.target_size(d, [a, b, c], nodes) == 4
    assert draining.surplus(nodes, nodes) == c


def test_two_members_stay_unless_one_is_drained():
    a, b = nodes = [NodeAddress(name, 1) for name in "ab"]
    zones = dict.fromkeys(nodes, "")
    assert MemberPlan(zones).surplus(nodes, nodes) is None
    assert MemberPlan(zones, idle=[a], drained=[a]).surplus(nodes, nodes, kept=b) == a


def test_drained_members_leave_a_single_node_but_one_stays_beside_two():
    a, b, c = nodes = [NodeAddress(name, 1) for name in "abc"]
    zones = dict.fromkeys(nodes, "")
    assert MemberPlan(zones, idle=[c], drained=[c]).surplus(nodes, nodes) is None
    both = MemberPlan(zones, idle=[b, c], drained=[b, c])
    assert (both.surplus(nodes, nodes), both.surplus([a, b], nodes)) == (c, b)
