"""Verification of a store's databases: SQLite's integrity check, every catalog row and every control store item.

`backup`, `restore` and `check` share it. Memory grows with the number of damaged objects, not with the size of the store.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import apsw

from objstore.cluster.control.reader import CACHE_KIB, ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.config.text import printable
from objstore.consensus import EntryKind
from objstore.integrity.store_reader import Losses, StoreLayout, object_name
from objstore.metadata.replicas.log import log_ends
from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.metadata.sqlite.row_scan import DamagedRow, scan_partition
from objstore.metadata.sqlite.row_verifier import READ_ERRORS, verify_structure
from objstore.model.names import DriveId, PartitionId
from objstore.model.startup import StartupError
from objstore.model.versioned import verified_payload
from objstore.sqlite.long_read import LongReadStopped, long_read
from objstore.sqlite.opening import OBSTACLES, open_reader
from objstore.sqlite.prefetch import prefetching_vfs

__all__ = ["DatabaseCheck", "check_databases", "versions_count"]

_BATCH: Final = 1_000
_CURSORS: Final = "SELECT partition, applied FROM partitions WHERE partition>=0"
_VERSIONS: Final = "SELECT sum(versions + delete_markers) FROM shards WHERE partition>=0"
_UNAPPLIED: Final = "SELECT payload FROM replica_log WHERE partition=? AND entry>? AND kind=?"


@dataclass(slots=True)
class DatabaseCheck:
    """The result for all directories of a store."""

    damaged: dict[tuple[DriveId, str], str] = field(default_factory=dict)
    """The first fault of each damaged file, by drive and file name."""
    losses: Losses = field(default_factory=Losses)
    """The damaged objects in partitions without an intact replica."""
    has_unknown_loss: bool = False
    """There is damage without an intact replica that `losses` does not account for."""
    applied: dict[DriveId, dict[PartitionId, int]] = field(default_factory=dict)
    """The replicas to read, for `catalog_walks`: a damaged one only if its partition has no intact one."""
    shards_count: int = 0
    """About how many shards the intact rows refer to."""
    unfinished: set[DriveId] = field(default_factory=set)
    """The catalogs whose structure or usage counters were not verified, because a server wrote too much meanwhile."""

    @property
    def has_loss(self) -> bool:
        """Whether any damage has no intact replica."""
        return self.has_unknown_loss or bool(self.losses.unreadable)


@dataclass(slots=True)
class _Replica:
    applied: int = 0
    logged: int = 0
    shards_count: int = 0
    owners: dict[Owner | None, str] = field(default_factory=dict)
    """The first cause for each damaged object; None stands for damage that belongs to no known object."""
    superseded: set[Owner] = field(default_factory=set)

    def add(self, damage: DamagedRow) -> None:
        self.owners.setdefault(damage.owner, damage.cause)


def check_databases(
    layout: StoreLayout,
    directories: Mapping[DriveId, Path],
    on_versions: Callable[[int], None] = lambda _: None,
    *,
    is_temporary: bool = False,
) -> DatabaseCheck:
    """Verify the catalog and the control store in each directory that has them. Blocks, and changes nothing.

    The numbers that `on_versions` gets add up to `versions_count`. A catalog that `is_temporary` was just written in key order,
    and only its rows will be kept. So it needs neither reading ahead nor SQLite's check of its pages.
    """
    result = DatabaseCheck()
    partitions: dict[PartitionId, dict[DriveId, _Replica]] = {}
    for drive, path in _files(directories, CATALOG_FILE_NAME).items():
        try:
            replicas, cause, is_finished = _read_catalog(
                path, layout, on_versions, is_temporary=is_temporary
            )
        except OBSTACLES as error:
            raise StartupError(f"{path} cannot be checked: {error}") from error
        except READ_ERRORS as error:
            cause = str(error)
        else:
            result.applied[drive] = {}
            if not is_finished:
                result.unfinished.add(drive)
            for partition, replica in replicas.items():
                partitions.setdefault(partition, {})[drive] = replica
        if cause:
            result.damaged[drive, CATALOG_FILE_NAME] = printable(cause)
    for partition in sorted(partitions):
        _choose_replicas(result, layout, partition, partitions[partition])
    # A replicated catalog opens only with a majority of each partition, so it tolerates a minority of unreadable files.
    unopened = sum(drive not in result.applied for drive, _ in result.damaged)
    replicas_count = 3 if layout.metadata is None else layout.metadata.width
    result.has_unknown_loss |= 2 * unopened >= replicas_count or not result.applied
    controls = _files(directories, CONTROL_FILE_NAME)
    faults = {drive: cause for drive, path in controls.items() if (cause := _control_fault(path))}
    result.damaged |= {(drive, CONTROL_FILE_NAME): cause for drive, cause in faults.items()}
    result.has_unknown_loss |= 2 * len(faults) >= len(controls)
    return result


def versions_count(directories: Iterable[Path]) -> int:
    """Return the number of object versions in all readable catalog files of these directories, by their counters. Blocks."""
    count = 0
    for path in filter(Path.exists, (directory / CATALOG_FILE_NAME for directory in directories)):
        with suppress(*READ_ERRORS), closing(open_catalog_reader(path)) as connection:
            count += int(connection.execute(_VERSIONS).get or 0)
    return count


def _files(directories: Mapping[DriveId, Path], name: str) -> dict[DriveId, Path]:
    return {drive: path / name for drive, path in directories.items() if (path / name).exists()}


def _choose_replicas(
    result: DatabaseCheck,
    layout: StoreLayout,
    partition: PartitionId,
    replicas: Mapping[DriveId, _Replica],
) -> None:
    """Record which replicas of a partition to read, and what is lost if no intact one has all committed entries."""
    for owner in sorted(set.intersection(*(replica.superseded for replica in replicas.values()))):
        result.losses.superseded.append(object_name(owner, layout))
        for replica in replicas.values():
            del replica.owners[owner]
    for drive, replica in replicas.items():
        for cause in list(replica.owners.values())[:1]:
            result.damaged.setdefault((drive, CATALOG_FILE_NAME), printable(cause))
    committed = max(replica.applied for replica in replicas.values())
    result.shards_count += max(
        one.shards_count for one in replicas.values() if one.applied == committed
    )
    intact = {
        drive: replica
        for drive, replica in replicas.items()
        if not replica.owners and max(replica.applied, replica.logged) >= committed
    }
    for drive, replica in (intact or replicas).items():
        result.applied[drive][partition] = replica.applied
    if not intact:
        owners = {owner: None for replica in replicas.values() for owner in replica.owners}
        result.losses.unreadable += [
            object_name(owner, layout) for owner in owners if owner is not None
        ]
        result.has_unknown_loss |= None in owners


def _read_catalog(
    path: Path, layout: StoreLayout, on_versions: Callable[[int], None], *, is_temporary: bool
) -> tuple[dict[PartitionId, _Replica], str, bool]:
    """Return the replicas in a catalog file, the fault of its structure, and whether every step ran to its end."""
    structure, is_finished = ("", True) if is_temporary else _check_pages(path)
    with closing(open_catalog_reader(path)) as connection:
        cursors: list[Any] = connection.execute(_CURSORS).fetchall()
        replicas = {PartitionId(int(number)): _Replica(int(index)) for number, index in cursors}
        has_log = connection.table_exists("main", "replicas")
        for partition, end in (log_ends(connection) if has_log else {}).items():
            replicas.setdefault(partition, _Replica()).logged = end.entry
        for partition, replica in replicas.items():
            if structure:
                replica.add(DamagedRow(structure))
            try:
                for finding in scan_partition(
                    connection, partition, on_versions, reads_ahead=not is_temporary
                ):
                    if isinstance(finding, DamagedRow):
                        replica.add(finding)
                    else:
                        replica.shards_count += finding.blocks_count * finding.scheme.width
            except LongReadStopped:
                is_finished = False
            for damage in _log_faults(connection, partition, replica.applied) if has_log else ():
                replica.add(damage)
            replica.superseded = {
                owner
                for owner in replica.owners
                if owner and layout.damage.is_superseded(connection, owner)
            }
    return replicas, structure, is_finished


def _check_pages(path: Path) -> tuple[str, bool]:
    """Return the fault of a catalog's structure, and whether the check ran to its end."""
    walker = open_catalog_reader(path, vfs=prefetching_vfs(path))
    with closing(walker), suppress(LongReadStopped), long_read(walker):
        return _integrity_fault(walker), True
    return "", False


def _log_faults(
    connection: apsw.Connection, partition: PartitionId, applied: int
) -> Iterator[DamagedRow]:
    row: Any
    try:
        for row in connection.execute(_UNAPPLIED, (partition, applied, EntryKind.COMMAND)):
            verified_payload(row[0])
    except READ_ERRORS as error:
        yield DamagedRow(f"log entry: {error}")


def _integrity_fault(connection: apsw.Connection) -> str:
    try:
        verify_structure(connection)
    except READ_ERRORS as error:
        return str(error)
    return ""


def _control_fault(path: Path) -> str:
    try:
        with closing(open_reader(path, cache_kib=CACHE_KIB)) as connection:
            if fault := _integrity_fault(connection):
                return printable(fault)
        with closing(ControlReader(path)) as reader:
            after = ""
            while items := reader.list("", after=after, limit=_BATCH):
                after = items[-1].key
    except OBSTACLES as error:
        raise StartupError(f"{path} cannot be checked: {error}") from error
    except READ_ERRORS as error:
        return printable(str(error))
    return ""
