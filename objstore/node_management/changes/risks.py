"""The risks of a membership change, and the states of nodes that an operator should know about. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from objstore.cluster.nodes import ABSENT, DRAINED, NEW, STORAGE, NodeRecord
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.tolerance import count_data_nodes, domains_needed
from objstore.drive_management.inventory import KnownDrive
from objstore.health.diagnosis import Problem
from objstore.health.layout_change_drawbacks import Rings, planned_drawbacks
from objstore.metadata.cluster_catalog.replication_status import Holders
from objstore.model.errors import InvalidArgument
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.model.sizes import format_size
from objstore.placement import Ring, active_drives
from objstore.replication.placement_report import RingCapacity
from objstore.replication.quorums import Place, ring_quorums, stored_schemes

__all__ = [
    "catalog_obstacles",
    "change_warnings",
    "drive_warnings",
    "has_other_copies",
    "idle_nodes",
    "offline_nodes",
    "require_catalog_quorum",
    "require_tolerance",
    "space_warnings",
]

_IDLE: Final = {
    NEW: "has joined and stores no data yet. Run `objstore-node cluster add {0}` to rebalance data to it.",
    DRAINED: "is drained. When `objstore-node cluster wait` returns, stop it and run `objstore-node cluster remove {0}`; "
    "`cluster add {0}` undoes the drain.",
    ABSENT: "was offline too long, so its data is rebuilt on the other nodes. "
    "Start it, or run `objstore-node cluster remove {0}`.",
}
_UNTESTED: Final = (
    "has joined and stores no data yet. It admits itself when its etcd works. "
    "If it shows no etcd problem and keeps waiting, run `objstore-node cluster add {0}`."
)
_PAIR: Final = 2


def offline_nodes(records: Sequence[NodeRecord], views: Sequence[NodeView]) -> dict[NodeId, str]:
    """Return the address of each node that does not respond."""
    silent = {view.address for view in views if view.state not in {"self", "alive"}}
    return {record.node_id: record.address for record in records if record.address in silent}


def require_catalog_quorum(
    catalog_rings: Sequence[Ring],
    led: Mapping[PartitionId, Holders],
    removed: NodeRecord,
    offline: Mapping[NodeId, str],
) -> None:
    """Refuse to remove a node that a partition needs for its quorum: only a quorum can replace a replica.

    `catalog_rings` are all metadata rings, the newest last, and `led` has the reports of the leaders. Raises `InvalidArgument`.
    """
    if not catalog_rings:
        return
    newest = catalog_rings[-1]
    node_of: dict[str, NodeId] = {m.drive: m.node for ring in catalog_rings for m in ring.members}
    missing = {**offline, removed.node_id: removed.address}
    has_left_ring = removed.out == DRAINED and all(
        m.node != removed.node_id for m in newest.members
    )
    stuck: list[set[NodeId]] = []
    for partition in map(PartitionId, range(newest.partitions_count)):
        if partition not in led and has_left_ring:
            # The ring shows where the replicas should be. Without a leader, nothing shows that they have arrived.
            stuck.append({removed.node_id})
            continue
        replicas = led[partition].voters if partition in led else newest.homes(partition)
        # A node may have several voters.
        voters = [node_of.get(replica, NodeId("")) for replica in replicas]
        silent = [node for node in voters if node in missing]
        if 2 * len(silent) >= len(voters) and removed.node_id in silent:
            stuck.append(set(silent))
    if stuck:
        needed = sorted({missing[node] for nodes in stuck for node in nodes})
        without = " --without ".join(sorted(offline.values()) or needed)
        raise InvalidArgument(
            f"{len(stuck)} catalog partitions have no quorum without {' and '.join(needed)}, and a removal would not restore it. "
            f"Start a missing node first. If they are lost, run `objstore-node cluster recover --without {without}`"
        )


def has_other_copies(data_rings: Sequence[Ring], remaining: Collection[DriveId]) -> bool:
    """Return whether the drives in `remaining` are enough to read every object that one of these data rings has placed."""
    places = {drive: Place(drive) for drive in remaining}
    return all(
        quorum.is_met
        for ring in data_rings
        for quorum in ring_quorums(ring, stored_schemes(ring), places)
    )


def require_tolerance(
    tolerance: int, before: Sequence[NodeRecord], after: Sequence[NodeRecord]
) -> None:
    """Refuse a change that leaves too few nodes for the chosen tolerance. Raises `InvalidArgument`."""
    needed, left = domains_needed(tolerance), count_data_nodes(after)
    if tolerance > 1 and left < needed <= count_data_nodes(before):
        raise InvalidArgument(
            f"tolerance {tolerance} needs {needed} nodes that store data, and this change would leave {left}. "
            "Add another node first, or run `objstore-node tolerance 1`"
        )


def change_warnings(before: Rings, after: Rings, offline: Mapping[NodeId, str]) -> Iterator[str]:
    """Yield what is dangerous about a change of the rings."""
    yield from planned_drawbacks(before, after)
    receivers = {member.node for member in after.data.members if not member.is_draining}
    if silent := sorted(offline[node] for node in receivers & offline.keys()):
        yield f"the rebalance cannot finish until {' and '.join(silent)} responds or is removed."


def drive_warnings(data_ring: Ring, drives: Sequence[KnownDrive]) -> Iterator[str]:
    """Warn of the failed drives that a planned data ring depends on."""
    receivers = active_drives(data_ring.members)
    for drive in drives:
        if drive.has_failed and drive.slot in receivers:
            yield f"the rebalance may not finish while drive {drive.name} is offline. {_remedy(drive)}"


def catalog_obstacles(catalog: Ring, drives: Sequence[KnownDrive]) -> Iterator[str]:
    """Name each failed drive on which a metadata ring places replicas."""
    receivers = active_drives(catalog.members)
    for drive in drives:
        if drive.has_failed and drive.drive_id in receivers:
            yield f"no catalog replica can move to drive {drive.name}, which is offline. {_remedy(drive)}"


def _remedy(drive: KnownDrive) -> str:
    return f"Bring it back or replace it, or run `objstore-node drive retire {drive.drive_id}` if the other drives suffice."


def space_warnings(stored_bytes: int, capacity: RingCapacity | None) -> Iterator[str]:
    """Warn if the objects exceed the capacity of a planned ring. Compressed objects and shared copies may still fit."""
    if capacity is not None and stored_bytes > capacity.usable_bytes:
        yield (
            f"the objects have {format_size(stored_bytes)}, but only {format_size(capacity.usable_bytes)} fit after this change. "
            "The rebalance stops when the drives are full. Add drives or delete objects. "
            "`objstore-node cluster add` undoes a drain."
        )


def idle_nodes(records: Sequence[NodeRecord]) -> Iterator[Problem]:
    texts = dict(_IDLE)
    if sum(record.is_data_node for record in records) <= _PAIR:
        texts[NEW] = _UNTESTED
    for record in records:
        if STORAGE in record.roles and record.out in texts:
            text = f"this node {texts[record.out].format(record.address)}"
            yield Problem(name=record.out, text=text, nodes=(record.address,))
