"""Rules for spreading etcd members over three or more zones. Pure.

While etcd has too few members, a node from any zone may join it. Once etcd has enough, a node joins only if its zone has at least
two members fewer than another zone. The coordinator then removes a member from the zone that has the most. Because the new member
is added first, such a move never leaves etcd with fewer members than before.

If only two nodes are outside the largest zone, that zone would hold three of five members, which is a majority. So etcd then has
only three members, one in each zone. The exception is a cluster that must tolerate any two node failures: it keeps five members.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from objstore.cluster.etcd.initial_members import NodeAddress, members_count, target_size_for

__all__ = ["ZONES_MIN", "ZoneSpread"]

ZONES_MIN: Final = 3
"""The minimum number of zones over which etcd members are spread. With fewer, one zone always holds a majority of the members."""


class ZoneSpread(NamedTuple):
    """Decides which nodes join or leave etcd, so that its members are spread over the zones.

    `tolerance` is the number of node failures to survive. In the methods, `candidates` are the running nodes that can run etcd.
    """

    zones: Mapping[NodeAddress, str]
    tolerance: int = 1

    def target_size(
        self,
        node: NodeAddress,
        members: Collection[NodeAddress],
        candidates: Collection[NodeAddress],
    ) -> int:
        """Return how many members etcd should have, or 0 if `node` is not a member and should not join.

        The result is normally odd. If `node` should replace a member from an overrepresented zone, the result includes both of
        them, because `node` joins before that member leaves.
        """
        size = self._size({*members, *candidates})
        if not size or node in members or node not in candidates:
            return target_size_for(node, members, candidates)
        if len(members) < size:
            return size
        seats = self._count(members)
        replaces = len(members) == size and seats[self._zone(node)] + 2 <= max(seats.values())
        return size + 1 if replaces else 0

    def surplus(
        self, members: Collection[NodeAddress], candidates: Collection[NodeAddress]
    ) -> NodeAddress | None:
        """Return the member to remove if etcd has too many, or else None. It is taken from the zone with the most members."""
        if not 0 < self._size({*members, *candidates}) < len(members):
            return None
        seats = self._count(members)
        return max(members, key=lambda member: (seats[self._zone(member)], member))

    def _size(self, nodes: Collection[NodeAddress]) -> int:
        """Return how many etcd members a cluster of these nodes should have, or 0 if they span fewer than three zones."""
        counts, size = self._count(nodes).values(), members_count(len(nodes))
        if len(counts) < ZONES_MIN:
            return 0
        avoids_majority = sum(min(count, size // 2) for count in counts) >= size
        return size if avoids_majority or self.tolerance > 1 else ZONES_MIN

    def _count(self, nodes: Iterable[NodeAddress]) -> Counter[str]:
        return Counter(map(self._zone, nodes))

    def _zone(self, node: NodeAddress) -> str:
        """Return a node's zone. If it is unknown, for example after an address change, return the alphabetically first zone."""
        return self.zones.get(node) or min(self.zones.values(), default="")
