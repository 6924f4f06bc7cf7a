"""The interface through which an etcd member learns about its cluster. `EtcdNode` implements it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from objstore.etcd.initial_members import MemberReport, NodeAddress

__all__ = ["KnownCluster", "Reports"]

Reports = Mapping[NodeAddress, MemberReport]


class KnownCluster(Protocol):
    """What a member needs from its node."""

    async def member_reports(self, nodes: Sequence[NodeAddress]) -> Reports:
        """Return the reports of the nodes that respond."""
        ...

    async def target_size(self) -> int:
        """Return how many members etcd should have, or 0 if this node should not run one. Raises `Unavailable`."""
        ...

    async def is_eligible(self) -> bool:
        """Return whether this node stores data, or will once it is admitted."""
        ...

    async def awaits_admission(self) -> bool:
        """Return whether this node is new, and receives data when its learner has caught up."""
        ...

    async def admit(self) -> None:
        """Let this node receive data, if it waits for that. Raises `Unavailable`."""
        ...

    async def is_reachable(self, sources: Sequence[NodeAddress]) -> bool:
        """Return False if one of these nodes cannot connect to the peer port of this node's etcd."""
        ...

    def foreign_nodes(self) -> Sequence[NodeAddress]:
        """Return the addresses of this cluster at which a node of another cluster responds."""
        ...

    def has_cluster(self) -> bool:
        """Return whether the node belongs to a cluster. If so, it never bootstraps another one, even if etcd is lost."""
        ...

    async def recoveries(self) -> int:
        """Return how many times `cluster recover` has replaced the cluster's etcd."""
        ...

    def fence(self) -> int:
        """Return the number of the newest rebuild that has begun. No member of an earlier etcd may run."""
        ...
