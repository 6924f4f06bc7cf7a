"""The plan of `cluster recover`: identifies the lost nodes, and refuses to overrule anything that can come back. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import msgspec

from objstore.cluster.control.keys import EXPELLED, LEADERS_KEY
from objstore.cluster.control.store import Item
from objstore.cluster.drive_records import DRIVES, RUNS, DriveRecord, Runs, records_in, slot_of
from objstore.cluster.nodes import DRAINED, NODES, REMOVED, NodeRecord, decode_node
from objstore.cluster.stored_rings import BALANCED_RING, DATA_RINGS, METADATA_RINGS
from objstore.consensus import ReplicaId
from objstore.consensus.membership import NO_REPLICA
from objstore.etcd.recovery.rebuild_rules import is_named
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import decode_assignments
from objstore.metadata.replicas.log import LogEnd
from objstore.model.errors import InvalidArgument
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.node_management.recovery.catalog_plan import CatalogPlan, plan_catalog
from objstore.node_management.recovery.drained import DrainedNode
from objstore.node_management.recovery.report import completed_reports, pending_report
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
    removed: list[NodeRecord] = field(default_factory=list)
    """The lost nodes, except those that a blank node at the same address has replaced."""
    expelled: Mapping[NodeId, str] = field(default_factory=dict)
    """The nodes to expel, with their addresses. The address is "" if a replacement has deleted the node's record."""
    obstacle: str = ""
    """Why the catalog is left without a majority, and the remedy. The plan then overrules nothing."""
    files: Mapping[ReplicaId, Source] = field(default_factory=dict)
    copies: Collection[ReplicaId] = ()
    """The names in `files` that are not in service: quarantined, outdated, replaced, or in another node."""
    lost_slots: Mapping[DriveId, str] = field(default_factory=dict)
    """The slots of the expelled nodes with their addresses, and with "" those whose shards are missing anyway."""
    sources: Mapping[PartitionId, Source] = field(default_factory=dict)
    """The most advanced file of each partition, in which the objects that need the `lost_slots` are counted."""
    drained: list[DrainedNode] = field(default_factory=list)
    """The drained nodes among those that the operator has named."""
    spared: list[str] = field(default_factory=list)
    """The addresses of the named nodes that stay in the cluster, because the catalog has a majority without them."""
    has_all_writes: bool = True
    """Whether no write was acknowledged without a survivor, and no node is overruled unless it is drained or already given up."""
    is_settling: bool = False
    """Whether a node is about to register a new drive, which may change the plan."""

    @property
    def has_changes(self) -> bool:
        return bool(self.catalog.restarts or self.removed or self.expelled)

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
    cluster = _Cluster(control, surveys)
    if validates:
        cluster.validate_names(without, silent)
    nodes, drives, named = cluster.nodes, cluster.drives, cluster.named(without)
    leaving = [ReplicaId(d) for d, r in drives.items() if r.node in nodes and nodes[r.node].out]
    files, copies = _sort_files(control, drives, surveys)
    logs = {name: each.file.logs for name, each in files.items()}
    catalog = _plan_catalog(control, logs, leaving, copies)
    drained = [record for record in named if record.out == DRAINED]
    drained_ids = {record.node_id for record in drained}
    unchanged = RecoveryPlan(
        drained=[cluster.describe_drained(record, catalog) for record in drained],
        expelled=cluster.pending,
        is_settling=cluster.is_settling,
    )
    if drained:
        unchanged.lost_slots = cluster.lost_slots(drained_ids, named)
        unchanged.sources = {p: files[name] for p, name in catalog.sources.items()}
    if catalog.restarts and not logs:
        obstacle = "no responding node has a catalog: start a node with data"
        return replace(unchanged, obstacle=obstacle)
    if not catalog.restarts:
        given_up = {*cluster.pending, *drained_ids}
        removed, expelled = cluster.give_up(given_up, ())
        spared = [r.address for r in named if r.node_id not in given_up and r.out != REMOVED]
        return replace(
            unchanged, removed=removed, expelled=expelled, spared=spared, is_settling=False
        )
    if obstacle := _obstacle(catalog, cluster, files, named):
        return replace(unchanged, obstacle=obstacle)
    overruled = {*catalog.overruled.values()}
    lost = (r.node_id for r in named if r.node_id in overruled or not cluster.is_replacement(r))
    given_up = {*cluster.pending, *lost}
    removed, expelled = cluster.give_up(given_up, overruled)
    return replace(
        unchanged,
        catalog=catalog,
        removed=removed,
        expelled=expelled,
        files=files,
        copies=copies,
        lost_slots=cluster.lost_slots(expelled, ()),
        sources={partition: files[name] for partition, name in catalog.sources.items()},
        has_all_writes=not catalog.ahead and overruled <= {*cluster.pending, *drained_ids},
    )


class _Cluster:
    """The recorded nodes and drives, compared with the nodes that respond."""

    def __init__(self, control: Mapping[str, bytes], surveys: Sequence[NodeSurvey]) -> None:
        self._control = control
        self.nodes = {each.node_id: each for each in map(decode_node, _items(control, NODES))}
        self.drives = records_in(_items(control, DRIVES))
        self.present = {survey.node_id: survey.address for survey in surveys}
        self.absent = [each for each in self.nodes.values() if each.node_id not in self.present]
        self.blank = {
            drive
            for survey in surveys
            for drive, record in self.drives.items()
            if record.node == survey.node_id and survey.vacant.get(record.path) in {0, record.inode}
        }
        is_joining = any(each.vacant and each.node_id not in self.nodes for each in surveys)
        self.is_settling = bool(self.blank) or is_joining
        report = pending_report(control)
        self._reports = [*completed_reports(control), *([report] if report else [])]
        # A node that still has its record and is not expelled yet may have returned since, so it must be named again.
        self.pending = {
            node: address
            for node, address in (report.expelled_nodes if report else {}).items()
            if node not in self.present and (node not in self.nodes or EXPELLED + node in control)
        }
        """The nodes that an unfinished recovery has given up, with their addresses."""

    def named(self, without: Collection[str]) -> list[NodeRecord]:
        """Return the absent nodes that the operator has named."""
        return [r for r in self.absent if any(is_named(r.address, name) for name in without)]

    def is_replacement(self, record: NodeRecord) -> bool:
        """Return whether a node has the address of one that the unfinished recovery has given up. It may only be restarting."""
        return record.node_id not in self.pending and record.address in self.pending.values()

    def validate_names(self, without: Collection[str], silent: Collection[str]) -> None:
        """An address that responds can be named if a blank node has replaced the lost one there."""
        responding = set(self.present.values())
        lost = {*silent, *(record.address for record in self.absent)}
        lost.update(address for report in self._reports for address in report.addresses)
        for name in without:
            if running := sorted(each for each in responding - lost if is_named(each, name)):
                raise InvalidArgument(
                    f"{running[0]} responds, so it is not lost: omit its --without"
                )
            if not any(is_named(each, name) for each in lost):
                known = ", ".join(sorted(responding | lost))
                raise InvalidArgument(f"{name} is not a node of this cluster, which has {known}")

    def give_up(
        self, given_up: Collection[NodeId], overruled: Collection[NodeId]
    ) -> tuple[list[NodeRecord], dict[NodeId, str]]:
        """Return the records to mark as removed, and the nodes to expel."""
        lost = {*given_up, *overruled} - {*self.present, NodeId("")}
        records = [record for record in self.absent if record.node_id in lost]
        # A gateway's ID follows from its address, so its replacement would be refused too.
        gateways = {record.node_id for record in records if not record.has_drives}
        addresses = self.pending | {record.node_id: record.address for record in records}
        removed = [
            record
            for record in records
            if record.node_id in given_up and record.address not in self.present.values()
        ]
        return removed, {node: addresses.get(node, "") for node in sorted(lost - gateways)}

    def lost_slots(
        self, counted: Collection[NodeId], others: Collection[NodeRecord]
    ) -> dict[DriveId, str]:
        """See `RecoveryPlan.lost_slots`. The shards of the `others` are missing anyway."""
        missing = {record.node_id for record in others}
        slots = {
            slot_of(record): ""
            for drive, record in self.drives.items()
            if drive in self.blank or record.node in missing
        }
        return slots | {
            slot_of(record): self.nodes[record.node].address
            for record in self.drives.values()
            if record.node in counted and record.node in self.nodes
        }

    def describe_drained(self, node: NodeRecord, catalog: CatalogPlan) -> DrainedNode:
        drives = [record for record in self.drives.values() if record.node == node.node_id]
        replicas = {ReplicaId(record.drive_id) for record in drives}
        held = {partition for partition, ahead in catalog.ahead.items() if ahead & replicas}
        return DrainedNode(
            address=node.address,
            sole_partitions=len(held & catalog.empty),
            newer_partitions=len(held - catalog.empty),
            is_rebalanced=self._is_rebalanced({slot_of(record) for record in drives}),
        )

    def _is_rebalanced(self, slots: Collection[DriveId]) -> bool:
        """Return whether all shards are placed by a data ring that assigns none to these slots."""
        items = _items(self._control, DATA_RINGS)
        if not items:
            return True
        ring = Ring.decode(items[-1].value)
        if any(member.drive in slots and not member.is_draining for member in ring.members):
            return False
        return int(self._control.get(BALANCED_RING, b"1")) >= ring.version


def emptied_nodes(
    control: Mapping[str, bytes], surveys: Collection[NodeSurvey]
) -> dict[NodeId, str]:
    """Return the recorded nodes at whose address another node responds, with that address. Its mirror is only a peer's copy."""
    present = {survey.node_id: survey.address for survey in surveys}
    records = map(decode_node, _items(control, NODES))
    absent = (r for r in records if r.is_data_node and r.node_id not in present)
    return {r.node_id: r.address for r in absent if r.address in present.values()}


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


def _plan_catalog(
    control: Mapping[str, bytes],
    logs: Mapping[ReplicaId, Mapping[PartitionId, LogEnd]],
    leaving: Collection[ReplicaId],
    copies: Collection[ReplicaId],
) -> CatalogPlan:
    if FOUNDED not in control:
        return CatalogPlan()
    rings = [Ring.decode(item.value) for item in _items(control, METADATA_RINGS)]
    assignments = decode_assignments(control[LEADERS_KEY]) if LEADERS_KEY in control else ()
    assigned = {PartitionId(number): each.epoch for number, each in enumerate(assignments)}
    logs = logs or {NO_REPLICA: {}}  # Every partition would restart empty.
    return plan_catalog(logs, rings, assigned, leaving=leaving, copies=copies)


def _obstacle(
    catalog: CatalogPlan,
    cluster: _Cluster,
    files: Mapping[ReplicaId, Source],
    named: Collection[NodeRecord],
) -> str:
    """Return why a missing voter may still come back. That excludes a drive that was replaced, or whose file was read."""
    found = cluster.blank | {each.file.drive for each in files.values()}
    missing = [
        record
        for drive, record in cluster.drives.items()
        if drive not in found and ReplicaId(drive) in catalog.overruled
    ]
    holders = {drive.node for drive in missing} - cluster.pending.keys()
    unnamed = [r for r in cluster.absent if r not in named and r.out != REMOVED]
    if needed := sorted(record.address for record in unnamed if record.node_id in holders):
        return (
            f"the catalog has no majority without the data of {' and '.join(needed)}. Start each with its directories, "
            f"or if they are permanently lost, add {' '.join(f'--without {each}' for each in needed)}"
        )
    addresses = cluster.present
    if offline := [f"{addresses[d.node]} {d.path}" for d in missing if d.node in addresses]:
        return (
            f"the catalog on {' and '.join(offline)} cannot be read, and may have writes that the other drives lack. "
            "Mount the drive or replace it with an empty one, then repeat the command"
        )
    return ""


def _items(control: Mapping[str, bytes], prefix: str) -> list[Item]:
    return [Item(key, control[key], 0) for key in sorted(control) if key.startswith(prefix)]
