"""The plan of `cluster recover`: identifies the lost nodes, and refuses to overrule anything that can come back. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from objstore.cluster.control.store import Item
from objstore.cluster.drive_records import DRIVES, DriveRecord, records_in
from objstore.cluster.nodes import NODES, REMOVED, NodeRecord, decode_node
from objstore.cluster.rings import METADATA_RINGS
from objstore.consensus import ReplicaId
from objstore.membership.catalog_recovery import CatalogPlan, plan_catalog
from objstore.membership.recovery import is_named
from objstore.metadata.nodes.bootstrap import FOUNDED
from objstore.metadata.replicas.leader_assignments import KEY as LEADERS
from objstore.metadata.replicas.leader_assignments import decode_assignments
from objstore.metadata.replicas.log import LogEnd
from objstore.model.errors import InvalidArgument
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.placement import Ring

__all__ = ["NodeSurvey", "RecoveryPlan", "plan_recovery"]


class NodeSurvey(msgspec.Struct, frozen=True):
    """The catalog logs on the readable drives of a node that responds."""

    address: str
    node_id: NodeId
    logs: dict[ReplicaId, dict[PartitionId, LogEnd]]


@dataclass
class RecoveryPlan:
    """What a recovery changes after etcd is available."""

    catalog: CatalogPlan = field(default_factory=CatalogPlan)
    removed: Sequence[NodeRecord] = ()
    """The lost nodes, except those that a blank node at the same address has replaced."""
    expelled: Collection[NodeId] = ()
    obstacle: str = ""
    """Why the catalog is left without a majority, and the remedy. The rest of the plan is then empty."""


def plan_recovery(
    control: Mapping[str, bytes],
    surveys: Sequence[NodeSurvey],
    silent: Collection[str],
    without: Collection[str],
) -> RecoveryPlan:
    """Plan from the content of the control store, the `surveys` of the peers that respond, and the addresses of the others.

    Raises `InvalidArgument` for a name in `without` that is unknown or responds.
    """
    nodes = {record.node_id: record for record in map(decode_node, _items(control, NODES))}
    drives = records_in(_items(control, DRIVES))
    present = {survey.node_id for survey in surveys}
    responding = {survey.address for survey in surveys}
    absent = [record for record in nodes.values() if record.node_id not in present]
    named = [r for r in absent if any(is_named(r.address, name) for name in without)]
    _validate_names(without, responding, {*silent, *(record.address for record in absent)})
    leaving = [ReplicaId(d) for d, r in drives.items() if r.node in nodes and nodes[r.node].out]
    catalog = _plan_catalog(control, surveys, leaving)
    if catalog is None:
        return RecoveryPlan(obstacle="no responding node has a catalog: start a node with data")
    if not catalog.restarts:
        return RecoveryPlan()
    unnamed = [record for record in absent if record not in named and record.out != REMOVED]
    if obstacle := _obstacle(catalog, drives, surveys, unnamed):
        return RecoveryPlan(obstacle=obstacle)
    # A gateway's ID follows from its address, so its replacement would be refused too.
    expelled = {*catalog.overruled.values(), *(r.node_id for r in named if r.has_drives)}
    removed = [record for record in named if record.address not in responding]
    return RecoveryPlan(catalog, removed, sorted(expelled - present - {NodeId("")}))


def _validate_names(without: Collection[str], responding: set[str], absent: set[str]) -> None:
    """An address is in both sets if a blank node has replaced the lost one there."""
    for name in without:
        if running := sorted(each for each in responding - absent if is_named(each, name)):
            raise InvalidArgument(f"{running[0]} responds, so it is not lost: omit its --without")
        if not any(is_named(each, name) for each in absent):
            known = ", ".join(sorted(responding | absent))
            raise InvalidArgument(f"{name} is not a node of this cluster, which has {known}")


def _plan_catalog(
    control: Mapping[str, bytes], surveys: Sequence[NodeSurvey], leaving: Collection[ReplicaId]
) -> CatalogPlan | None:
    if FOUNDED not in control:
        return CatalogPlan()
    logs = {replica: ends for survey in surveys for replica, ends in survey.logs.items()}
    if not logs:
        return None
    rings = [Ring.decode(item.value) for item in _items(control, METADATA_RINGS)]
    assignments = decode_assignments(control[LEADERS]) if LEADERS in control else ()
    assigned = {PartitionId(number): each.epoch for number, each in enumerate(assignments)}
    return plan_catalog(logs, rings, assigned, leaving=leaving)


def _obstacle(
    catalog: CatalogPlan,
    drives: Mapping[DriveId, DriveRecord],
    surveys: Sequence[NodeSurvey],
    unnamed: Sequence[NodeRecord],
) -> str:
    """Return why a missing voter may still come back. A drive without a record was replaced, and cannot."""
    missing = [record for drive, record in drives.items() if ReplicaId(drive) in catalog.overruled]
    holders = {drive.node for drive in missing}
    if needed := sorted(record.address for record in unnamed if record.node_id in holders):
        return (
            f"the catalog has no majority without the data of {' and '.join(needed)}. Start each with its directories, "
            f"or if they are permanently lost, add {' '.join(f'--without {each}' for each in needed)}"
        )
    addresses = {survey.node_id: survey.address for survey in surveys}
    if offline := [f"{addresses[d.node]} {d.path}" for d in missing if d.node in addresses]:
        return (
            f"the catalog on {' and '.join(offline)} cannot be read, and may have writes that the other drives lack. "
            "Mount the drive or replace it with an empty one, then repeat the command"
        )
    return ""


def _items(control: Mapping[str, bytes], prefix: str) -> list[Item]:
    return [Item(key, control[key], 0) for key in sorted(control) if key.startswith(prefix)]
