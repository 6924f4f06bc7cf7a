"""Read-only access to the files of a running or stopped store: its drives, its rings and its extents.

For commands that run outside the server process.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import apsw
import msgspec

from objstore.cluster.absences import ABSENCE_CODEC, ABSENT_DRIVES
from objstore.cluster.control.keys import DRIVE_MARKS, TERM_KEY
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.cluster.drive_marks import RETIRED
from objstore.cluster.drive_records import DRIVES, RUNS, DriveRecord, Runs, slot_of
from objstore.cluster.feature_level import LEVEL_KEY, check_level
from objstore.cluster.stored_rings import DATA_RINGS, METADATA_RINGS
from objstore.drive_management.startup.control_mirror import cluster_known_in
from objstore.drive_management.startup.file_owners import require_readable
from objstore.drive_management.startup.labels import of_main_store
from objstore.integrity.extent_check import in_disk_order
from objstore.integrity.remedies import (
    NO_CATALOG_STEP,
    NO_MAJORITY_STEP,
    REPLACE_STEP,
    version_name,
)
from objstore.integrity.scrub.findings import SUPERSEDED, UNRECOVERABLE, decode_findings, history_of
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.inspection.unapplied import read_unapplied
from objstore.metadata.sqlite.extent_owners import Owner, owners_of
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.reference_scan_by_key import ReferencePosition, read_references
from objstore.metadata.sqlite.row_scan import scan_partition
from objstore.metadata.sqlite.superseded_damage import DamageHistory, snapshots_of
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, DriveRole, is_catalog_drive
from objstore.model.errors import Corrupt, DriveUnavailable, ObjstoreError
from objstore.model.names import BucketId, DataId, DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.operating_system.hung_directories import HANGS, hangs, reachable
from objstore.placement import Ring
from objstore.replication.data_rings import DataRings
from objstore.service.registry import read_buckets
from objstore.sqlite.long_read import LongReadStopped
from objstore.sqlite.opening import OBSTACLES
from objstore.sqlite.prefetch import prefetching_vfs
from objstore.storage.layout import read_identity

__all__ = [
    "CatalogWalk",
    "Losses",
    "StoreLayout",
    "catalog_walks",
    "find_losses",
    "intact_extents",
    "is_blank",
    "object_name",
    "read_layout",
    "why_no_layout",
]

_BATCH: Final = 1_000


@dataclass(frozen=True, slots=True)
class StoreLayout:
    """The rings, drives and buckets of a store, read from its control store."""

    metadata: Ring | None
    """None for an unreplicated catalog."""
    data: DataRings
    records: Mapping[DriveId, DriveRecord]
    buckets: Mapping[BucketId, str]
    """Bucket names by ID."""
    run: int
    """The run number of the store's last start."""
    control_file: Path
    """The copy that this was read from."""
    cluster: str = ""
    """The cluster that the store has joined; empty for a standalone store."""
    damage: DamageHistory = field(default_factory=DamageHistory)
    released: Collection[DriveId] = ()
    """The slots of the retired drives that are empty. The store does not need them."""

    def replica_counts(self, drives: Collection[DriveId]) -> set[int]:
        """Return how many replicas the partitions have on these drives, by the ring. Empty for an unreplicated catalog."""
        if (ring := self.metadata) is None:
            return set()
        partitions = map(PartitionId, range(ring.partitions_count))
        return {sum(home in drives for home in ring.homes(one)) for one in partitions}

    def lacks_majority(self, drives: Collection[DriveId]) -> bool:
        ring = self.metadata
        return ring is not None and 2 * min(self.replica_counts(drives)) <= ring.width

    def step_for_absent_drives(self, found: Collection[DriveId]) -> str:
        """Return the next step for an operator whose store has more drives than these."""
        if 0 in self.replica_counts(found):
            return NO_CATALOG_STEP
        return NO_MAJORITY_STEP if self.lacks_majority(found) else REPLACE_STEP

    def other_directories(
        self, slots: Collection[DriveId], role: DriveRole = DATA_ROLE
    ) -> list[str]:
        """Return the last known paths of the store's directories of one role, except those with these ring slots."""
        paths = {slot_of(record): record.path for record in self.records.values()}
        members = [member.drive for member in self.data.current.members]
        if role == CATALOG_ROLE:
            members = list(filter(is_catalog_drive, paths))
        return [
            paths.get(slot, f"drive {slot}")
            for slot in members
            if slot not in {*slots, *self.released}
        ]


def read_layout(directories: Sequence[Path]) -> StoreLayout | None:
    """Read the layout from the newest readable copy of the control store. Return None if there is none.

    Raises `StartupError` if this user lacks permission to read a directory, or if no intact copy can be opened.
    """
    require_readable(of_main_store(directories), [CONTROL_FILE_NAME])
    newest: tuple[int, int] = (-1, 0)
    found: StoreLayout | None = None
    obstacles = []
    for directory in of_main_store(directories):
        path = directory / CONTROL_FILE_NAME
        try:
            with closing(ControlReader(path)) as reader:
                check_level(reader.get(LEVEL_KEY))
                term = reader.get(TERM_KEY)
                age = (0 if term is None else int(term.value), reader.revision())
                if age > newest:
                    newest, found = age, _decode(reader, path)
        except OBSTACLES as error:
            obstacles.append(f"{path} cannot be opened: {error}")
        except (ObjstoreError, apsw.Error, OSError, ValueError, KeyError):
            continue
    if found is None and obstacles:
        raise StartupError(*obstacles)
    return found


def is_blank(directory: Path) -> bool:
    """Return whether a directory exists and is empty, like a new filesystem or a mount point. Blocks for a limited time."""
    try:
        return bool(reachable([directory])) and directory.is_dir() and not read_identity(directory)
    except (DriveUnavailable, OSError):
        return False


def why_no_layout(directory: Path) -> str:
    if hangs(directory):
        return HANGS
    if not os.path.exists(directory):  # noqa: PTH110 - does not raise on a failed disk
        return "there is no such directory"
    if not directory.is_dir():
        return "it is not a directory"
    if cluster_known_in(directory):
        return "it belongs to a cluster node"
    if os.access(directory / CATALOG_FILE_NAME, os.F_OK):
        return f"it has a {CATALOG_FILE_NAME} but no readable {CONTROL_FILE_NAME}"
    return "there is no catalog in it"


def _decode(reader: ControlReader, path: Path) -> StoreLayout:
    metadata = [Ring.decode(i.value) for i in reader.list(METADATA_RINGS, after="", limit=0)]
    data = [Ring.decode(i.value) for i in reader.list(DATA_RINGS, after="", limit=0)]
    records = [
        msgspec.json.decode(item.value, type=DriveRecord)
        for item in reader.list(DRIVES, after="", limit=0)
    ]
    runs, cluster = reader.get(RUNS), reader.get(CLUSTER_KEY)
    return StoreLayout(
        max(metadata, key=lambda ring: ring.version, default=None),
        DataRings({ring.version: ring for ring in data}),
        {record.drive_id: record for record in records},
        read_buckets(reader),
        0 if runs is None else msgspec.json.decode(runs.value, type=Runs).last,
        path,
        "" if cluster is None else cluster.value.decode(),
        _damage_history(reader),
        {slot_of(record) for record in records if _is_released(reader, record.drive_id)},
    )


def _is_released(reader: ControlReader, drive: DriveId) -> bool:
    mark, absence = reader.get(DRIVE_MARKS + drive), reader.get(ABSENT_DRIVES + drive)
    if mark is None or absence is None:
        return False
    return mark.value.decode() == RETIRED and ABSENCE_CODEC.decode(absence.value).is_empty


def _damage_history(reader: ControlReader) -> DamageHistory:
    items: list[Item] = []
    for prefix in (UNRECOVERABLE, SUPERSEDED):
        with suppress(Corrupt):  # `check_databases` reports it.
            items += reader.list(prefix, after="", limit=0)
    return history_of(decode_findings(items), SystemClock().now())


@dataclass(slots=True)
class Losses:
    """Printable names of the objects and uploads that cannot be read."""

    unreadable: list[str] = field(default_factory=list)
    superseded: list[str] = field(default_factory=list)
    """Versions that the operator has dealt with (`objstore.metadata.sqlite.superseded_damage`)."""
    superseded_data: set[DataId] = field(default_factory=set)
    snapshots: dict[str, list[str]] = field(default_factory=dict)
    """The bucket snapshots that hold each of `unreadable`."""

    def __add__(self, other: Losses) -> Losses:
        return Losses(
            list(dict.fromkeys(self.unreadable + other.unreadable)),
            list(dict.fromkeys(self.superseded + other.superseded)),
            self.superseded_data | other.superseded_data,
            self.snapshots | other.snapshots,
        )


@dataclass(frozen=True, slots=True)
class CatalogWalk:
    """The extents of some partitions: those in one catalog file, and those that any replica has logged beyond it."""

    drive: DriveId
    path: Path
    partitions: Sequence[PartitionId]
    logs: Sequence[Path]

    def extents(self) -> Iterator[Extent]:
        """Yield every extent that an object or a part can refer to once the store has started from these files."""
        return read_unapplied(self.path, self.partitions, self.logs).with_applied(self._applied())

    def losses(
        self,
        layout: StoreLayout,
        is_readable: Callable[[Extent], bool],
        order: Callable[[Iterator[Extent]], Iterator[Extent]] = iter,
    ) -> Losses:
        """Call `is_readable` for each of the `extents`, and name the objects and uploads for which it fails."""
        unapplied = read_unapplied(self.path, self.partitions, self.logs)
        extents = order(unapplied.with_applied(self._applied()))
        lost = {extent.data_id for extent in extents if not is_readable(extent)}
        if not lost:
            return Losses()
        owners, data_ids = unapplied.resolve(lost)
        losses = Losses([object_name(owner, layout) for owner in owners])
        with closing(open_catalog_reader(self.path)) as connection:
            for owner, data_id in owners_of(self.path, self.partitions, data_ids):
                if layout.damage.is_superseded(connection, owner):
                    losses.superseded.append(object_name(owner, layout))
                    losses.superseded_data.add(data_id)
                else:
                    losses.unreadable.append(name := object_name(owner, layout))
                    losses.snapshots.setdefault(name, []).extend(snapshots_of(connection, owner))
        return losses

    def _applied(self) -> Iterator[Extent]:
        with closing(open_catalog_reader(self.path, vfs=prefetching_vfs(self.path))) as connection:
            for partition in self.partitions:
                yield from intact_extents(connection, partition)


def intact_extents(connection: apsw.Connection, partition: PartitionId) -> Iterator[Extent]:
    """Yield the extents of a partition, some of them twice. Damaged rows are skipped; `check_databases` reports them."""
    try:
        yield from _extents_in(connection, partition)
    except (Corrupt, apsw.CorruptError, ValueError, TypeError):
        with (
            closing(open_catalog_reader(Path(connection.filename))) as scanner,
            suppress(LongReadStopped),
        ):
            yield from (
                one for one in scan_partition(scanner, partition) if isinstance(one, Extent)
            )


def _extents_in(connection: apsw.Connection, partition: PartitionId) -> Iterator[Extent]:
    position: ReferencePosition | None = None
    while True:
        found, position = read_references(
            connection.execute, partition, position, _BATCH, with_garbage=False
        )
        yield from (reference.extent for reference in found)
        if position is None:
            return


def catalog_walks(
    directories: Mapping[DriveId, Path],
    applied: Mapping[DriveId, Mapping[PartitionId, int]] | None = None,
) -> list[CatalogWalk]:
    """Return walks that cover each partition once, at the replica that has applied most.

    `applied` limits the choice to these replicas; by default it is read from the files.
    """
    files = {drive: directory / CATALOG_FILE_NAME for drive, directory in directories.items()}
    if applied is None:
        applied = {drive: _applied_in(path) for drive, path in files.items() if path.exists()}
    walks = {drive: list[PartitionId]() for drive in applied}
    # A partition that has applied nothing yet has no cursor, but it may have log entries.
    for partition in map(PartitionId, range(PARTITIONS_COUNT if walks else 0)):
        cursors = {drive: applied[drive].get(partition, -1) for drive in walks}
        walks[max(cursors, key=cursors.__getitem__)].append(partition)
    logs = [files[drive] for drive in walks]
    return [CatalogWalk(drive, files[drive], own, logs) for drive, own in walks.items()]


def find_losses(
    walks: Iterable[CatalogWalk], layout: StoreLayout, is_readable: Callable[[Extent], bool]
) -> Losses:
    """Call `is_readable` for all extents, in the order of their files on the disk."""
    return sum((walk.losses(layout, is_readable, in_disk_order) for walk in walks), Losses())


def _applied_in(path: Path) -> dict[PartitionId, int]:
    with closing(CatalogReader(path)) as reader:
        return reader.applied()


def object_name(owner: Owner, layout: StoreLayout) -> str:
    """Return the printable name under which reports list an object version or an open upload."""
    bucket = layout.buckets.get(owner.bucket_id, owner.bucket_id.hex())
    return version_name(bucket, owner.key, owner.version_id)
