"""Decides which nodes join or leave the managed etcd of a running cluster. Pure.

etcd has 1, 3 or 5 members, on nodes that store data. A member on any other node is replaced or removed. A replacement always
joins before the coordinator removes the old member.

With three or more zones, a node also joins if its zone has at least two members fewer than another zone. If only two nodes are
outside the largest zone, that zone would hold three of five members, which is a majority. So etcd then has only three members,
one in each zone. The exception is a cluster that must tolerate any two node failures: it keeps five members.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from objstore.config.nodes import members_count
from objstore.etcd.initial_members import NodeAddress

__all__ = ["ZONES_MIN", "MemberPlan"]

ZONES_MIN: Final = 3
"""The minimum number of zones over which etcd members are spread. With fewer, one zone always holds a majority of the members."""
_PAIR: Final = 2
"""Two members that remain after a removal both stay. If the last one crashed during a further removal, etcd could be lost."""


class MemberPlan(NamedTuple):
    """The rules that choose etcd's members among the nodes in `zones`.

    In the methods, `members` include offline ones, and `candidates` are the running data nodes that can run etcd.
    """

    zones: Mapping[NodeAddress, str]
    tolerance: int = 1
    idle: Collection[NodeAddress] = ()
    """The nodes that wait for `cluster add` or are drained."""
    drained: Collection[NodeAddress] = ()
    """Like their catalog replicas, the member of one of them stays as a tiebreaker if exactly two other nodes remain."""

    def target_size(
        self,
        node: NodeAddress,
        members: Collection[NodeAddress],
        candidates: Collection[NodeAddress],
    ) -> int:
        """Return how many members etcd should have, or 0 if `node` is not a member and should not join.

        The result is normally odd. If `node` should replace a member, the result includes both of them.
        """
        size = self._size(members, candidates)
        if node in members:
            return max(size, len(members))
        if node not in candidates or node in self.idle or len(members) > size:
            return 0
        if len(members) < size:
            return size
        # etcd has its size, so the node joins only to replace a member.
        members_by_zone = self._count_by_zone(members)
        is_spread = len(self._count_by_zone({*members, *candidates})) >= ZONES_MIN
        evens_out = is_spread and members_by_zone[self._zone(node)] + 2 <= max(
            members_by_zone.values()
        )
        has_idle_member = any(member in self.idle for member in members)
        return size + 1 if evens_out or has_idle_member else 0

    def surplus(
        self,
        members: Collection[NodeAddress],
        candidates: Collection[NodeAddress],
        *,
        kept: NodeAddress | None = None,
    ) -> NodeAddress | None:
        """Return the member to remove if etcd has too many: an idle one, or one of the fullest zone, if possible not `kept`."""
        is_pair = len(members) == _PAIR and not any(member in self.idle for member in members)
        if is_pair or not 0 < self._size(members, candidates) < len(members):
            return None
        members_by_zone = self._count_by_zone(members)

        def rank(member: NodeAddress) -> tuple[bool, int, bool, NodeAddress]:
            return member in self.idle, members_by_zone[self._zone(member)], member != kept, member

        return max(members, key=rank)

    def _size(self, members: Collection[NodeAddress], candidates: Collection[NodeAddress]) -> int:
        """Return how many members etcd should have when no replacement is in progress."""
        nodes = {*members, *candidates}.difference(self.idle)
        has_tiebreaker = len(nodes) == _PAIR and any(member in self.drained for member in members)
        size = members_count(_PAIR + 1 if has_tiebreaker else len(nodes))
        counts = self._count_by_zone(nodes).values()
        # Can all members be placed if no zone gets more than a minority of them?
        avoids_majority = sum(min(count, size // 2) for count in counts) >= size
        if len(counts) < ZONES_MIN or avoids_majority or self.tolerance > 1:
            return size
        return ZONES_MIN  # One member in each of three zones.

    def _count_by_zone(self, nodes: Iterable[NodeAddress]) -> Counter[str]:
        return Counter(self._zone(node) for node in nodes)

    def _zone(self, node: NodeAddress) -> str:
        """Return a node's zone. If it is unknown, for example after an address change, return the alphabetically first zone."""
        return self.zones.get(node) or min(self.zones.values(), default="")
