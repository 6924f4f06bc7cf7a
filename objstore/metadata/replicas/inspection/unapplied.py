"""Extents referenced by log entries that no replica has applied yet.

A replica logs an entry before it applies it. The catalog files of a running, crashed or restored store can therefore hold writes
that appear in no table yet, and that the next leader may commit. Code that reads these files without a leader has to treat the
data of such writes as referenced.

This module may report extents that never become referenced, because the next leader may drop an entry that only a minority has
logged, and a command may be rejected when it is applied.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import apsw
from msgspec.structs import replace

from objstore.consensus import Entry, EntryKind
from objstore.metadata.replicas.partition import read_entry
from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.state_machine.commands import (
    AdvanceVersioning,
    ApplySettings,
    Command,
    CompleteUpload,
    MoveShards,
    PutPart,
    PutVersion,
    SetVersioning,
)
from objstore.model.errors import Corrupt
from objstore.model.names import BucketId, DataId, OpId, PartitionId
from objstore.model.objects import Extent, Versioning

__all__ = ["UnappliedWrites", "read_unapplied"]

_CURSORS: Final = "SELECT partition, applied, epoch FROM partitions"
_VERSIONED: Final = "SELECT bucket_id FROM shards WHERE partition=? AND instr(versioning, ?)=1"
# Epochs never decrease along a log, so an entry of an earlier epoch than the applied state can never be committed.
_TAIL: Final = (
    "SELECT epoch, entry, payload FROM replica_log "
    "WHERE partition=? AND entry>? AND epoch>=? AND kind=? ORDER BY entry"
)


class UnappliedWrites:
    """The data extents that unapplied catalog commands may add or relocate. Such commands are only in replica logs so far."""

    def __init__(self) -> None:
        self._added: list[Extent] = []
        self._moves: dict[tuple[DataId, int], list[MoveShards]] = {}
        self._owners: dict[DataId, Owner] = {}
        self._replaces: dict[DataId, DataId] = {}

    def add(self, commands: Sequence[Command], versioned: Collection[BucketId]) -> None:
        """Record a partition's unapplied commands, given in log order.

        `versioned` lists the buckets that have versioning enabled before the first of these commands.
        """
        enabled = dict.fromkeys(versioned, True)
        uploads: dict[str, list[DataId]] = {}
        for command in commands:
            bucket = command.bucket_id
            extents = command.new_extents()
            self._added += extents
            self._replaces |= {new.data_id: old for old, new in command.replaced_extents()}
            data_ids = [extent.data_id for extent in extents]
            match command:
                case SetVersioning() | AdvanceVersioning():
                    enabled[bucket] = command.versioning is Versioning.ENABLED
                case ApplySettings() if command.settings.lock is not None:
                    enabled[bucket] = True
                case PutVersion():
                    self._own(data_ids, command, is_versioned=enabled.get(bucket, False))
                case PutPart():
                    self._owners |= dict.fromkeys(data_ids, Owner(bucket, command.key, ""))
                    uploads.setdefault(command.upload_id, []).extend(data_ids)
                case CompleteUpload():
                    data_ids = uploads.get(command.upload_id, [])
                    self._own(data_ids, command, is_versioned=enabled.get(bucket, False))
                case MoveShards():
                    self._moves.setdefault((command.data_id, command.part), []).append(command)

    def _own(
        self, data_ids: list[DataId], command: PutVersion | CompleteUpload, *, is_versioned: bool
    ) -> None:
        version_id = command.new_version_id(is_versioned=is_versioned)
        owner = Owner(command.bucket_id, command.object_keys()[0], version_id)
        self._owners |= dict.fromkeys(data_ids, owner)

    def with_applied(self, applied: Iterable[Extent]) -> Iterator[Extent]:
        """Yield all extents that may be in use: those that unapplied log entries add, and then those in `applied`.

        `applied` has the extents from the catalog tables. If an unapplied command moves an extent's shards, that extent is
        yielded again with its new locations.
        """
        for extents in (self._added, applied):
            for extent in extents:
                yield extent
                version = extent.ring_version
                for move in self._moves.get((extent.data_id, extent.part), ()):
                    version = move.ring_version or version
                    yield replace(extent, misplaced=move.misplaced, ring_version=version)

    def resolve(self, lost: Collection[DataId]) -> tuple[list[Owner], set[DataId]]:
        """Return the owners of the `lost` extents among the unapplied writes, and the data IDs to look up for the other owners.

        The caller looks up those IDs in the catalog tables. They include all of `lost`. If an unapplied command replaces an old
        extent with a lost one, they also include the old extent's ID, because the tables still refer to it.
        """
        ids = {*lost, *(old for new, old in self._replaces.items() if new in lost)}
        return [owner for data_id, owner in self._owners.items() if data_id in ids], ids


def read_unapplied(
    path: Path, partitions: Collection[PartitionId], logs: Iterable[Path]
) -> UnappliedWrites:
    """Return the writes that appear in the log of any catalog file in `logs`, but that the file at `path` has not applied yet."""
    writes = UnappliedWrites()
    with closing(open_catalog_reader(path)) as connection:
        rows: list[Any] = connection.execute(_CURSORS).fetchall()
        applied = {partition: (index, epoch) for partition, index, epoch in rows}
        tails: dict[PartitionId, dict[OpId, Command]] = {partition: {} for partition in partitions}
        for log in logs:
            # A damaged or removed log cannot be applied either; its committed entries are in another one.
            with (
                suppress(apsw.CorruptError, apsw.CantOpenError),
                closing(open_catalog_reader(log)) as source,
            ):
                if not source.table_exists("main", "replica_log"):
                    continue
                for partition, tail in tails.items():
                    commands = _commands(source, partition, *applied.get(partition, (0, 0)))
                    tail.update((command.op_id, command) for command in commands)
        for partition, tail in tails.items():
            if tail:
                terms = (partition, Versioning.ENABLED.value)
                buckets: list[Any] = connection.execute(_VERSIONED, terms).fetchall()
                writes.add(list(tail.values()), [bucket for (bucket,) in buckets])
    return writes


def _commands(
    source: apsw.Connection, partition: PartitionId, applied: int, epoch: int
) -> Iterator[Command]:
    terms = (partition, applied, epoch, EntryKind.COMMAND)
    rows: list[Any] = source.execute(_TAIL, terms).fetchall()
    for row in rows:
        with suppress(Corrupt):
            yield from read_entry(Entry(*row))[0]
