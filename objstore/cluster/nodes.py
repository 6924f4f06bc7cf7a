"""Node records: one control-store item `nodes/<id>` for each node.

Both the node itself and cluster administration write a record, so every change is a compare-and-set on its current value.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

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
    "record_role",
    "zones_of",
]

NODES: Final = "nodes/"
"""Prefix of the records, by the id of the node."""


GATEWAY: Final = "gateway"
"""The role of a node that serves clients."""
STORAGE: Final = "storage"
"""The role of a node that has drives for data."""
WITNESS: Final = "witness"
"""The role of a node that has a part of the catalogue, and so a vote, and no data: the third place beside two machines."""
NEW: Final = "new"
"""It came to a store that has data, and nobody has asked yet to bring some there."""
DRAINED: Final = "drained"
"""Somebody wants to take it away."""
REMOVED: Final = "removed"
"""Somebody has said that it will not come back; its etcd counts no longer."""
ABSENT: Final = "absent"
"""It did not come back; when it does it holds data again."""


class NodeRecord(msgspec.Struct, frozen=True, array_like=True):
    """One node of the cluster."""

    node_id: NodeId
    address: str = ""
    """Where other nodes reach it, as HOST:PORT; empty for one that is alone."""
    zone: Zone = Zone("zone-1")
    """What it fails together with."""
    roles: tuple[str, ...] = ()
    """What it does: `gateway`, `STORAGE`, `witness`."""
    level: int = 0
    """The highest cluster feature level that the release it last started with supports; 0 before its first start."""
    out: str = ""
    """Why it holds no data, or gives away what it has: one of the values above; empty for a node like all others."""
    root_key: str = ""
    """The access key of root that it takes: its settings may name one of their own."""

    @property
    def has_drives(self) -> bool:
        """Tell whether it may have a part of the catalogue."""
        return STORAGE in self.roles or WITNESS in self.roles


_CODEC = RecordCodec(NodeRecord, version=1)


def decode_node(item: Item) -> NodeRecord:
    """Return the record in an item; raise `CorruptRecord` for damage, `UnknownFormat` for a newer version."""
    return _CODEC.decode(item.value)


async def list_nodes(control: ControlStore) -> dict[NodeId, NodeRecord]:
    """Return all nodes, in order of their ids."""
    records = [decode_node(item) for item in await control.list(NODES)]
    return {record.node_id: record for record in records}


async def zones_of(control: ControlStore) -> dict[NodeId, Zone]:
    """Return the zone of each node."""
    return {node: record.zone for node, record in (await list_nodes(control)).items()}


async def record_node(
    control: ControlStore, node_id: NodeId, change: Callable[[NodeRecord], NodeRecord]
) -> NodeRecord:
    """Change what is recorded of a node, or begin its record; return what is recorded now."""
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


async def record_role(control: ControlStore, node_id: NodeId, *, is_witness: bool) -> None:
    """Record what a node with drives is for, before anything is put there."""
    role = WITNESS if is_witness else STORAGE

    def change(record: NodeRecord) -> NodeRecord:
        return msgspec.structs.replace(record, roles=(GATEWAY, role))

    await record_node(control, node_id, change)
