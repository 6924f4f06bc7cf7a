"""The consistency check of a standalone store (`objstore-node check`): shards, catalog replicas, databases and store key.

It only reads files, so it can run while the server is running. During writes a replica can lag, and a shard that was just deleted
can be reported as missing. Run the check again to confirm. The result counts all faults, but names only the first ones.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Final

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.drive_records import DriveRecord, slot_of
from objstore.drive_management.root_key_copies import inspect_root_keys
from objstore.drive_management.startup.file_owners import require_readable
from objstore.drive_management.startup.read_only import read_files, require_unchanged
from objstore.drive_management.store_key import inspect_store_key
from objstore.integrity.database_check import check_databases
from objstore.integrity.extent_check import DriveFindings, ExtentCheck, in_disk_order
from objstore.integrity.remedies import CONTROL_STEP, REPAIR_STEP, SUPERSEDED_NOTE
from objstore.integrity.store_reader import (
    Losses,
    StoreLayout,
    catalog_walks,
    is_blank,
    read_layout,
    why_no_layout,
)
from objstore.metadata.replicas.inspection.comparison import (
    Agreement,
    ReplicaReading,
    compare_replicas,
    read_replicas,
)
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, is_catalog_drive
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import DataId, DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import hangs, responding
from objstore.placement import Ring
from objstore.replication.data_rings import DataRings
from objstore.storage.format import ShardId
from objstore.storage.layout import IDENTITY_NAME, read_identity
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system_calls import SYSTEM

__all__ = ["OBJECTS_NAMED_MAX", "CheckedDirectory", "StoreCheck", "check_store"]

_FINDINGS_SHOWN: Final = 20
_SEVERITY: Final = tuple(Agreement)
OBJECTS_NAMED_MAX: Final = 100_000
_MOVE_STEP: Final = (
    "catalog replicas are missing or joining while they move, as after a drive was added, retired or replaced. "
    "Let the server run until `objstore-node status` no longer shows the job `catalog-rebalance`, and check again."
)
_BLANK: Final = "no data found: the directory is empty or not mounted"
_UNFINISHED: Final = (
    "the structure of {} was not fully verified, because the server wrote too much meanwhile. "
    "Run the check while there are fewer writes"
)


class CheckedDirectory(DriveFindings, kw_only=True):
    """The findings for one directory."""

    directory: Path


@dataclass(slots=True)
class StoreCheck:
    """The result of `check_store`."""

    directories: list[CheckedDirectory]
    partitions: Counter[Agreement] = field(default_factory=Counter)
    findings: list[str] = field(default_factory=list)
    """A description of each partition whose replicas are not identical, the most serious first."""
    unreadable: list[str] = field(default_factory=list)
    """Objects with too few intact shards to be read."""
    snapshots: dict[str, list[str]] = field(default_factory=dict)
    """The bucket snapshots that hold each of those objects."""
    more_unreadable: int = 0
    """Unreadable objects and parts after the first 100,000, which are not named."""
    superseded: list[str] = field(default_factory=list)
    """Unreadable versions that the operator has dealt with. They are no problem."""
    key_problems: list[str] = field(default_factory=list)
    """Copies of the store key that are damaged or missing."""
    database_problems: list[str] = field(default_factory=list)
    """Damaged catalog and control store files, each with its first fault."""
    unfinished: list[str] = field(default_factory=list)
    """The steps that did not run to their end."""
    unwritten: int = 0
    """Shards that no drive has accepted yet. The repair queue has them."""
    absence_step: str = ""
    """The next step if drives of the store were not found."""

    @property
    def is_whole(self) -> bool:
        """Whether the check found no problem. A lagging replica is not a problem."""
        faults = (Agreement.JOINING, Agreement.DIFFERENT, Agreement.MISSING, Agreement.DAMAGED)
        losses = self.unreadable or self.more_unreadable or self.unwritten
        problems = losses or self.key_problems or self.database_problems or self.unfinished
        return not (problems or any(self.partitions[kind] for kind in faults)) and not any(
            d.problem or d.missing or d.damaged for d in self.directories
        )

    def lines(self) -> Iterator[str]:
        for checked in self.directories:
            text = checked.problem or (
                f"{counted(checked.shards, 'shard')} verified, {checked.missing_count} missing, {checked.damaged_count} damaged"
            )
            yield f"{checked.directory}: {text}"
            yield from (f"  missing {name}" for name in checked.missing[:_FINDINGS_SHOWN])
            yield from (f"  damaged {name}" for name in checked.damaged[:_FINDINGS_SHOWN])
        if self.unwritten:
            yield f"shards that are on no drive and wait for the repair job: {self.unwritten}"
        counts = ", ".join(f"{self.partitions[kind]} {kind.value}" for kind in Agreement)
        yield f"catalog partitions by replica state: {counts}"
        yield from (f"  {finding}" for finding in self.findings[:_FINDINGS_SHOWN])
        if len(self.findings) > _FINDINGS_SHOWN:
            yield f"  and {len(self.findings) - _FINDINGS_SHOWN} more, which `check --json` lists"
        yield from self.database_problems
        yield from self.unfinished
        yield from self.key_problems
        if self.unreadable:
            yield f"objects that cannot be read: {len(self.unreadable)}"
            for name in self.unreadable:
                yield f"  {name}"
                if snapshots := self.snapshots.get(name):
                    yield f"    held by snapshot {', snapshot '.join(snapshots)}"
        if self.more_unreadable:
            yield f"further objects or parts that cannot be read, and are not named: {self.more_unreadable}"
        if self.superseded:
            yield f"{SUPERSEDED_NOTE}: {len(self.superseded)}"
            yield from (f"  {name}" for name in self.superseded[:_FINDINGS_SHOWN])
        yield f"Result: {self._verdict()}"
        yield from self._next_steps()

    def _verdict(self) -> str:
        if self.unreadable or self.more_unreadable:
            return "Some objects are unreadable."
        if not self.is_whole:
            return "The check has found the problems that are listed above."
        if self.partitions[Agreement.BEHIND]:
            return "No damage was found. Replicas that are behind catch up by themselves while the server runs."
        return "No damage was found."

    def _next_steps(self) -> Iterator[str]:
        if self.absence_step:
            yield f"Next step: {self.absence_step}"
        if (
            self.unreadable
            or self.database_problems
            or any(d.missing or d.damaged for d in self.directories)
        ):
            yield f"Next step: {REPAIR_STEP}"
        is_incomplete = self.partitions[Agreement.MISSING] or self.partitions[Agreement.JOINING]
        if is_incomplete and not any(d.problem for d in self.directories):
            yield f"Next step: {_MOVE_STEP}"
        if any(f"{CONTROL_FILE_NAME} is damaged" in text for text in self.database_problems):
            yield CONTROL_STEP


def check_store(directories: Sequence[Path]) -> StoreCheck:
    """Check all directories of a store. Blocks. Raises `StartupError` if no control store can be read."""
    require_readable(responding(directories))
    return read_files(directories, lambda: _check(list(dict.fromkeys(directories))))


def _check(directories: Sequence[Path]) -> StoreCheck:
    layout = read_layout(directories)
    if layout is None:
        raise StartupError(
            *(f"{d}: {why_no_layout(d)}" for d in directories),
            next_step="list all directories of the store; for a cluster, use `objstore-node cluster check`",
        )
    retired = {r.path for r in layout.records.values() if slot_of(r) in layout.released}
    directories = [
        d
        for d in directories
        if str(d.absolute()) not in retired or os.access(d / IDENTITY_NAME, os.R_OK)
    ]
    result = StoreCheck([CheckedDirectory(directory=directory) for directory in directories])
    readings: dict[DriveId, dict[PartitionId, ReplicaReading]] = {}
    files: dict[DriveId, CheckedDirectory] = {}
    by_slot: dict[DriveId, tuple[CheckedDirectory, ShardDirectory]] = {}
    for checked in result.directories:
        try:
            record = _record(layout, checked.directory)
            shards = ShardDirectory(
                checked.directory, record.drive_id, reserve_bytes=None, system=SYSTEM
            )
            by_slot[slot_of(record)] = checked, shards
            path = checked.directory / CATALOG_FILE_NAME
            if layout.metadata is not None or path.exists():
                files[record.drive_id] = checked
                readings[record.drive_id] = read_replicas(path, history=layout.damage)
        except (ObjstoreError, OSError, *READ_ERRORS) as error:
            checked.problem = str(error)
    present = [checked.directory for checked, _ in by_slot.values()]
    result.key_problems = inspect_store_key(layout.control_file, present).problems
    result.key_problems += inspect_root_keys(layout.control_file, present)
    result.directories += _not_named(layout, directories, by_slot.keys())
    if any(layout.other_directories(by_slot, role) for role in (DATA_ROLE, CATALOG_ROLE)):
        result.absence_step = layout.step_for_absent_drives(files)
    compared = compare_replicas(_homes(layout.metadata, readings), readings)
    for partition, agreement, text in sorted(compared, key=lambda one: -_SEVERITY.index(one[1])):
        result.partitions[agreement] += 1
        if agreement is not Agreement.SAME:
            result.findings.append(f"partition {partition}: {agreement.value} ({text})")
    extents = _ExtentVerifier(result, layout.data, by_slot)
    losses = _check_objects(result, layout, files, extents.verify)
    extents.report_lost(losses.superseded_data)
    result.unreadable, result.superseded = losses.unreadable, losses.superseded
    result.snapshots = losses.snapshots
    require_unchanged()
    return result


def _check_objects(
    result: StoreCheck,
    layout: StoreLayout,
    files: Mapping[DriveId, CheckedDirectory],
    is_readable: Callable[[Extent], bool],
) -> Losses:
    """Verify the databases and the data that they refer to. Add the faults of the files to the result."""
    directories = {drive: checked.directory for drive, checked in files.items()}
    databases = check_databases(layout, directories)
    result.database_problems = [
        f"{directories[drive] / name} is damaged ({cause})"
        for (drive, name), cause in databases.damaged.items()
    ]
    result.unfinished = [
        _UNFINISHED.format(directories[drive] / CATALOG_FILE_NAME)
        for drive in sorted(databases.unfinished)
    ]
    losses = Losses() + databases.losses
    for drive, checked in files.items():
        if drive not in databases.applied:
            checked.problem = checked.problem or f"its {CATALOG_FILE_NAME} cannot be read"
    for walk in catalog_walks(directories, databases.applied):
        try:
            losses += walk.losses(layout, is_readable, in_disk_order)
        except (ObjstoreError, OSError, *READ_ERRORS) as error:
            # A running server can replace its catalog file at any time.
            files[walk.drive].problem = str(error)
    return losses


def _absence(directory: Path) -> str:
    if hangs(directory) or directory.is_dir():
        return ""
    return "it is not a directory" if directory.exists() else "there is no such directory"


def _record(layout: StoreLayout, directory: Path) -> DriveRecord:
    if problem := _absence(directory):
        raise DriveUnavailable(problem)
    identity = read_identity(directory)
    if identity is None:
        raise DriveUnavailable(_BLANK)
    record = layout.records.get(identity.drive_id)
    if record is None:
        raise DriveUnavailable("its drive does not belong to the store", drive=identity.drive_id)
    return record


def _not_named(
    layout: StoreLayout, directories: Sequence[Path], found: AbstractSet[DriveId]
) -> Iterator[CheckedDirectory]:
    """Yield the store's directories that were not listed, which explains why their copies appear to be missing."""
    named = {directory.absolute() for directory in directories}
    members = {member.drive for member in layout.data.current.members}
    members.update(filter(is_catalog_drive, map(slot_of, layout.records.values())))
    members.difference_update(layout.released)
    for record in layout.records.values():
        path, slot = Path(record.path), slot_of(record)
        if slot in members - found and path.absolute() not in named:
            # A catalog drive that is mounted at its last path is found without being listed.
            problem = "belongs to the store but was not listed"
            if is_catalog_drive(slot):
                problem = _BLANK if is_blank(path) else f"{problem}, or is not mounted"
            yield CheckedDirectory(directory=path, problem=problem)


def _homes(
    ring: Ring | None, readings: Mapping[DriveId, Mapping[PartitionId, ReplicaReading]]
) -> dict[PartitionId, frozenset[DriveId]]:
    """Return the drives that should hold each partition. Without a ring, the catalog is unreplicated."""
    if ring is None:
        return {p: frozenset([drive]) for drive, replicas in readings.items() for p in replicas}
    numbers = map(PartitionId, range(ring.partitions_count))
    return {partition: frozenset(ring.homes(partition)) for partition in numbers}


class _ExtentVerifier:
    """Verifies the shards in the given directories, and adds the faults to a result."""

    def __init__(
        self,
        result: StoreCheck,
        rings: DataRings,
        by_slot: Mapping[DriveId, tuple[CheckedDirectory, ShardDirectory]],
    ) -> None:
        self._result = result
        self._rings = rings
        self._findings = {slot: checked for slot, (checked, _) in by_slot.items()}
        self._shards = {slot: shards for slot, (_, shards) in by_slot.items()}
        self._lost: list[tuple[DataId, ExtentCheck]] = []
        """Their faults are reported later, because they may be superseded."""

    def verify(self, extent: Extent) -> bool:
        """Return False for an unreadable extent whose object is to be named."""
        check = ExtentCheck(extent, self._rings)
        check.run(self._findings, self._verify_shard)
        if not check.is_readable and len(self._lost) < OBJECTS_NAMED_MAX:
            self._lost.append((extent.data_id, check))
            return False
        self._result.more_unreadable += not check.is_readable
        self._report(check)
        return True

    def _verify_shard(self, slot: DriveId, shard: ShardId) -> None:
        try:
            self._shards[slot].verify(shard)
        except ObjstoreError as error:
            if isinstance(denied := error.__cause__, PermissionError):
                step = "run the command as root, or correct the owner of that file"
                raise StartupError(
                    f"{denied.filename}: {denied.strerror}", next_step=step
                ) from error
            raise

    def report_lost(self, superseded: AbstractSet[DataId]) -> None:
        for data_id, check in self._lost:
            if data_id not in superseded:
                self._report(check)

    def _report(self, check: ExtentCheck) -> None:
        check.report()
        places = chain.from_iterable(check.blocks())
        self._result.unwritten += sum(place.slot is None for place in places)
