"""The on-disk replica log: entries, promises and compaction points, stored in the same file as the applied state.

    replicas      one row per partition with a replica in this file: promised epoch and leader, commit index,
                  compaction point, membership at the apply cursor
    replica_log   the entries after the compaction point

The tables are created when a file first holds replicas; an unreplicated catalog has none. A replica whose partition has no row
has no state and makes no promises (trap T2).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw

from objstore.consensus import (
    Entry,
    EntryKind,
    Epoch,
    HardState,
    LogState,
    Membership,
    Ready,
    ReplicaId,
    decode_membership,
    encode_membership,
)
from objstore.metadata.sqlite import statements as sql
from objstore.model.names import PartitionId

__all__ = ["LogEnd", "ReplicaLog", "is_one_statement", "log_ends"]

_SCHEMA: Final = (Path(__file__).parents[1] / "sqlite" / "replicas.sql").read_text(encoding="utf-8")
_SELECT: Final = (
    "SELECT epoch, leader, committed, compacted_index, compacted_epoch, membership "
    "FROM replicas WHERE partition=?"
)
_ENDS: Final = (
    "SELECT r.partition, coalesce(l.epoch, r.compacted_epoch), coalesce(l.entry, r.compacted_index), "
    "coalesce((SELECT payload FROM replica_log WHERE partition=r.partition AND entry>"
    "coalesce((SELECT applied FROM partitions WHERE partition=r.partition), 0) "
    "AND kind=? ORDER BY entry DESC LIMIT 1), r.membership) "
    "FROM replicas r LEFT JOIN replica_log l ON l.partition=r.partition "
    "AND l.entry=(SELECT max(entry) FROM replica_log WHERE partition=r.partition) WHERE r.partition>=0"
)
_PROMISES: Final = "SELECT partition, epoch, leader FROM replicas"
_PUT: Final = "INSERT OR REPLACE INTO replicas VALUES (?,?,?,?,?,?,?)"
_FOUND: Final = "INSERT OR IGNORE INTO replicas VALUES (?,?,'',?,?,?,?)"
_SET_HARD: Final = "UPDATE replicas SET epoch=?, leader=?, committed=? WHERE partition=?"
_SET_MEMBERSHIP: Final = "UPDATE replicas SET membership=? WHERE partition=?"
_SET_COMPACTED: Final = "UPDATE replicas SET compacted_index=?, compacted_epoch=? WHERE partition=?"
_EPOCH_AT: Final = "SELECT epoch FROM replica_log WHERE partition=? AND entry=?"
_ADD: Final = "INSERT INTO replica_log VALUES (?,?,?,?,?)"
_CUT: Final = "DELETE FROM replica_log WHERE partition=? AND entry>=?"
_COMPACT: Final = "DELETE FROM replica_log WHERE partition=? AND entry<=?"
_NEWEST: Final = (
    "SELECT entry, epoch, kind, payload FROM replica_log WHERE partition=? ORDER BY entry DESC"
)
_AFTER: Final = (
    "SELECT entry, epoch, kind, payload FROM replica_log WHERE partition=? AND entry>? AND entry<=? "
    "ORDER BY entry LIMIT ?"
)
_SLICE_END: Final = (
    "SELECT max(entry) FROM (SELECT entry FROM replica_log WHERE partition=? AND entry<=? "
    "ORDER BY entry LIMIT ?)"
)
LOADED_BYTES: Final = 1024 * 1024
"""Applied entries that a restart takes into memory; a file may keep many more."""
READ_ENTRIES: Final = 512
READ_BYTES: Final = 1024 * 1024
"""Bounds of what is read for a follower at once; a single larger entry is read alone."""
SLICE_ENTRIES: Final = 8_192
"""Removed in one transaction."""


class LogEnd(NamedTuple):
    """Where the log of a replica ends: of several replicas the one with the highest epoch, then entry, knows most (rule 2)."""

    epoch: int
    entry: int
    membership: Membership
    """The one in force there (rule 7), which the replica need not have applied."""


def log_ends(connection: apsw.Connection) -> dict[PartitionId, LogEnd]:
    """Return where the logs in a file end; raises `apsw.Error`, `CorruptRecord` or `UnknownFormat`."""
    rows: Iterable[Any] = connection.execute(_ENDS, (EntryKind.MEMBERSHIP,)).fetchall()
    return {
        partition: LogEnd(epoch, entry, decode_membership(membership))
        for partition, epoch, entry, membership in rows
    }


def is_one_statement(readies: Sequence[Ready]) -> bool:
    """Tell whether `persist` makes one statement of them all: a single entry, which is what a follower mostly hears of."""
    writing = [ready for ready in readies if ready.must_persist]
    return len(writing) == 1 and writing[0].may_send_appends_early and len(writing[0].entries) == 1


class ReplicaLog:
    """The tables of all replicas of one file; every write belongs to the transaction that is open."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._execute = connection.execute
        self._many = connection.executemany
        self.promises: dict[PartitionId, tuple[Epoch, ReplicaId]] = {}
        """Which epoch was promised last, and to whom; known here before a promise leaves. Others may read it at any time."""

    def create(self) -> None:
        """Make the tables where they are not there yet."""
        self._execute(_SCHEMA)
        rows: Iterable[Any] = self._execute(_PROMISES).fetchall()
        self.promises.update({partition: (epoch, leader) for partition, epoch, leader in rows})

    def found(self, memberships: Mapping[PartitionId, Membership]) -> None:
        """Make the replicas that are there when their partitions are created; those that exist stay as they are.

        State that a log of one replica left in this file is the beginning of the log.
        """
        for partition, membership in memberships.items():
            applied, epoch = self._cursor(partition)
            payload = encode_membership(membership)
            self._execute(_FOUND, (partition, epoch, applied, applied, epoch, payload))

    def load(self, partition: PartitionId) -> LogState:
        """Return what a restart begins with; an empty state for a replica that is not there yet."""
        row = self._execute(_SELECT, (partition,)).fetchone()
        if row is None:
            return LogState()
        epoch, leader, committed, compacted_index, compacted_epoch, membership = row
        applied, _ = self._cursor(partition)
        entries: list[Entry] = []
        size_bytes = 0
        cursor: Any = self._execute(_NEWEST, (partition,))
        for index, entry_epoch, kind, payload in cursor:
            size_bytes += len(payload) if index <= applied else 0
            if size_bytes > LOADED_BYTES:
                compacted_index, compacted_epoch = index, entry_epoch
                cursor.close()
                break
            entries.append(Entry(entry_epoch, index, payload, EntryKind(kind)))
        return LogState(
            hard_state=HardState(Epoch(epoch), ReplicaId(leader), committed),
            applied=applied,
            compacted_index=compacted_index,
            compacted_epoch=compacted_epoch,
            membership=decode_membership(membership),
            entries=entries[::-1],
        )

    def entries_after(
        self, partition: PartitionId, after: int, *, upto: int
    ) -> tuple[int, list[Entry]]:
        """Return the epoch of an entry and some of those that follow it; no entries where they are not kept any more."""
        epoch = self._execute(_EPOCH_AT, (partition, after)).get
        if epoch is None:
            row = self._execute(_SELECT, (partition,)).fetchone()
            if row is None or row[3] != after:
                return 0, []
            epoch = row[4]
        entries: list[Entry] = []
        size_bytes = 0
        cursor: Any = self._execute(_AFTER, (partition, after, upto, READ_ENTRIES))
        for index, entry_epoch, kind, payload in cursor:
            size_bytes += len(payload)
            if entries and size_bytes > READ_BYTES:
                cursor.close()
                break
            entries.append(Entry(entry_epoch, index, payload, EntryKind(kind)))
        return epoch, entries

    def persist(self, partition: PartitionId, ready: Ready) -> None:
        """Write what step 1 of a Ready asks for; a snapshot was installed before."""
        snapshot = ready.snapshot
        if snapshot is not None:
            payload = encode_membership(snapshot.membership)
            row = (partition, 0, "", snapshot.index, snapshot.index, snapshot.epoch, payload)
            hard = self._execute(_SELECT, (partition,)).fetchone()
            if hard is not None:
                row = (partition, *hard[:2], snapshot.index, *row[4:])
            self._execute(_PUT, row)
            self._execute(_CUT, (partition, 0))
        elif ready.truncate_from:
            self._execute(_CUT, (partition, ready.truncate_from))
        if ready.entries:
            self._many(
                _ADD,
                [(partition, e.index, e.epoch, int(e.kind), e.payload) for e in ready.entries],
            )
        if ready.hard_state is not None:
            self._set_hard_state(partition, ready.hard_state)

    def set_membership(self, partition: PartitionId, membership: bytes) -> None:
        """Note the membership in force at the apply cursor."""
        self._execute(_SET_MEMBERSHIP, (membership, partition))

    def _set_hard_state(self, partition: PartitionId, hard: HardState) -> None:
        self.promises[partition] = (hard.epoch, hard.leader)
        self._execute(_SET_HARD, (hard.epoch, hard.leader, hard.commit, partition))
        if not self._execute("SELECT changes()").get:
            row = (partition, hard.epoch, hard.leader, hard.commit, 0, 0)
            self._execute(_PUT, (*row, encode_membership(Membership())))

    def compact(self, partition: PartitionId, index: int) -> bool:
        """Forget entries up to an index, all of which are applied; tell whether some are left for another time."""
        end = self._execute(_SLICE_END, (partition, index, SLICE_ENTRIES)).get
        if end is None:
            return False
        epoch = self._execute(_EPOCH_AT, (partition, end)).get
        self._execute(_SET_COMPACTED, (end, epoch, partition))
        self._execute(_COMPACT, (partition, end))
        return bool(end < index)

    def _cursor(self, partition: PartitionId) -> tuple[int, int]:
        row: Any = self._execute(sql.SELECT_PARTITION, (partition,)).fetchone()
        return (0, 0) if row is None else (row[1], row[0])
