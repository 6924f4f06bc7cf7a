"""The on-disk replica log: entries, votes and compaction points, stored in the same file as the applied state.

    replicas      one row per partition with a replica in this file: latest vote (epoch and leader), commit index,
                  compaction point, membership as of the last applied entry
    replica_log   the entries after the compaction point

The tables are created when a file first holds replicas; an unreplicated catalog has none. A replica whose partition has no row
has no state and has cast no vote.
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
from objstore.metadata.sqlite.row_buffer import run_rows
from objstore.model.names import PartitionId

__all__ = ["LogEnd", "ReplicaLog", "has_first_entry", "is_one_statement", "log_ends"]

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
    "AND l.entry=(SELECT max(entry) FROM replica_log WHERE partition=r.partition) "
    "WHERE r.partition>=0 AND r.partition=coalesce(?, r.partition)"
)
_PROMISES: Final = "SELECT partition, epoch, leader FROM replicas"
_PUT: Final = "INSERT OR REPLACE INTO replicas VALUES (?,?,?,?,?,?,?)"
_BOOTSTRAP: Final = "INSERT OR IGNORE INTO replicas VALUES (?,?,'',?,?,?,?)"
_SET_HARD: Final = "UPDATE replicas SET epoch=?, leader=?, committed=? WHERE partition=?"
_SET_MEMBERSHIP: Final = "UPDATE replicas SET membership=? WHERE partition=?"
_SET_COMPACTED: Final = "UPDATE replicas SET compacted_index=?, compacted_epoch=? WHERE partition=?"
_EPOCH_AT: Final = "SELECT epoch FROM replica_log WHERE partition=? AND entry=?"
_TRUNCATE: Final = "DELETE FROM replica_log WHERE partition=? AND entry>=?"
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
"""The maximum total size of already applied log entries that a replica loads into memory at startup. Older ones stay on disk."""
READ_ENTRIES: Final = 512
READ_BYTES: Final = 1024 * 1024
"""The maximum bytes of log entries that a leader reads from disk at once for a lagging follower. A larger entry is read alone."""
SLICE_ENTRIES: Final = 8_192
"""The maximum number of log entries that one compaction transaction deletes."""


class LogEnd(NamedTuple):
    """The epoch and index (`entry`) of a replica's last log entry. The replica with the highest pair is the most up to date."""

    epoch: int
    entry: int
    membership: Membership
    """The partition's voters and learners as of the last log entry, even if the replica has not applied that entry yet."""


def log_ends(
    connection: apsw.Connection, only: PartitionId | None = None
) -> dict[PartitionId, LogEnd]:
    """Return the position of the last log entry of each partition in a catalog file. If `only` is set, read just that partition.

    Raises `apsw.Error`, `CorruptRecord` or `UnknownFormat`.
    """
    rows: Iterable[Any] = connection.execute(_ENDS, (EntryKind.MEMBERSHIP, only)).fetchall()
    return {
        partition: LogEnd(epoch, entry, decode_membership(membership))
        for partition, epoch, entry, membership in rows
    }


def has_first_entry(connection: apsw.Connection, partition: PartitionId) -> bool:
    """Return whether a replica's log still starts at index 1, so that the replica needs no applied state to catch up."""
    return connection.execute(_EPOCH_AT, (partition, 1)).get is not None


def is_one_statement(readies: Sequence[Ready]) -> bool:
    """Return whether the only thing to persist for these partition logs is a few new entries, as is usual.

    One SQL statement is then enough, without an explicit transaction.
    """
    writing = [ready for ready in readies if ready.must_persist]
    entries_count = sum(len(ready.entries) for ready in writing)
    return entries_count <= sql.ROWS_FEW and all(ready.may_send_appends_early for ready in writing)


class ReplicaLog:
    """The log tables of all replicas in one catalog file. Writes become part of the caller's open transaction."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._execute = connection.execute
        self.promises: dict[PartitionId, tuple[Epoch, ReplicaId]] = {}
        """For each partition, the latest vote (epoch, leader) that the replica in this catalog file has cast.

        A vote is recorded here before it is sent to the leader. Any thread may read this dictionary.
        """

    def create(self) -> None:
        """Create the log tables if they do not exist, and load each replica's latest vote (epoch and leader)."""
        self._execute(_SCHEMA)
        rows: Iterable[Any] = self._execute(_PROMISES).fetchall()
        self.promises.update({partition: (epoch, leader) for partition, epoch, leader in rows})

    def bootstrap(self, memberships: Mapping[PartitionId, Membership]) -> None:
        """Create this file's initial replica of each partition in `memberships`. Existing replicas are left unchanged.

        If the file already has the partition's rows from an unreplicated catalog, the new log starts at their applied index.
        """
        for partition, membership in memberships.items():
            applied, epoch = self._cursor(partition)
            payload = encode_membership(membership)
            self._execute(_BOOTSTRAP, (partition, epoch, applied, applied, epoch, payload))

    def load(self, partition: PartitionId) -> LogState:
        """Load the persistent state of a partition's log. It is empty for a replica that does not exist yet."""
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
        """Read from disk one batch of a partition's log entries whose indexes are above `after` and at most `upto`.

        Return the epoch of the entry at `after`, and the batch. The batch is empty if those entries have been compacted.
        """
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
        self.persist_all([(partition, ready)])

    def persist_all(self, readies: Iterable[tuple[PartitionId, Ready]]) -> None:
        """Write the pending changes of different partitions' logs: replica image metadata, truncation, votes and new entries.

        If a `Ready` has a replica image, the caller must install that image's rows first.
        """
        rows: list[tuple[Any, ...]] = []
        for partition, ready in readies:
            self._persist_state(partition, ready)
            rows += [(partition, e.index, e.epoch, int(e.kind), e.payload) for e in ready.entries]
        run_rows(self._execute, sql.ADD_LOG_ROWS, (), rows)

    def _persist_state(self, partition: PartitionId, ready: Ready) -> None:
        image = ready.image
        if image is not None:
            payload = encode_membership(image.membership)
            hard = self._execute(_SELECT, (partition,)).fetchone()
            epoch, vote = (0, "") if hard is None else hard[:2]
            row = (partition, epoch, vote, image.index, image.index, image.epoch, payload)
            self._execute(_PUT, row)
            self._execute(_TRUNCATE, (partition, 0))
        elif ready.truncate_from:
            self._execute(_TRUNCATE, (partition, ready.truncate_from))
        if ready.hard_state is not None:
            self._set_hard_state(partition, ready.hard_state)

    def set_membership(self, partition: PartitionId, membership: bytes) -> None:
        """Store a partition's membership as of its last applied log entry."""
        self._execute(_SET_MEMBERSHIP, (membership, partition))

    def _set_hard_state(self, partition: PartitionId, hard: HardState) -> None:
        self.promises[partition] = (hard.epoch, hard.leader)
        self._execute(_SET_HARD, (hard.epoch, hard.leader, hard.commit, partition))
        if not self._execute("SELECT changes()").get:
            row = (partition, hard.epoch, hard.leader, hard.commit, 0, 0)
            self._execute(_PUT, (*row, encode_membership(Membership())))

    def compact(self, partition: PartitionId, index: int) -> bool:
        """Delete one batch of a partition's applied log entries up to `index`. Return whether more are left to delete."""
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
