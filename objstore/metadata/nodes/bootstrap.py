"""Bootstrap of the metadata partitions: every node creates its replicas, then the coordinator records completion.

Nobody leads before that. A store that comes later is blank, and gets what it is to hold from the leaders: one that founded
again after it lost everything would have forgotten what it promised.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.store import ReplicaStore
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring

__all__ = ["FOUNDED", "end_founding", "found_replicas", "members_of", "missing_founders"]

FOUNDED: Final = "metadata/founded"
FOUNDERS: Final = "metadata/founders/"
"""Prefix of an item for each node whose replicas are there."""


def members_of(ring: Ring) -> dict[PartitionId, Membership]:
    """Return who holds each partition by a ring."""
    return {
        partition: Membership(tuple(sorted(map(ReplicaId, ring.homes(partition)))))
        for partition in map(PartitionId, range(ring.partitions_count))
    }


async def found_replicas(
    control: ControlStore, own: NodeId, ring: Ring, stores: Iterable[ReplicaStore]
) -> None:
    """Make the replicas that the first ring gives to the stores of a node, durably, and say so."""
    if await control.get(FOUNDED) is not None:
        return
    members = members_of(ring)
    for store in stores:
        await store.found({p: m for p, m in members.items() if m.is_voter(store.replica)})
    await control.put(FOUNDERS + own, b"%d" % ring.version)


async def end_founding(control: ControlStore, ring: Ring) -> bool:
    """Return whether the partitions exist. The coordinator records that after the last node has created its replicas."""
    if await control.get(FOUNDED) is not None:
        return True
    if await missing_founders(control, ring):
        return False
    return await control.put(FOUNDED, b"1", expected_revision=0) is not None


async def missing_founders(control: ControlStore, ring: Ring) -> set[NodeId]:
    """Return the nodes of the first ring that have not created their replicas."""
    ready = {item.key.removeprefix(FOUNDERS) for item in await control.list(FOUNDERS)}
    return {member.node for member in ring.members if member.node not in ready}
