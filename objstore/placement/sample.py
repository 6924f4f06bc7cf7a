"""Initial ring computation by systematic sampling, exact in one pass.

Every drive gets a whole number of slots (its share, rounded). Lay the drives on a line, each as long as the slots that it still
has to fill, with the drives of a node adjacent and the nodes of a zone adjacent. With n partitions left, the line is `width * n`
long. Take the points u, u + n, u + 2n, ... for any u below n. The drives under these points are the primary drives of the next
partition:

- A drive is at most n long, so it is hit at most once. One that is exactly n long is always hit, so nothing is left at the end.
- A node of at most `cap * n` is hit at most `cap` times, and stays within `cap * (n - 1)`. The same holds for a zone.

So every partition obeys every cap and every drive ends with exactly its slots, for any u and any order of the line. Both are
derived from hashes, so each drive shares partitions with many others, and all of them help to rebuild it when it fails.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from operator import itemgetter

import xxhash

from objstore.placement.members import Member
from objstore.placement.shares import Domains, Shares

__all__ = ["first_rows"]

_LINES_COUNT = 256
"""The number of shuffled orders of the line. Each partition uses one of them."""


def first_rows(
    members: Sequence[Member],
    domains: Domains,
    shares: Shares,
    *,
    partitions_count: int,
    width: int,
) -> list[list[int]]:
    """Return rows of member indices that obey every cap and give each drive its share, rounded up or down."""
    quotas = _quotas(members, domains, shares, partitions_count=partitions_count, width=width)
    if len(domains.drives) == 1:
        return [list(domains.drives)] * partitions_count
    lines = [_line(members, domains, seed) for seed in range(_LINES_COUNT)]
    lengths_along = [itemgetter(*line) for line in lines]
    remaining = list(quotas)
    leads = [0.0] * len(members)
    rows = []
    for left in range(partitions_count, 0, -1):
        draw = xxhash.xxh3_64_intdigest(left.to_bytes(4, "big"))
        which = draw % _LINES_COUNT
        line = lines[which]
        ends = list(accumulate(lengths_along[which](remaining)))
        start = (draw >> 8) % left
        row = [line[bisect_right(ends, point)] for point in range(start, ends[-1], left)]
        for drive in row:
            remaining[drive] -= 1
        rows.append(_lead_in_turn(row, leads, quotas))
    if domains.zones_count > 1 and domains.zone_cap > 1:
        return [_alternate_zones(row, domains) for row in rows]
    return rows


def _alternate_zones(row: list[int], domains: Domains) -> list[int]:
    """Order a row so that its zones alternate, because the copies of a small object use only the first slots."""
    seen = [0] * domains.zones_count
    turn = {}
    for drive in row:
        turn[drive] = seen[domains.zone_of[drive]]
        seen[domains.zone_of[drive]] += 1
    return sorted(row, key=turn.__getitem__)


def _lead_in_turn(row: list[int], leads: list[float], quotas: Sequence[int]) -> list[int]:
    """Rotate a row so that the drives take turns in the first slot, which gets the leader and is read first."""
    first = min(row, key=leads.__getitem__)
    leads[first] += 1 / quotas[first]
    at = row.index(first)
    return row[at:] + row[:at]


def _line(members: Sequence[Member], domains: Domains, seed: int) -> list[int]:
    """Return the drives in a shuffled order that keeps those of each node, and the nodes of each zone, adjacent."""

    def order(drive: int) -> tuple[int, int, int]:
        member = members[drive]
        return (
            xxhash.xxh3_64_intdigest(member.zone.encode(), seed=seed),
            xxhash.xxh3_64_intdigest(member.node.encode(), seed=seed),
            xxhash.xxh3_64_intdigest(member.drive.encode(), seed=seed),
        )

    return sorted(domains.drives, key=order)


def _quotas(
    members: Sequence[Member],
    domains: Domains,
    shares: Shares,
    *,
    partitions_count: int,
    width: int,
) -> list[int]:
    """Round the shares down to whole slots, and give the remaining slots to the largest remainders that the caps allow."""
    quotas = list(shares.low)
    spare = partitions_count * width - sum(quotas)
    node_room = [partitions_count * domains.node_cap] * domains.nodes_count
    zone_room = [partitions_count * domains.zone_cap] * domains.zones_count
    for drive in domains.drives:
        node_room[domains.node_of[drive]] -= quotas[drive]
        zone_room[domains.zone_of[drive]] -= quotas[drive]
    by_remainder = sorted(
        (drive for drive in domains.drives if shares.high[drive] > shares.low[drive]),
        key=lambda drive: (quotas[drive] - shares.exact[drive], members[drive].drive),
    )
    for drive in by_remainder:
        node, zone = domains.node_of[drive], domains.zone_of[drive]
        if spare and node_room[node] and zone_room[zone]:
            quotas[drive] += 1
            spare -= 1
            node_room[node] -= 1
            zone_room[zone] -= 1
    return quotas
