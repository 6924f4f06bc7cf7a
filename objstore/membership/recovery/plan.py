"""The plan of `cluster recover`: identifies the lost nodes, and refuses to overrule anything that can come back. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from objstore.cluster.control.keys import LEADERS_KEY
from objstore.cluster.control.store import Item
from objstore.cluster.drive_records import DRIVES, RUNS, DriveRecord, Runs, records_in, slot_of
from objstore.cluster.nodes import NODES, REMOVED, NodeRecord, decode_node
from objstore.cluster.rings import METADATA_RINGS
from objstore.consensus import ReplicaId
from objstore.membership.control.rebuild_rules import is_named
from objstore.membership.recovery.catalog_plan import CatalogPlan, plan_catalog
from objstore.metadata.nodes.bootstrap import FOUNDED
from objstore.metadata.replicas.leader_assignments import decode_assignments
from objstore.metadata.replicas.log import LogEnd
from objstore.model.errors import InvalidArgument
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.placement import Ring

__all__ = [
    "CatalogFile",
    "NodeSurvey",
    "RecoveryPlan",
    "emptied_nodes",
    "plan_recovery",
    "require_named",
]


class CatalogFile(msgspec.Struct, frozen=True):
    """A readable catalog file, and the drive that wrote it."""

    path: str
    drive: DriveId
    run: int | None
    """The run number of its disk; None for a quarantined file."""
    logs: dict[PartitionId, LogEnd]


class NodeSurvey(msgspec.Struct, frozen=True):
    """The catalog logs on the readable drives of a node that responds."""

    address: str
    node_id: NodeId
    logs: dict[ReplicaId, dict[PartitionId, LogEnd]]
    files: list[CatalogFile] = []
    """All catalog files, including those of `logs`. Older releases send none."""
    vacant: dict[str, int] = {}
    """The inode of each blank directory, or 0 if it gets a new drive in any case."""


class Source(NamedTuple):
    """A catalog file and the address of its node."""

    address: str
    file: CatalogFile


@dataclass
class RecoveryPlan:
    """What a recovery changes after etcd is available."""

    catalog: CatalogPlan = field(default_factory=CatalogPlan)
    removed: Sequence[NodeRecord] = ()
    """The lost nodes, except those that a blank node at the same address has replaced."""
    expelled: Collection[NodeId] = ()
    obstacle: str = ""
    """Why the catalog is left without a majority, and the remedy. The rest of the plan is then empty."""
    files: Mapping[ReplicaId, Source] = field(default_factory=dict)
    copies: Collection[ReplicaId] = ()
    """The names in `files` that are not in service: quarantined, outdated, replaced, or in another node."""
    lost_slots: Mapping[DriveId, str] = field(default_factory=dict)
    """The slots of the expelled nodes with their addresses, and with "" those whose drive is blank."""
    is_settling: bool = False
    """Whether a node is about to register a new drive, which may change the plan."""

    @property
    def to_set_aside(self) -> list[Source]:
        """The catalogs of overruled voters that could return, and then form their old majority."""
        files = (self.files[name] for name in self.copies)
        overruled = (each for each in files if ReplicaId(each.file.drive) in self.catalog.overruled)
        return [each for each in overruled if each.file.run is not None]


def plan_recovery(
    control: Mapping[str, bytes],
    surveys: Sequence[NodeSurvey],
    silent: Collection[str],
    without: Collection[str],
    *,
    validates: bool = True,
) -> RecoveryPlan:
    """Plan from the content of the control store, the `surveys` of the peers that respond, and the addresses of the others.

    Raises `InvalidArgument` for a name in `without` that is unknown or responds, if it `validates`. A replacement may
    register at that address during a recovery.
    """
    nodes = {record.node_id: record for record in map(decode_node, _items(control, NODES))}
    drives = records_in(_items(control, DRIVES))
    present = {survey.node_id for survey in surveys}
    responding = {survey.address for survey in surveys}
    absent = [record for record in nodes.values() if record.node_id not in present]
    named = [r for r in absent if any(is_named(r.address, name) for name in without)]
    if validates:
        _validate_names(without, responding, {*silent, *(record.address for record in absent)})
    leaving = [ReplicaId(d) for d, r in drives.items() if r.node in nodes and nodes[r.node].out]
    files, copies = _sort_files(control, drives, surveys)
    logs = {name: each.file.logs for name, each in files.items()}
    blank = {
        drive
        for survey in surveys
        for drive, record in drives.items()
        if record.node == survey.node_id and survey.vacant.get(record.path) in {0, record.inode}
    }
    is_settling = bool(blank) or any(s.vacant and s.node_id not in nodes for s in surveys)
    catalog = _plan_catalog(control, logs, leaving, copies)
    if catalog is None:
        obstacle = "no responding node has a catalog: start a node with data"
        return RecoveryPlan(obstacle=obstacle, is_settling=is_settling)
    if not catalog.restarts:
        return RecoveryPlan()
    unnamed = [record for record in absent if record not in named and record.out != REMOVED]
    found = blank | {each.file.drive for each in files.values()}
    unseen = {drive: record for drive, record in drives.items() if drive not in found}
    if obstacle := _obstacle(catalog, unseen, surveys, unnamed):
        return RecoveryPlan(obstacle=obstacle, is_settling=is_settling)
    # A gateway's ID follows from its address, so its replacement would be refused too.
    expelled = {*catalog.overruled.values(), *(r.node_id for r in named if r.has_drives)} - present
    removed = [record for record in named if record.address not in responding]
    lost = {slot_of(drives[drive]): "" for drive in blank} | {
        slot_of(record): nodes[record.node].address
        for record in drives.values()
        if record.node in expelled and record.node in nodes
    }
    expelled.discard(NodeId(""))
    return RecoveryPlan(catalog, removed, sorted(expelled), "", files, copies, lost, is_settling)


def emptied_nodes(control: Mapping[str, bytes], surveys: Collection[NodeSurvey]) -> set[str]:
    """Return the addresses at which a node responds without the recorded node's drives. Its mirror is only a peer's copy."""
    present = {survey.node_id for survey in surveys}
    records = map(decode_node, _items(control, NODES))
    absent = {r.address for r in records if r.is_data_node and r.node_id not in present}
    return absent & {survey.address for survey in surveys}


def require_named(emptied: Collection[str], without: Collection[str]) -> None:
    """Raise `InvalidArgument` for unnamed `emptied_nodes`. Once etcd works, they replace the recorded nodes permanently."""
    if unnamed := sorted(at for at in emptied if not any(is_named(at, name) for name in without)):
        raise InvalidArgument(
            f"the catalog has no majority, and the original drives of {' and '.join(unnamed)} are missing. Start each with "
            f"those drives, or if they are permanently lost, add {' '.join(f'--without {each}' for each in unnamed)}"
        )


def _sort_files(
    control: Mapping[str, bytes],
    drives: Mapping[DriveId, DriveRecord],
    surveys: Sequence[NodeSurvey],
) -> tuple[dict[ReplicaId, Source], set[ReplicaId]]:
    """Name each file by its drive if its node can put it into service, and else by its place. Also return the latter names."""
    runs = msgspec.json.decode(control.get(RUNS, b"{}"), type=Runs).of_drives
    files, copies = dict[ReplicaId, Source](), set[ReplicaId]()
    for survey in surveys:
        if not survey.files:  # An older release.
            for name, ends in survey.logs.items():
                files[name] = Source(survey.address, CatalogFile("", DriveId(name), 0, ends))
        for file in survey.files:
            name, record = ReplicaId(file.drive), drives.get(file.drive)
            is_current = file.run is not None and file.run >= runs.get(file.drive, 0)
            if not is_current or record is None or record.node != survey.node_id or name in files:
                copies.add(name := ReplicaId(f"{survey.address} {file.path}"))
            files[name] = Source(survey.address, file)
    return files, copies


def _validate_names(without: Collection[str], responding: set[str], absent: set[str]) -> None:
    """An address is in both sets if a blank node has replaced the lost one there."""
    for name in without:
        if running := sorted(each for each in responding - absent if is_named(each, name)):
            raise InvalidArgument(f"{running[0]} responds, so it is not lost: omit its --without")
        if not any(is_named(each, name) for each in absent):
            known = ", ".join(sorted(responding | absent))
            raise InvalidArgument(f"{name} is not a node of this cluster, which has {known}")


def _plan_catalog(
    control: Mapping[str, bytes],
    logs: Mapping[ReplicaId, Mapping[PartitionId, LogEnd]],
    leaving: Collection[ReplicaId],
    copies: Collection[ReplicaId],
) -> CatalogPlan | None:
    if FOUNDED not in control:
        return CatalogPlan()
    if not logs:
        return None
    rings = [Ring.decode(item.value) for item in _items(control, METADATA_RINGS)]
    assignments = decode_assignments(control[LEADERS_KEY]) if LEADERS_KEY in control else ()
    assigned = {PartitionId(number): each.epoch for number, each in enumerate(assignments)}
    return plan_catalog(logs, rings, assigned, leaving=leaving, copies=copies)


def _obstacle(
    catalog: CatalogPlan,
    drives: Mapping[DriveId, DriveRecord],
    surveys: Sequence[NodeSurvey],
    unnamed: Sequence[NodeRecord],
) -> str:
    """Return why a missing voter may still come back. One that is not in `drives` was replaced, or was read."""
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
