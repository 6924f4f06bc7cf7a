"""The consistency check of a standalone store (`objstore-node check`): shards, catalog replicas, databases and store key.

It only reads files, so it can run while the server is running. During writes a replica can lag, and a shard that was just deleted
can be reported as missing. Run the check again to confirm.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.drive_records import DriveRecord, slot_of
from objstore.drives.store_key import inspect_store_key
from objstore.integrity.database_check import check_databases
from objstore.integrity.extent_check import DriveFindings, ExtentCheck
from objstore.integrity.remedies import CONTROL_STEP, REPAIR_STEP, SUPERSEDED_NOTE
from objstore.integrity.store_reader import (
    Losses,
    StoreLayout,
    catalog_walks,
    read_layout,
    why_no_layout,
)
from objstore.metadata.replicas.comparison import (
    Agreement,
    ReplicaReading,
    compare_replicas,
    read_replicas,
)
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import DataId, DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.placement import Ring
from objstore.replication.data_rings import DataRings
from objstore.storage import ShardId
from objstore.storage.layout import read_identity
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system import SYSTEM

__all__ = ["CheckedDirectory", "StoreCheck", "check_store"]

_FINDINGS_SHOWN: Final = 20


class CheckedDirectory(DriveFindings, kw_only=True):
    """The findings for one directory."""

    directory: Path


@dataclass(slots=True)
class StoreCheck:
    """The result of `check_store`."""

    directories: list[CheckedDirectory]
    partitions: Counter[Agreement] = field(default_factory=Counter)
    findings: list[str] = field(default_factory=list)
    """A description of each partition whose replicas are not identical."""
    unreadable: list[str] = field(default_factory=list)
    """Objects with too few intact shards to be read."""
    superseded: list[str] = field(default_factory=list)
    """Unreadable versions that the operator has dealt with. They are no problem."""
    key_problems: list[str] = field(default_factory=list)
    """Copies of the store key that are damaged or missing."""
    database_problems: list[str] = field(default_factory=list)
    """Damaged catalog and control store files, each with its first fault."""
    unwritten: set[ShardId] = field(default_factory=set)
    """Shards that no drive has accepted yet. The repair queue has them."""

    @property
    def is_whole(self) -> bool:
        """Whether the check found no problem. A lagging replica is not a problem."""
        faults = (Agreement.JOINING, Agreement.DIFFERENT, Agreement.MISSING, Agreement.DAMAGED)
        problems = self.unreadable or self.unwritten or self.key_problems or self.database_problems
        return not (problems or any(self.partitions[kind] for kind in faults)) and not any(
            d.problem or d.missing or d.damaged for d in self.directories
        )

    def lines(self) -> Iterator[str]:
        for checked in self.directories:
            text = checked.problem or (
                f"{counted(checked.shards, 'shard')} verified, {len(checked.missing)} missing, {len(checked.damaged)} damaged"
            )
            yield f"{checked.directory}: {text}"
            yield from (f"  missing {name}" for name in checked.missing[:_FINDINGS_SHOWN])
            yield from (f"  damaged {name}" for name in checked.damaged[:_FINDINGS_SHOWN])
        if self.unwritten:
            yield f"shards that are on no drive and wait for the repair job: {len(self.unwritten)}"
        counts = ", ".join(f"{self.partitions[kind]} {kind.value}" for kind in Agreement)
        yield f"catalog partitions by replica state: {counts}"
        yield from (f"  {finding}" for finding in self.findings[:_FINDINGS_SHOWN])
        yield from self.database_problems
        yield from self.key_problems
        if self.unreadable:
            yield f"objects that cannot be read: {len(self.unreadable)}"
            yield from (f"  {name}" for name in self.unreadable)
        if self.superseded:
            yield f"{SUPERSEDED_NOTE}: {len(self.superseded)}"
            yield from (f"  {name}" for name in self.superseded[:_FINDINGS_SHOWN])
        yield from self._next_steps()

    def _next_steps(self) -> Iterator[str]:
        if (
            self.unreadable
            or self.database_problems
            or any(d.missing or d.damaged for d in self.directories)
        ):
            yield f"Next step: {REPAIR_STEP}"
        if any(f"{CONTROL_FILE_NAME} is damaged" in text for text in self.database_problems):
            yield CONTROL_STEP


def check_store(directories: Sequence[Path]) -> StoreCheck:
    """Check all directories of a store. Blocks. Raises `StartupError` if no control store can be read."""
    directories = list(dict.fromkeys(directories))
    layout = read_layout(directories)
    if layout is None:
        raise StartupError(
            *(f"{d}: {why_no_layout(d)}" for d in directories),
            next_step="list all directories of the store; for a cluster, use `objstore-node cluster check`",
        )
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
    result.directories += _not_named(layout, directories, by_slot.keys())
    for partition, agreement, text in compare_replicas(_homes(layout.metadata, readings), readings):
        result.partitions[agreement] += 1
        if agreement is not Agreement.SAME:
            result.findings.append(f"partition {partition}: {agreement.value} ({text})")
    lost: list[tuple[DataId, ExtentCheck]] = []
    losses = _check_objects(
        result, layout, files, partial(_check_extent, layout.data, by_slot, result.unwritten, lost)
    )
    for data_id, check in lost:
        if data_id not in losses.superseded_data:
            check.report()
    result.unwritten = {
        shard for shard in result.unwritten if shard.data_id not in losses.superseded_data
    }
    result.unreadable, result.superseded = losses.unreadable, losses.superseded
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
    losses = Losses() + databases.losses
    for drive, checked in files.items():
        if drive not in databases.applied:
            checked.problem = checked.problem or f"its {CATALOG_FILE_NAME} cannot be read"
    for walk in catalog_walks(directories, databases.applied):
        try:
            losses += walk.losses(layout, is_readable)
        except (ObjstoreError, OSError, *READ_ERRORS) as error:
            # A running server can replace its catalog file at any time.
            files[walk.drive].problem = str(error)
    return losses


def _absence(directory: Path) -> str:
    if directory.is_dir():
        return ""
    return "it is not a directory" if directory.exists() else "there is no such directory"


def _record(layout: StoreLayout, directory: Path) -> DriveRecord:
    if problem := _absence(directory):
        raise DriveUnavailable(problem)
    identity = read_identity(directory)
    if identity is None:
        raise DriveUnavailable("no data found: the directory is empty or not mounted")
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
    for record in layout.records.values():
        path, slot = Path(record.path), slot_of(record)
        if slot in members - found and path.absolute() not in named:
            yield CheckedDirectory(
                directory=path, problem="belongs to the store but was not listed"
            )


def _homes(
    ring: Ring | None, readings: Mapping[DriveId, Mapping[PartitionId, ReplicaReading]]
) -> dict[PartitionId, frozenset[DriveId]]:
    """Return the drives that should hold each partition. Without a ring, the catalog is unreplicated."""
    if ring is None:
        return {p: frozenset([drive]) for drive, replicas in readings.items() for p in replicas}
    numbers = map(PartitionId, range(ring.partitions_count))
    return {partition: frozenset(ring.homes(partition)) for partition in numbers}


def _check_extent(
    rings: DataRings,
    by_slot: Mapping[DriveId, tuple[CheckedDirectory, ShardDirectory]],
    unwritten: set[ShardId],
    lost: list[tuple[DataId, ExtentCheck]],
    extent: Extent,
) -> bool:
    """Verify the shards in the given directories. An unreadable extent goes to `lost`, because it may be superseded."""
    check = ExtentCheck(extent, rings)
    unwritten.update(
        place.shard for place in chain.from_iterable(check.blocks()) if place.slot is None
    )
    findings = {slot: checked for slot, (checked, _) in by_slot.items()}
    check.run(findings, lambda slot, shard: by_slot[slot][1].verify(shard))
    if check.is_readable:
        check.report()
    else:
        lost.append((extent.data_id, check))
    return check.is_readable
