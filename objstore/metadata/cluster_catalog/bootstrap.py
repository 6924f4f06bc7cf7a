"""Bootstrap of the metadata partitions: every node creates its replicas, then the coordinator records completion.

No leader is assigned before that. A replica store (one drive's catalog file) that is added later starts empty and receives its
replicas from the leaders. Such a store must not bootstrap, because it may be replacing a lost store, and would then vote without
knowing the votes that the lost store had cast.
"""

from __future__ import annotations

from collections.abc import Iterable

from objstore.cluster.control.keys import FOUNDED, FOUNDERS
from objstore.cluster.control.store import ControlStore
from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.store import ReplicaStore
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring

__all__ = [
    "FOUNDED",
    "bootstrap_replicas",
    "complete_bootstrap",
    "members_of",
    "nodes_without_replicas",
]


def members_of(ring: Ring) -> dict[PartitionId, Membership]:
    """Return the members that a metadata ring assigns to each partition."""
    return {
        partition: Membership(tuple(sorted(map(ReplicaId, ring.homes(partition)))))
        for partition in map(PartitionId, range(ring.partitions_count))
    }


async def bootstrap_replicas(
    control: ControlStore, own: NodeId, ring: Ring, stores: Iterable[ReplicaStore]
) -> None:
    """Durably create the replicas that the first metadata ring assigns to this node, and record that in the control store."""
    if await control.get(FOUNDED) is not None:
        return
    members = members_of(ring)
    for store in stores:
        await store.bootstrap({p: m for p, m in members.items() if m.is_voter(store.replica)})
    await control.put(FOUNDERS + own, b"%d" % ring.version)


async def complete_bootstrap(control: ControlStore, ring: Ring) -> bool:
    """Return whether bootstrap is complete. Mark it complete in the control store once all nodes have created their replicas."""
    if await control.get(FOUNDED) is not None:
        return True
    if await nodes_without_replicas(control, ring):
        return False
    return await control.put(FOUNDED, b"1", expected_revision=0) is not None


async def nodes_without_replicas(control: ControlStore, ring: Ring) -> set[NodeId]:
    """Return the nodes of the cluster's first metadata ring that have not yet created their initial replicas."""
    ready = {item.key.removeprefix(FOUNDERS) for item in await control.list(FOUNDERS)}
    return {member.node for member in ring.members if member.node not in ready}
