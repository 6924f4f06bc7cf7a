"""Failure domain checks for writes: the drives of a node fail together. Pure.

The rule for every write is that *durable data survives the loss of any one node*. If each drive counts as a node, as on a single
machine, counting the durable shards is enough.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TypeAlias

from objstore.model.names import DriveId, NodeId, Zone
from objstore.model.objects import Scheme

__all__ = ["Nodes", "Zones", "count_by_node", "count_by_zone", "is_safe", "node_of"]

Nodes: TypeAlias = Mapping[DriveId, NodeId]
"""The node of each drive, if nodes have several. A drive that is not listed is its own failure domain."""
Zones: TypeAlias = Mapping[DriveId, Zone]
"""The zone of each drive; empty if there is only one zone. Zones guide the choice of handoff drives, not the quorum."""


def node_of(drive: DriveId, nodes: Nodes) -> NodeId:
    """Return the failure domain of a drive."""
    return nodes.get(drive, NodeId(drive))


def count_by_node(drives: Iterable[DriveId], nodes: Nodes) -> Counter[NodeId]:
    return Counter(node_of(drive, nodes) for drive in drives)


def count_by_zone(drives: Iterable[DriveId], zones: Zones) -> Counter[Zone | None]:
    return Counter(map(zones.get, drives))


def is_safe(scheme: Scheme, places: Mapping[int, Sequence[DriveId]], nodes: Nodes) -> bool:
    """Return whether a block may be acknowledged, given the drives that hold each shard number."""
    if len(places) < scheme.durable_shards_min:
        return False
    if not (nodes and scheme.m):
        return True
    # A shard that is on two nodes survives the loss of either.
    holders = [count_by_node(drives, nodes) for drives in places.values()]
    lost = Counter(node for on in holders if len(on) == 1 for node in on)
    return len(holders) - max(lost.values(), default=0) >= scheme.k
