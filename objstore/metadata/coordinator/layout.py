"""The placement of catalog replicas on nodes, derived from the metadata rings and the node records. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Self

from objstore.consensus import ReplicaId
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring

__all__ = ["Layout"]


@dataclass(frozen=True, slots=True)
class Layout:
    """The node of each catalog replica, and the replicas that the newest metadata ring assigns to each partition."""

    ring_version: int
    electorate: frozenset[NodeId]
    """The nodes that elect the coordinator: those in the newest metadata ring that have not been removed."""
    homes: Mapping[ReplicaId, NodeId]
    """The node of each replica in any metadata ring version. Old versions count, as a dropped replica votes until replaced."""
    wanted: Mapping[PartitionId, tuple[ReplicaId, ...]]

    @classmethod
    def of(cls, ring: Ring, homes: Mapping[ReplicaId, NodeId], removed: Collection[NodeId]) -> Self:
        return cls(
            ring.version,
            frozenset(member.node for member in ring.members if member.node not in removed),
            homes,
            {
                partition: tuple(sorted(map(ReplicaId, ring.homes(partition))))
                for partition in map(PartitionId, range(ring.partitions_count))
            },
        )
