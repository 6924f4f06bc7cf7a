"""The placement of catalog replicas on nodes, derived from the metadata rings and the node records. Does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final, Self

from objstore.consensus import ReplicaId
from objstore.metadata.replicas.leaders_and_voters.stripe_balance import preferred_leaders
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring, count_domains

__all__ = ["Layout"]

_NODES_MIN: Final = 3


@dataclass(frozen=True, slots=True)
class Layout:
    """The catalog's placement: which replicas the newest metadata ring assigns to each partition, and which node holds each."""

    ring_version: int
    electorate: frozenset[NodeId]
    """The nodes that elect the coordinator: those in the newest metadata ring that have not been removed.

    With three or more zones, some nodes of a large zone are left out, so that, if possible, a majority survives the loss of that
    zone.
    """
    homes: Mapping[ReplicaId, NodeId]
    """The node that holds each replica. Replicas of older rings are included, because they vote until replaced."""
    wanted: Mapping[PartitionId, tuple[ReplicaId, ...]]
    preferred: Mapping[PartitionId, tuple[ReplicaId, ...]] = field(default_factory=dict)
    """In a small cluster, the replicas that should lead each partition while they are healthy."""

    @classmethod
    def of(cls, ring: Ring, homes: Mapping[ReplicaId, NodeId], removed: Collection[NodeId]) -> Self:
        return cls(
            ring.version,
            _electorate(ring, removed),
            homes,
            {
                partition: tuple(sorted(map(ReplicaId, ring.homes(partition))))
                for partition in map(PartitionId, range(ring.partitions_count))
            },
            preferred_leaders(ring),
        )


def _electorate(ring: Ring, removed: Collection[NodeId]) -> frozenset[NodeId]:
    """Return the nodes that elect the coordinator, chosen so that, if possible, a majority survives the loss of a zone.

    With three or more zones, nodes are left out of any zone that has half of the electing nodes or more. The result is never
    reduced below the number of nodes that a partition needs, so that the election survives as many node losses.
    """
    zones = {member.node: member.zone for member in ring.members if member.node not in removed}
    needed = ring.width if count_domains(ring.members) >= ring.width else _NODES_MIN
    while len(zones) > needed and len(counts := Counter(zones.values())) > 2:
        zone, count = counts.most_common(1)[0]
        if 2 * count < len(zones):
            break
        del zones[max(node for node in zones if zones[node] == zone)]
    return frozenset(zones)
