"""The drive inventory: every drive that the control store records, with its state. All reports on drives come from here."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from math import ceil
from typing import Final, NamedTuple

from objstore.cluster.absences import ABSENT_DRIVES, Absence, read_absences
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_marks import CATALOG, OUT, RETIRED, Marks, read_marks
from objstore.cluster.drive_records import DRIVES, DriveRecord, records_in, slot_of
from objstore.cluster.drive_twins import read_twins
from objstore.cluster.nodes import REMOVED, list_nodes
from objstore.cluster.stored_rings import METADATA_RINGS, newest_ring
from objstore.consensus.quorum import majority_size
from objstore.drive_management.directories import UNLISTED, DataDirectories
from objstore.drive_management.drive_list import PublishedDirectory, published_directories
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.drive_roles import CATALOG_ROLE, DriveRole, is_catalog_drive, role_of
from objstore.model.features import DRIVE_TOLERANCE
from objstore.model.names import DriveId, NodeId
from objstore.observability.metrics import Gauge
from objstore.placement import Ring
from objstore.runtime import timeouts
from objstore.storage.drive import DriveUsage
from objstore.storage.slow_drive_rules import DriveReport

__all__ = ["DriveInventory", "KnownDrive", "lacks_catalog_space"]

_CATALOG_AFTER_S: Final = 60.0
_FULL: Final = "Its data stays readable, but it takes no new data until it has free space."
_LIST_IT: Final = "To use it, restart with `serve --catalog-dir DIR`."
_ADD_A_DRIVE: Final = "Replace it, or add capacity. The rebuild then starts by itself."
_ONLY_CATALOG: Final = (
    "It has the only copy of the catalog, so requests fail until it is back, and an empty drive cannot replace it. "
    "Mount it again, or if it is lost, restore the store from a backup."
)
_NEEDS_UPGRADE: Final = (
    " Its data can be rebuilt on the other drives only after all nodes are upgraded."
)
_MAY_HOLD_ETCD: Final = (
    "It is retired and has no objects left, but it may hold the etcd member of its node. "
    "Before you pull it, restart the node without it, and run `objstore-node cluster wait --balanced`."
)


class KnownDrive(NamedTuple):
    """One drive of the store."""

    drive_id: DriveId
    slot: DriveId
    address: str
    """The peer address of its node; empty on a standalone server."""
    path: str
    cause: str
    """Why it is offline; empty if it is in service."""
    is_local: bool
    is_node_up: bool
    is_full: bool
    mark: str
    absence: Absence | None
    report: DriveReport = DriveReport()
    twin: str = ""
    """For a catalog drive that gets no replicas, the other directory on its device."""

    @property
    def role(self) -> DriveRole:
        return role_of(self.slot)

    @property
    def slowness(self) -> str:
        """Why a drive that is in service counts as slow; empty if it does not."""
        if self.cause:
            return ""
        if self.report.stalled_s > timeouts.current.hung_s:
            return "it does not respond, and requests wait for it"
        if self.report.slow == "link":
            return "the network link of its node is much slower than the others"
        return "it is much slower than the other drives" if self.report.slow else ""

    @property
    def name(self) -> str:
        return f"{self.address} {self.path}".lstrip()

    @property
    def has_failed(self) -> bool:
        """Whether it is offline while its node responds."""
        return self.is_node_up and bool(self.cause)

    @property
    def is_empty(self) -> bool:
        """Whether its shards and catalog replicas have moved to other drives."""
        return self.mark in {OUT, RETIRED} and self.absence is not None and self.absence.is_empty

    @property
    def is_released(self) -> bool:
        """Whether it is retired and empty. The store then no longer counts it."""
        return self.mark == RETIRED and self.is_empty


class DriveInventory(Job):
    """Combines the drive records with the nodes' drive lists. It caches the records, so that health checks need no I/O."""

    name = "drive-inventory"
    scope = Scope.NODE
    interval_s = 1.0

    def __init__(
        self,
        control: ControlStore,
        directories: DataDirectories,
        out_after_s: float,
        remote: Callable[[], Mapping[NodeId, Sequence[PublishedDirectory]]] | None = None,
        *,
        has_managed_etcd: bool = False,
    ) -> None:
        """In a cluster, `remote` returns the drive lists of the other nodes that respond."""
        super().__init__()
        self.control = control
        self.out_after_s = out_after_s
        self.catalog_after_s = min(_CATALOG_AFTER_S, out_after_s or _CATALOG_AFTER_S)
        self.usages: dict[DriveId, DriveUsage] = {}
        """The last response of each drive, by slot. The job `DriveGauges` keeps it current."""
        self.marks: Marks = {}
        self.catalog_ring: Ring | None = None
        """The newest metadata ring, if the store has catalog drives."""
        self._directories = directories
        self._remote = remote
        self._has_managed_etcd = has_managed_etcd
        self._generation = 0
        self._is_mixed = False
        self._records: Mapping[DriveId, DriveRecord] = {}
        self._addresses: Mapping[NodeId, str] = {}
        self._absences: Mapping[str, Absence] = {}
        self._twins: Mapping[DriveId, str] = {}

    async def work(self) -> JobState:
        """Reload the records if the control store has changed."""
        control = self.control
        if not (generation := control.generation) or generation != self._generation:
            self._records = {slot_of(r): r for r in records_in(await control.list(DRIVES)).values()}
            nodes = (await list_nodes(control)).values() if self._remote else ()
            self._addresses = {one.node_id: one.address for one in nodes if one.out != REMOVED}
            self._is_mixed = any(
                one.out != REMOVED and one.level < DRIVE_TOLERANCE.level for one in nodes
            )
            self.marks = await read_marks(control)
            self._absences = await read_absences(control, ABSENT_DRIVES)
            self._twins = await read_twins(control)
            if any(map(is_catalog_drive, self._records)):
                self.catalog_ring = await newest_ring(control, METADATA_RINGS)
            self._generation = generation
        return JobState.IDLE

    def all(self) -> list[KnownDrive]:
        """Return the drives of this node, followed by those of the others."""
        own, usages = self._directories.node_id, self.usages
        lists = {own: published_directories(self._directories), **(self._remote or dict)()}
        found = {one.slot: (node, one) for node, listed in lists.items() for one in listed}
        for slot, record in self._records.items():
            is_own = record.drive_id in self._directories.unlisted
            if is_own or (record.node != own and record.node in self._addresses):
                cause = UNLISTED if is_own or record.node in lists else "its node does not respond"
                entry = PublishedDirectory(slot, record.drive_id, record.path, cause)
                found.setdefault(slot, (own if is_own else record.node, entry))
        drives = [
            KnownDrive(
                drive_id=(drive := self._records.get(slot, entry).drive_id),
                slot=slot,
                address=self._addresses.get(node, ""),
                path=entry.directory,
                cause=entry.cause,
                is_local=node == own,
                is_node_up=node in lists,
                is_full=not entry.cause and slot in usages and bool(usages[slot].shortage),
                mark=self.marks.get(drive, ""),
                absence=self._absences.get(drive),
                report=entry.report,
                twin=self._twins.get(drive, ""),
            )
            for slot, (node, entry) in found.items()
        ]
        return sorted(drives, key=lambda one: (not one.is_local, one.address))

    def counted(self, *, is_local: bool = False) -> list[KnownDrive]:
        """Return the drives that are not released, optionally only those of this node."""
        return [one for one in self.all() if not one.is_released and one.is_local >= is_local]

    def is_catalog_full(self) -> bool:
        """Return whether full catalog drives make uploads fail, for some keys or for all."""
        drives = self.counted()
        full = [one.drive_id for one in drives if one.is_full and one.role == CATALOG_ROLE]
        # The ring no longer has a retired drive, which may still hold the only replicas.
        if any(map(self._directories.has_only_replica, full)):
            return True
        return self.catalog_ring is not None and lacks_catalog_space(self.catalog_ring, drives)

    def notices(self) -> Iterator[str]:
        """Yield the banner's lines about the drives of this node."""
        for drive in self.counted(is_local=True):
            if drive.cause:
                is_forgotten = drive.role == CATALOG_ROLE and drive.cause == UNLISTED
                yield f"OFFLINE       {drive.path}: {drive.cause}" + f". {_LIST_IT}" * is_forgotten
            elif drive.twin:
                yield f"UNUSED        {drive.path}: {self.next_step(drive)}"

    def is_healing(self, drive: KnownDrive) -> bool:
        """Return whether the contents of a drive are moving to other drives, or will without an operator."""
        # Until a drive has a mark, its catalog replicas are still to move, whatever keeps its shards from moving.
        if drive.is_empty or (drive.mark and drive.absence is not None and drive.absence.obstacle):
            return False
        if self._is_irreplaceable(drive):
            return False
        if drive.mark in {OUT, RETIRED}:
            return True
        is_due = bool(self.out_after_s) or drive.mark != CATALOG
        return is_due and bool(drive.cause) and drive.is_node_up and not self._is_mixed

    def next_step(self, drive: KnownDrive) -> str:
        """Say what happens next to a slow, full, offline or retired drive, and when."""
        remedy = f"Replace it, or run `objstore-node drive retire {drive.drive_id}`."
        if self._is_irreplaceable(drive):
            return _ONLY_CATALOG
        if drive.mark == RETIRED:
            return self._retirement_step(drive)
        if not drive.cause or not drive.is_node_up:
            if drive.report.slow == "link":
                remedy = "Check the cable, the switch port and other traffic."
            if drive.twin:
                return f"It is on the same device as {drive.twin}, so it gets no replicas. Use one directory for each device."
            if drive.report.slow:
                return f"Requests avoid it. {remedy}"
            return _FULL * drive.is_full
        if drive.role == CATALOG_ROLE:
            return _catalog_step(drive, remedy)
        return self._healing_step(drive, remedy)

    def _is_irreplaceable(self, drive: KnownDrive) -> bool:
        """Return whether a drive is offline with the only replica of some catalog partition."""
        return (
            drive.is_local
            and drive.has_failed
            and self._directories.has_only_replica(drive.drive_id)
        )

    def _healing_step(self, drive: KnownDrive, remedy: str) -> str:
        absence = drive.absence or Absence()
        if drive.is_empty:
            return f"Its data was rebuilt on the other drives. {remedy}"
        if absence.obstacle:
            return (
                f"Its data cannot be rebuilt elsewhere, because {absence.obstacle}. {_ADD_A_DRIVE}"
            )
        if drive.mark == OUT:
            return "Its data is being rebuilt on the other drives."
        if self._is_mixed:
            return "Replace it." + _NEEDS_UPGRADE
        if not self._directories.is_replicated:
            return "Mount it again or replace it. If it then stays offline, restart the server."
        if not self.out_after_s:
            return f"Its object data is not rebuilt on the other drives, because drive_out_after_s is 0. {remedy}"
        minutes = max(1, ceil((self.out_after_s - absence.offline_s) / 60))
        condition = "" if drive.mark else " and the other drives suffice"
        return (
            f"If it stays offline{condition}, the rebuild of its data starts within {minutes} min."
        )

    def _retirement_step(self, drive: KnownDrive) -> str:
        """An etcd member leaves a drive only when its node runs without that drive."""
        if not drive.is_released:
            return "It is retired and still needed until its data has moved."
        if self._has_managed_etcd and not drive.has_failed:
            return _MAY_HOLD_ETCD
        return "It is retired and empty, and can be pulled."

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_store_drive_up",
            "1 if the drive is in service, for the drives of all nodes.",
            lambda: {str(one.slot): float(not one.cause) for one in self.counted()},
            "drive",
        )
        yield Gauge(
            "objstore_store_drive_is_catalog",
            "1 for a catalog drive and 0 for a data drive, for the drives of all nodes.",
            lambda: {str(one.slot): float(one.role == CATALOG_ROLE) for one in self.counted()},
            "drive",
        )
        local = partial(self.counted, is_local=True)
        yield Gauge(
            "objstore_drive_slow",
            "1 if the drive or its node's network link is much slower than the others.",
            lambda: {str(one.slot): float(bool(one.slowness)) for one in local()},
            "drive",
        )
        yield Gauge(
            "objstore_drive_latency_seconds",
            "Time per MiB of the drive's latest reads, writes or probe, or its current stall if that is longer.",
            lambda: {str(d.slot): max(d.report.stalled_s, *d.report.costs[:3]) for d in local()},
            "drive",
        )
        yield Gauge(
            "objstore_store_drives_full",
            "Drives of all nodes that are out of space or inodes.",
            lambda: sum(one.is_full for one in self.counted()),
        )


def lacks_catalog_space(ring: Ring, drives: Sequence[KnownDrive]) -> bool:
    """Return whether some partition of the metadata ring needs a full catalog drive for its majority. Pure."""
    full = {one.drive_id for one in drives if one.is_full and one.role == CATALOG_ROLE}
    if not full:
        return False
    working = {one.drive_id for one in drives if not (one.is_full or one.cause)}
    homes = ({ring.members[index].drive for index in row} for row in ring.rows())
    return any(row & full and len(row & working) < majority_size(ring.width) for row in homes)


def _catalog_step(drive: KnownDrive, remedy: str) -> str:
    """Say what happens next to an offline catalog drive."""
    if drive.cause == UNLISTED:
        remedy = f"{_LIST_IT} To give it up, run `objstore-node drive retire {drive.drive_id}`."
    if drive.is_empty:
        return f"Its catalog replicas were rebuilt on the other drives. {remedy}"
    if drive.absence is not None and drive.absence.obstacle:
        return f"Its catalog replicas cannot be rebuilt elsewhere, because {drive.absence.obstacle}. {remedy}"
    if drive.mark:
        return f"Its catalog replicas are being rebuilt on the other drives. {remedy}"
    return f"If it stays offline and the other drives suffice, the rebuild of its catalog replicas starts within 1 min. {remedy}"
