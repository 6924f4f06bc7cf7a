"""Read-only comparison of catalog replicas. It also works while a server has the files open.

Two replicas that have applied the same entries must have the same rows, and the same rolling hash of all command results. A
replica that has applied fewer is lagging, which is normal because followers apply committed entries later than the leader. A
replica that is up to date but not yet a voter is reported as joining, because until it is promoted, losing a drive may leave no
majority.

The digest of a replica's rows needs one read transaction. If the server writes too much during it, the replica is not compared.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from enum import Enum
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw

from objstore.metadata.replicas.log import LogEnd, has_first_entry, log_ends
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.partition_rows import SliceDigest, read_slices
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_scan import DamagedRow, scan_partition
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.metadata.sqlite.superseded_damage import DamageHistory
from objstore.model.names import DriveId, PartitionId
from objstore.sqlite.long_read import LongReadStopped, long_read

__all__ = ["Agreement", "ReplicaReading", "compare_replicas", "read_replicas"]

_CURSORS = "SELECT partition, applied, state_hash FROM partitions WHERE partition>=0"
_NOT_COMPARED: Final = -1
"""The `applied` of a reading without a digest. Older releases take such a replica to be lagging."""


class ReplicaReading(NamedTuple):
    """The state of one replica, as read from its catalog file."""

    applied: int
    state_hash: bytes
    rows: bytes
    """A digest of all catalog rows of this replica."""
    damage: str = ""
    """A description of the replica's first damaged row, or empty if there is none.

    Damage in a noncurrent object version is ignored if the operator has since overwritten or deleted the object, or dismissed the
    scrub's alarm.
    """
    end: LogEnd | None = None
    """The end of the replica's log. None in an unreplicated catalog."""


class Agreement(Enum):
    """The result of comparing the replicas of a partition."""

    SAME = "the same"
    BEHIND = "behind"
    JOINING = "joining"
    DIFFERENT = "different"
    MISSING = "missing"
    DAMAGED = "damaged"


def read_replicas(
    path: Path,
    only: PartitionId | None = None,
    history: DamageHistory | None = None,
) -> dict[PartitionId, ReplicaReading]:
    """Return the state of each partition replica in a catalog file. If `only` is given, read just that partition.

    `history` has the damaged object versions that the scrub found earlier. Such a version is ignored if it has since been
    overwritten or deleted, or the operator dismissed its alarm. Raises `apsw.Error` or `UnknownFormat` if the file does not open.
    """
    with closing(open_catalog_reader(path)) as connection:
        cursors: list[Any] = connection.execute(_CURSORS).fetchall()
        ends = log_ends(connection, only) if connection.table_exists("main", "replicas") else {}
        # A follower has no row in `partitions` until it applies its first entry.
        unapplied = {
            partition: ReplicaReading(0, b"", b"", end=end)
            for partition, end in ends.items()
            if has_first_entry(connection, partition)
        }
        return unapplied | {
            partition: _read(connection, partition, history or DamageHistory())._replace(
                end=ends.get(partition)
            )
            for partition, _, _ in cursors
            if only is None or partition == only
        }


def _read(
    connection: apsw.Connection, partition: PartitionId, history: DamageHistory
) -> ReplicaReading:
    try:
        for found in scan_partition(connection, partition):
            if isinstance(found, DamagedRow) and not (
                found.owner and history.is_superseded(connection, found.owner)
            ):
                return ReplicaReading(0, b"", b"", found.cause)
        return _digest(connection, partition)
    except LongReadStopped:
        return ReplicaReading(_NOT_COMPARED, b"", b"")
    except READ_ERRORS as error:
        return ReplicaReading(0, b"", b"", str(error))


def _digest(connection: apsw.Connection, partition: PartitionId) -> ReplicaReading:
    digest = SliceDigest()
    connection.execute("BEGIN")
    try:
        row: Any = connection.execute(f"{_CURSORS} AND partition=?", (partition,)).fetchone()
        with long_read(connection):
            for piece in read_slices(connection, partition, ReadAhead()):
                digest.add(piece)
    finally:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
    return ReplicaReading(row[1], row[2], digest.value())


def compare_replicas(
    placement: Mapping[PartitionId, frozenset[DriveId]],
    readings: Mapping[DriveId, Mapping[PartitionId, ReplicaReading]],
) -> Iterator[tuple[PartitionId, Agreement, str]]:
    """Compare the replicas of each partition, and yield (partition, result, text that names the affected drives).

    A partition is skipped if none of its drives has any state for it, as when it was never written to.
    """
    for partition, drives in sorted(placement.items()):
        found = {
            drive: readings[drive][partition]
            for drive in sorted(drives)
            if partition in readings.get(drive, {})
        }
        if found:
            everywhere = [
                replicas[partition] for replicas in readings.values() if partition in replicas
            ]
            yield partition, *_agreement(found, drives, _voters(everywhere) or drives)


def _voters(readings: Iterable[ReplicaReading]) -> frozenset[DriveId]:
    """Return a partition's voters according to the most up-to-date replica log, or an empty set if no replica has a log."""
    ends = [reading.end for reading in readings if reading.end is not None]
    best = max(ends, key=lambda end: end[:2], default=None)
    return frozenset(() if best is None else map(DriveId, best.membership.voters))


def _agreement(
    found: Mapping[DriveId, ReplicaReading], drives: frozenset[DriveId], voters: frozenset[DriveId]
) -> tuple[Agreement, str]:
    damaged = [f"{drive}: {reading.damage}" for drive, reading in found.items() if reading.damage]
    if damaged:
        return Agreement.DAMAGED, "; ".join(damaged)
    states: dict[int, set[tuple[bytes, bytes]]] = {}
    for reading in found.values():
        states.setdefault(reading.applied, set()).add((reading.state_hash, reading.rows))
    if any(len(same) > 1 for same in states.values()):
        return Agreement.DIFFERENT, ", ".join(found)
    if found.keys() != drives:
        return Agreement.MISSING, ", ".join(sorted(drives - found.keys()))
    if voters != drives:
        return Agreement.JOINING, ", ".join(sorted(voters ^ drives))
    if _NOT_COMPARED in states:
        names = ", ".join(d for d, r in found.items() if r.applied == _NOT_COMPARED)
        return Agreement.BEHIND, f"{names}: not compared, because of the writes during the check"
    if len(states) > 1:
        newest = max(states)
        return Agreement.BEHIND, ", ".join(d for d, r in found.items() if r.applied < newest)
    return Agreement.SAME, ""
