"""Stripe balancing: decides which nodes lead the partitions of a multi-partition bucket. Does no I/O.

Such a bucket uses every eighth partition (`objstore.metadata.partitioning`). The partitions thus form eight groups, called
*stripes*, and each bucket lies on one of them.

In a small cluster, every node stores and applies every write, so spreading a stripe's leaders would divide little work. One node
leads the stripe instead, and concurrent writes to a bucket share their messages, wakeups and commits.

A larger cluster spreads each stripe's leaders. Even leader counts per drive do not imply even counts per stripe: with six nodes,
chance alone makes one of them lead twice its share of some stripe.

To correct this, two drives swap the leadership of two partitions of different stripes. A swap keeps the leader count of every
drive, so it never undoes `leader_balance`. Swapping terminates, because every swap lowers the sum of the squared leader counts
per node and stripe.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from math import ceil
from typing import Final

from objstore.cluster.ring_stripes import STRIPES
from objstore.consensus import ReplicaId
from objstore.metadata.replicas.leaders_and_voters.leader_balance import MOVES_MAX
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring, count_domains

__all__ = ["gathering_moves", "preferred_leaders", "stripe_swaps"]

TOLERANCE: Final = 1.2
"""The maximum ratio of a node's leader count in one stripe to its average per stripe. Above it, leaders are swapped.

A stripe is the group of partitions that a multi-partition bucket uses. One leader above the rounded-up average is always allowed.
"""
SWAPS_MAX: Final = 4


def preferred_leaders(ring: Ring) -> dict[PartitionId, tuple[ReplicaId, ...]]:
    """Return each partition's replicas on the node that should lead it, or nothing if there are more nodes than replicas.

    The nodes take the stripes in order, each in proportion to its drives. So a few stripes are divided between two nodes.
    If the ring has catalog drives, only they count.
    """
    if count_domains(ring.members) > ring.width:
        return {}
    members = [member for member in ring.members if is_catalog_drive(member.drive)] or ring.members
    node_of = {member.drive: member.node for member in members}
    nodes = sorted(node_of.values())
    order = sorted(map(PartitionId, range(ring.partitions_count)), key=lambda p: p % STRIPES)
    return {
        partition: tuple(
            ReplicaId(drive)
            for drive in ring.homes(partition)
            if node_of.get(drive) == nodes[at * len(nodes) // len(order)]
        )
        for at, partition in enumerate(order)
    }


def gathering_moves(
    leaders: Mapping[PartitionId, ReplicaId],
    preferred: Mapping[PartitionId, Collection[ReplicaId]],
) -> dict[PartitionId, ReplicaId]:
    """Plan the next transfers to preferred leaders. `preferred` lists only those that can take over now."""
    load = Counter(leaders.values())
    moves: dict[PartitionId, ReplicaId] = {}
    for partition, replicas in preferred.items():
        if leaders[partition] not in replicas and len(moves) < MOVES_MAX:
            moves[partition] = target = min(sorted(replicas), key=load.__getitem__)
            load[target] += 1
    return moves


def stripe_swaps(
    leaders: Mapping[PartitionId, ReplicaId],
    voters_of: Mapping[PartitionId, Collection[ReplicaId]],
    fit: Collection[ReplicaId],
    node_of: Mapping[ReplicaId, NodeId],
) -> dict[PartitionId, ReplicaId]:
    """Plan leadership transfers that spread each bucket's partition leaders more evenly over the nodes. Return the new leaders.

    The transfers come in pairs, in which two replicas swap the leadership of two partitions. Only the replicas in `fit` (the
    healthy ones) take part, and both have the same role.
    """
    movable = {p: leader for p, leader in leaders.items() if leader in fit and leader in node_of}
    counts = Counter((node_of[leader], p % STRIPES) for p, leader in movable.items())
    limits = {
        node: max(ceil(total / STRIPES) + 1, TOLERANCE * total / STRIPES)
        for node, total in Counter(node_of[leader] for leader in movable.values()).items()
    }

    def gain(partition: PartitionId, target: ReplicaId) -> int:
        """Return how much moving a partition's leadership to `target` would even out a bucket's leaders over the nodes.

        A positive result means a better balance.
        """
        stripe = partition % STRIPES
        return counts[node_of[movable[partition]], stripe] - counts[node_of[target], stripe] - 1

    moves: dict[PartitionId, ReplicaId] = {}
    for partition, leader in sorted(movable.items()):
        node = node_of[leader]
        if partition in moves or counts[node, partition % STRIPES] <= limits[node]:
            continue
        offers = [
            (gain(partition, partner) + gain(other, leader), other)
            for other, partner in movable.items()
            if partner in voters_of[partition]
            and leader in voters_of[other]
            and node_of[partner] != node
            and is_catalog_drive(partner) == is_catalog_drive(leader)
            and (other - partition) % STRIPES
            and other not in moves
        ]
        best, other = max(offers, default=(0, partition))
        if best <= 0:
            continue
        for moved, target in ((partition, movable[other]), (other, leader)):
            counts[node_of[movable[moved]], moved % STRIPES] -= 1
            counts[node_of[target], moved % STRIPES] += 1
            moves[moved] = target
        if len(moves) == 2 * SWAPS_MAX:
            break
    return moves
