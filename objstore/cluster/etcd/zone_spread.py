"""The spread of etcd members over three or more zones. Pure.

Any node takes a vacant seat. If its zone has at least two members fewer than another zone, a node also joins a full etcd, and
the coordinator then removes a member of the fullest zone. So etcd never has fewer members than before a move.

Five members give one zone the majority if only two nodes are outside that zone. With tolerance 1, etcd then has three members,
one in each zone. With tolerance 2 it keeps five, because the operator has chosen to survive the loss of any two nodes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from objstore.cluster.etcd.initial_members import NodeAddress, members_count, target_size_for

__all__ = ["ZONES_MIN", "ZoneSpread"]

ZONES_MIN: Final = 3
"""With fewer zones, one of them has a majority in any case."""


class ZoneSpread(NamedTuple):
    """The zones of the nodes, and the store's tolerance. `candidates` are the running nodes that can run a member."""

    zones: Mapping[NodeAddress, str]
    tolerance: int = 1

    def target_size(
        self,
        node: NodeAddress,
        members: Collection[NodeAddress],
        candidates: Collection[NodeAddress],
    ) -> int:
        """Like `target_size_for`. An even result for a node that is not a member means that it replaces one."""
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
        """Return the member to remove if etcd has too many."""
        if not 0 < self._size({*members, *candidates}) < len(members):
            return None
        seats = self._count(members)
        return max(members, key=lambda member: (seats[self._zone(member)], member))

    def _size(self, nodes: Collection[NodeAddress]) -> int:
        """Return the number of members for these nodes, or 0 if they are in too few zones."""
        counts, size = self._count(nodes).values(), members_count(len(nodes))
        if len(counts) < ZONES_MIN:
            return 0
        avoids_majority = sum(min(count, size // 2) for count in counts) >= size
        return size if avoids_majority or self.tolerance > 1 else ZONES_MIN

    def _count(self, nodes: Iterable[NodeAddress]) -> Counter[str]:
        return Counter(map(self._zone, nodes))

    def _zone(self, node: NodeAddress) -> str:
        """A member whose node has just changed its address has no record under the old one."""
        return self.zones.get(node) or min(self.zones.values(), default="")
