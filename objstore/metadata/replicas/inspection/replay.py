"""The newest state of a partition in catalog files that no server has open, such as the copies that a backup makes.

Followers apply their log late, and a crash can leave acknowledged writes in the logs alone. An election would choose a replica
with the most up-to-date log, and commit all of it. This module reaches the same state without one: it applies that log to a
replica of the caller's choice. The result has every acknowledged write if the files include a majority of the voters.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw

from objstore.consensus import Entry, EntryKind
from objstore.metadata.replicas.log import LogEnd, log_ends
from objstore.metadata.replicas.partition import DecodedEntry, is_cluster_entry, read_entry
from objstore.metadata.sqlite.applier import Applier
from objstore.metadata.sqlite.file import open_catalog_reader, open_catalog_writer
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.errors import CorruptRecord
from objstore.model.instant import Instant
from objstore.model.names import PartitionId

__all__ = ["FilePositions", "catch_up", "read_positions", "replicas_of"]

_APPLIED: Final = "SELECT partition, applied FROM partitions WHERE partition>=0"
_ENTRY: Final = "SELECT epoch, payload, kind FROM replica_log WHERE partition=? AND entry=?"
_FLUSHED_ENTRIES: Final = 64


class FilePositions(NamedTuple):
    """How far one catalog file has applied and logged each partition. An unreplicated catalog has no logs."""

    applied: dict[PartitionId, int]
    ends: Mapping[PartitionId, LogEnd]


def read_positions(path: Path) -> FilePositions:
    """Raises one of `READ_ERRORS`."""
    with closing(open_catalog_reader(path)) as connection:
        rows: list[Any] = connection.execute(_APPLIED).fetchall()
        ends = log_ends(connection) if connection.table_exists("main", "replicas") else {}
    return FilePositions({PartitionId(int(number)): int(index) for number, index in rows}, ends)


def replicas_of(partition: PartitionId, files: Mapping[Path, FilePositions]) -> list[Path]:
    """Return the files that have state of a partition. Those that have applied most come first."""
    applied = {
        path: own.applied.get(partition, 0)
        for path, own in files.items()
        if partition in own.applied or partition in own.ends
    }
    return sorted(applied, key=applied.__getitem__, reverse=True)


def catch_up(path: Path, partition: PartitionId, files: Mapping[Path, FilePositions]) -> None:
    """Apply the most up-to-date log of a partition to the file at `path`, and update its position in `files`. Blocks.

    Raises `CorruptRecord` if no file has a needed entry, and the errors of a command. The file is then unchanged.
    """
    ends = {one: own.ends[partition] for one, own in files.items() if partition in own.ends}
    epoch, last = max(((end.epoch, end.entry) for end in ends.values()), default=(0, 0))
    missing = range(files[path].applied.get(partition, 0) + 1, last + 1)
    if not missing:
        return
    with ExitStack() as stack:
        writer = stack.enter_context(closing(open_catalog_writer(path)))
        writer.pragma("synchronous", "OFF")
        # Logs that end in the same epoch were written by one leader, so each is a prefix of the longest.
        logs = [
            writer if one == path else stack.enter_context(closing(open_catalog_reader(one)))
            for one, end in ends.items()
            if end.epoch == epoch
        ]
        with writer:
            _apply(writer, partition, (_entry(logs, partition, index) for index in missing))
    files[path].applied[partition] = last


def _entry(logs: Sequence[apsw.Connection], partition: PartitionId, index: int) -> DecodedEntry:
    for log in logs:
        with suppress(*READ_ERRORS):
            row: Any = log.execute(_ENTRY, (partition, index)).fetchone()
            if row is not None:
                entry = Entry(row[0], index, row[1], EntryKind(row[2]))
                if entry.kind is EntryKind.COMMAND:
                    return entry, *read_entry(entry)
                return entry, (), Instant(0)
    raise CorruptRecord("no replica has an intact log entry", partition=partition, index=index)


def _apply(
    connection: apsw.Connection, partition: PartitionId, entries: Iterator[DecodedEntry]
) -> None:
    applier = Applier(connection, partition, InlineIds(connection), is_replicated=True)
    for entry, commands, at in entries:
        if entry.kind is EntryKind.COMMAND:
            applier.is_cluster_entry = is_cluster_entry(entry)
            for command in commands:
                applier.apply(command)
            applier.finish_entry(entry.index, at)
        applier.state.applied = entry.index
        applier.state.epoch = max(applier.state.epoch, entry.epoch)
        if entry.index % _FLUSHED_ENTRIES == 0:
            applier.flush()
    applier.flush()
