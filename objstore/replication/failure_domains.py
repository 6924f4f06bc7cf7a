"""Failure domain checks for writes: the drives of a node fail together. Pure.

The rule for every write is that *durable data survives the loss of as many nodes as the ring's tolerance*. If each drive counts
as a node, as on a single machine, counting the durable shards is enough.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations, islice
from typing import TypeAlias

from objstore.model.names import DriveId, NodeId, Zone
from objstore.model.objects import Scheme
from objstore.replication.scheme import write_quorum

__all__ = ["Nodes", "Zones", "can_write", "count_by_node", "count_by_zone", "is_safe", "node_of"]

Nodes: TypeAlias = Mapping[DriveId, NodeId]
"""The node of each drive, if any node has several drives. A drive that is not listed is its own failure domain."""
Zones: TypeAlias = Mapping[DriveId, Zone]
"""The zone of each drive; empty if there is only one zone. Zones guide the choice of handoff drives, not the quorum."""


def node_of(drive: DriveId, nodes: Nodes) -> NodeId:
    return nodes.get(drive, NodeId(drive))


def count_by_node(drives: Iterable[DriveId], nodes: Nodes) -> Counter[NodeId]:
    return Counter(node_of(drive, nodes) for drive in drives)


def count_by_zone(drives: Iterable[DriveId], zones: Zones) -> Counter[Zone | None]:
    return Counter(map(zones.get, drives))


def is_safe(
    scheme: Scheme, places: Mapping[int, Sequence[DriveId]], nodes: Nodes, tolerance: int = 1
) -> bool:
    """Return whether a block may be acknowledged, given the drives that hold each shard number."""
    if len(places) < write_quorum(scheme, tolerance):
        return False
    if not (nodes and scheme.m):
        return True
    # A shard that is on two nodes survives the loss of either.
    holders = [{node_of(drive, nodes) for drive in drives} for drives in places.values()]
    used = set[NodeId]().union(*holders)
    losses = map(set, combinations(used, min(tolerance, scheme.m, len(used))))
    return all(sum(not on <= lost for on in holders) >= scheme.k for lost in losses)


def can_write(scheme: Scheme, drives_by_node: Iterable[int], tolerance: int) -> bool:
    """Return whether nodes with these numbers of usable drives can store a block that `is_safe`."""
    drives = sorted(drives_by_node, reverse=True)
    # The safest placement assigns the shards to the nodes round-robin.
    turns = (node for turn in range(scheme.width) for node, n in enumerate(drives) if n > turn)
    shards = sorted(Counter(islice(turns, scheme.width)).values(), reverse=True)
    surviving = sum(shards[min(tolerance, scheme.m) :])
    return sum(shards) >= write_quorum(scheme, tolerance) and surviving >= scheme.k
