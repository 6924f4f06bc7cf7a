"""Stripe-aware assignment of the metadata ring, which spreads each bucket's partitions evenly over the nodes. Pure.

In a cluster, a new bucket's keys are hashed over every eighth partition. Such a set of partitions is called a *stripe*. The ring
assignment (`assign`) balances only the total number of replicas on each drive, so a node's share of one stripe is left to chance.
Running `assign` with the partitions in another order gives a different ring that is equally valid and moves equally few replicas.
This module tries a few orders, until no node holds too much of any stripe.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import product
from typing import Final

from objstore.placement import Member, Ring, assign
from objstore.placement.assign import kept_rows
from objstore.placement.moves import align_row
from objstore.placement.ring import key_hash64, pack_table
from objstore.placement.shares import Domains, find_domains

__all__ = ["STRIPES", "assign_striped"]

STRIPES: Final = 8
TOLERANCE: Final = 1.35
"""The highest acceptable imbalance of a metadata ring. The search for a better ring stops at the first one within this limit.

A bucket's keys are hashed over every eighth partition, a set that is called a stripe. The imbalance is the largest ratio of a
node's replica count in one stripe to that node's average per stripe.
"""
ORDERS_MAX: Final = 8
REPLICAS_MIN: Final = 64
"""A ring's balance check ignores nodes with fewer catalog replicas than this, because so few cannot be spread evenly."""


def assign_striped(
    members: Sequence[Member],
    previous: Ring | None,
    *,
    partitions_count: int,
    width: int,
    version: int,
) -> Ring:
    """Assign partitions to drives so that the partitions of each bucket are also spread evenly over the nodes.

    A bucket uses one stripe: a set made of every eighth partition. This builds a ring for each of several partition orders. It
    returns the first ring whose stripes are balanced within the limit `TOLERANCE`, or else the most balanced one.
    """
    rings = []
    for salt in range(ORDERS_MAX):
        order = list(range(partitions_count))
        if salt:
            order = sorted(order, key=lambda partition: key_hash64(b"%d" % partition, salt))
        before = None if previous is None else _reordered(previous, order)
        ring = assign(
            members, before, partitions_count=partitions_count, width=width, version=version
        )
        ring = _reordered(ring, sorted(range(partitions_count), key=order.__getitem__))
        rings.append(_on_most_nodes(ring, previous))
        if _imbalance(rings[-1]) <= TOLERANCE:
            break
    return min(rings, key=_imbalance)


def _on_most_nodes(ring: Ring, previous: Ring | None) -> Ring:
    """Exchange replicas between partitions, so that few partitions have two replicas on one node and none on another.

    `assign` only caps the replicas per node. Five replicas on four nodes survive a node and then a drive only if they use all
    four nodes. An exchange keeps the load of every drive, and never takes a node away from a partition.
    """
    domains = find_domains(ring.members, width=ring.width)
    node_of, rows = domains.node_of, [list(row) for row in ring.rows()]
    nodes_max = min(ring.width, len({node_of[drive] for drive in domains.drives}))
    for row in rows:
        for other in rows:
            if len({node_of[drive] for drive in row}) == nodes_max:
                break
            _exchange(row, other, domains)
    if previous is not None:  # An exchange can return a drive to its old partition.
        rows = [*map(align_row, kept_rows(ring.members, previous, width=ring.width), rows)]
    return replace(ring, table=pack_table(rows))


def _exchange(row: list[int], other: list[int], domains: Domains) -> None:
    """Give `row` a drive of a node that it lacks and that `other` has twice, if the caps allow an exchange."""
    node_of = domains.node_of
    ours, theirs = (Counter(node_of[drive] for drive in each) for each in (row, other))
    given = [drive for drive in row if ours[node_of[drive]] > 1 and drive not in other]
    taken = [drive for drive in other if theirs[node_of[drive]] > 1 and not ours[node_of[drive]]]
    for one, two in product(given, taken):
        new_row = [two if drive == one else drive for drive in row]
        new_other = [one if drive == two else drive for drive in other]
        if all(
            max(Counter(domain_of[drive] for drive in each).values()) <= cap
            for each in (new_row, new_other)
            for domain_of, cap in ((node_of, domains.node_cap), (domains.zone_of, domains.zone_cap))
        ):
            row[:], other[:] = new_row, new_other
            return


def _reordered(ring: Ring, order: Sequence[int]) -> Ring:
    rows = ring.rows()
    return replace(ring, table=pack_table(rows[partition] for partition in order))


def _imbalance(ring: Ring) -> float:
    """Measure how unevenly a ring spreads the partitions of a bucket over the nodes; 1.0 is perfectly even.

    A bucket uses one stripe: a set made of every eighth partition. Each node's replica count in each stripe is divided by that
    node's average per stripe, and the result is the largest of these ratios.
    """
    slots = [
        (ring.members[member].node, partition % STRIPES)
        for partition, row in enumerate(ring.rows())
        for member in row
    ]
    totals = Counter(node for node, _ in slots)
    ratios = [
        count * STRIPES / totals[node]
        for (node, _), count in Counter(slots).items()
        if totals[node] >= REPLICAS_MIN
    ]
    return max(ratios, default=1.0)
