"""Metadata rings that give each node its share of every spread bucket. Pure.

A spread bucket lies on one *stripe*: every eighth partition. `assign` balances whole drives, and leaves the share of a stripe to
chance. It can solve the same problem with the partitions in another order, which gives another table that is equally valid and
moves equally little. A few orders are tried until no node holds too much of a stripe.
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
"""A node may hold this multiple of its average per stripe."""
ORDERS_MAX: Final = 8
REPLICAS_MIN: Final = 64
"""Nodes with fewer replicas are not considered: no order evens out such small counts."""


def assign_striped(
    members: Sequence[Member],
    previous: Ring | None,
    *,
    partitions_count: int,
    width: int,
    version: int,
) -> Ring:
    """Return a ring as `assign` does: the first that is within the tolerance, or else the best one."""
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
    """Return the largest ratio of a node's replicas in one stripe to its average per stripe."""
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
