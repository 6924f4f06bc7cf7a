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
from typing import Final

from objstore.placement import Member, Ring, assign
from objstore.placement.ring import key_hash64, pack_table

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
        rings.append(_reordered(ring, sorted(range(partitions_count), key=order.__getitem__)))
        if _imbalance(rings[-1]) <= TOLERANCE:
            break
    return min(rings, key=_imbalance)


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
