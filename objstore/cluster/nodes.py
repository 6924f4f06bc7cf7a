"""Node records: one control-store item `nodes/<id>` for each node.

A node and the cluster's administration commands can both update its record, so every change is a compare-and-set.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from objstore.cluster.control.keys import NODES
from objstore.cluster.control.store import ControlStore, Item
from objstore.model.names import NodeId, Zone
from objstore.model.versioned import RecordCodec

__all__ = [
    "ABSENT",
    "DRAINED",
    "GATEWAY",
    "NEW",
    "NODES",
    "REMOVED",
    "STORAGE",
    "WITNESS",
    "NodeRecord",
    "decode_node",
    "list_nodes",
    "record_node",
    "zones_of",
]


GATEWAY: Final = "gateway"
"""The role of a node that serves clients."""
STORAGE: Final = "storage"
"""The role of a node that has drives for data."""
WITNESS: Final = "witness"
"""The role of a node that acts as tiebreaker between two storage nodes. It holds catalog replicas but no object data."""
NEW: Final = "new"
"""Value of `NodeRecord.out`: the node receives no data until an operator runs `cluster add`.

A node gets this value if it joins a cluster that already has a bucket and enough storage nodes, unless it replaces another node.
A node that joins a smaller cluster has it until its etcd has been tested (`objstore.etcd.admission`).
"""
DRAINED: Final = "drained"
"""Value of `NodeRecord.out`: an operator has asked to move all data off the node."""
REMOVED: Final = "removed"
"""Value of `NodeRecord.out`: an operator has permanently removed the node from the cluster, and from etcd if it was a member."""
ABSENT: Final = "absent"
"""Value of `NodeRecord.out`: the node was marked out after a long time offline. It receives data again when it returns."""


class NodeRecord(msgspec.Struct, frozen=True, array_like=True):
    """One node of the cluster."""

    node_id: NodeId
    address: str = ""
    """The node's peer address, as HOST:PORT. Empty for a standalone node."""
    zone: Zone = Zone("zone-1")
    """The node's failure domain."""
    roles: tuple[str, ...] = ()
    """Any of `GATEWAY`, `STORAGE` and `WITNESS`."""
    level: int = 0
    """The highest cluster feature level that the node's release supports, as of its last start. 0 before the first start."""
    out: str = ""
    """Why the node receives no data: `NEW`, `DRAINED`, `REMOVED` or `ABSENT`. Empty for a node in normal service."""
    root_key: str = ""
    """The root access key ID that this node accepts. A node's settings can override the cluster-wide key, so nodes may differ."""

    @property
    def has_drives(self) -> bool:
        """Whether the node has drives, and so can hold catalog replicas."""
        return STORAGE in self.roles or WITNESS in self.roles

    @property
    def is_storage(self) -> bool:
        """Whether the node has drives for object data. A witness has drives only for the catalog."""
        return STORAGE in self.roles

    @property
    def is_data_node(self) -> bool:
        """Whether the node has registered with drives, and is not out."""
        return self.has_drives and bool(self.address) and not self.out


_CODEC = RecordCodec(NodeRecord, version=1)


def decode_node(item: Item) -> NodeRecord:
    """Decode a node record. Raises `CorruptRecord`, or `UnknownFormat` if a newer release wrote it."""
    return _CODEC.decode(item.value)


async def list_nodes(control: ControlStore) -> dict[NodeId, NodeRecord]:
    """Return all node records, sorted by node ID."""
    records = [decode_node(item) for item in await control.list(NODES)]
    return {record.node_id: record for record in records}


async def zones_of(control: ControlStore) -> dict[NodeId, Zone]:
    return {node: record.zone for node, record in (await list_nodes(control)).items()}


async def record_node(
    control: ControlStore, node_id: NodeId, change: Callable[[NodeRecord], NodeRecord]
) -> NodeRecord:
    """Update or create a node's record by compare-and-set, and return the result. `change` may be called more than once."""
    while True:
        item = await control.get(NODES + node_id)
        before = NodeRecord(node_id) if item is None else decode_node(item)
        after = change(before)
        if item is not None and after == before:
            return after
        revision = 0 if item is None else item.revision
        data = _CODEC.encode(after)
        if await control.put(NODES + node_id, data, expected_revision=revision) is not None:
            return after
