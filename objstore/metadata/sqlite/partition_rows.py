"""Raft snapshots of partitions: reading the rows of one partition, staging them in another file, and computing their digest.

A snapshot is the state after one log entry. It is sent in batches of rows (`Slice`). The target stores the rows under a hidden
partition number (`staged`), while its replica keeps voting with its old log and state. Installing renumbers the rows: the old
buckets get another hidden number (`doomed`), and the staged rows get the partition's number. The old rows are then deleted in
batches. A crash leaves either the old or the new state, plus hidden rows that are deleted after the next startup.

An empty table yields no batch. A snapshot therefore depends only on the rows, not on the format version of the file, and the
target file is upgraded to a later format only when it receives rows that need it.
"""

# ruff: noqa: S608 - text is put together from the schema only

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

import apsw
import msgspec
import xxhash

from objstore.consensus import ReplicaId
from objstore.metadata.sqlite.file import BASE_FORMAT, FORMAT
from objstore.metadata.sqlite.packed_records import PackingPermit, RecordPacker
from objstore.metadata.sqlite.partition_tables import (
    OF_BUCKET,
    OF_PARTITION,
    QUEUES,
    TABLES,
    Key,
    Table,
    present,
)
from objstore.metadata.sqlite.row_changes import ChangedRows
from objstore.metadata.sqlite.state import InlineIds
from objstore.model.errors import CorruptRecord
from objstore.model.names import PartitionId
from objstore.model.versioned import verified_payload
from objstore.sqlite.format import extend

__all__ = [
    "CopyId",
    "PartitionScan",
    "Removal",
    "Slice",
    "SliceDigest",
    "SnapshotStage",
    "digest_of",
    "doomed",
    "read_slices",
    "staged",
    "verify",
]

ROWS_MAX: Final = 250
"""The maximum number of rows in one batch of a Raft snapshot: 32 MiB with the largest inline objects, and usually far less."""
PURGED_ROWS: Final = 500
_BEFORE_ALL: Final = -(2**63)

CopyId: TypeAlias = tuple[ReplicaId, int]
"""The ID of a Raft snapshot transfer: the sending replica's ID, and a serial number that is unique in the sender's process."""


class Slice(NamedTuple):
    """A batch of rows from one table in a partition's Raft snapshot. `bucket_id` is empty if the table is not kept per bucket."""

    table: str
    bucket_id: bytes
    rows: Sequence[tuple[Any, ...]]


class Removal(Slice):
    """The keys of rows that were sent earlier and are out of date. For the table `shards`, it removes the whole bucket."""

    __slots__ = ()


def staged(partition: int) -> PartitionId:
    """Return the temporary partition number under which a received Raft snapshot's rows are stored until they are installed."""
    return PartitionId(-1 - partition)


def doomed(partition: int) -> PartitionId:
    """Return the temporary partition number to which installing a Raft snapshot moves the old rows, to be deleted later."""
    return PartitionId(-1_000_000 - partition)


def read_slices(connection: apsw.Connection, partition: int) -> Iterator[Slice]:
    """Yield all rows of a partition in a deterministic order. They are one state only if the caller holds a read transaction."""
    return PartitionScan(partition).unread(connection)


class PartitionScan:
    """Reads the rows of a partition over any number of read transactions.

    In each transaction, the caller first takes all `corrections`, and then as much of `unread` as it likes. The slices up to
    then add up to the state of that transaction, for the keys that the scan has passed.
    """

    def __init__(self, partition: int) -> None:
        self._partition = partition
        self._buckets: dict[bytes, tuple[int, Key]] = {}
        """The number of each bucket that the scan has reached, and its row as last read."""
        self._positions: dict[tuple[str, int], Key | None] = {}
        """The last key read, by table and owner. None means that the scan has passed all keys."""
        self.is_complete = False

    def unread(self, connection: apsw.Connection) -> Iterator[Slice]:
        """Yield the rows that the scan has not reached yet. The partition's own row comes last."""
        of_bucket = present(connection, OF_BUCKET)
        for bucket_id, (number, row) in self._read_buckets(connection).items():
            if self._buckets.get(bucket_id) != (number, row):
                self._buckets[bucket_id] = (number, row)
                yield Slice("shards", bucket_id, [row])
            for table in of_bucket:
                yield from self._unread_of(connection, table, number, bucket_id)
        for table in present(connection, OF_PARTITION):
            yield from self._unread_of(connection, table, self._partition, b"")
        self.is_complete = True
        yield from self._unread_of(connection, TABLES["partitions"], self._partition, b"")

    def corrections(self, connection: apsw.Connection, changed: ChangedRows) -> Iterator[Slice]:
        """Yield the slices that replace the `changed` rows, as far as the scan has passed them.

        All removals come first, so that no new row collides with an old one in a unique index.
        """
        bucket_ids = {number: bucket_id for bucket_id, (number, _) in self._buckets.items()}
        batches: list[tuple[int, Removal]] = []
        for (name, owner), keys in changed.items():
            if (name, owner) in self._positions:
                last = self._positions[name, owner]
                passed = sorted(key for key in keys if last is None or key <= last)
                bucket_id = bucket_ids[owner] if TABLES[name].owner == "shard" else b""
                batches += [
                    (owner, Removal(name, bucket_id, passed[start : start + ROWS_MAX]))
                    for start in range(0, len(passed), ROWS_MAX)
                ]
        yield from (removal for _, removal in batches)
        yield from self._dropped_buckets(connection)
        for owner, (name, bucket_id, old) in batches:
            if (name, owner) in self._positions:
                query = f"{TABLES[name].select} {TABLES[name].one_row}"
                if rows := connection.executemany(query, [(owner, *k) for k in old]).fetchall():
                    yield Slice(name, bucket_id, rows)

    def _dropped_buckets(self, connection: apsw.Connection) -> Iterator[Removal]:
        present_now = self._read_buckets(connection) if self._buckets else {}
        for bucket_id, (number, _) in list(self._buckets.items()):
            if bucket_id not in present_now or present_now[bucket_id][0] != number:
                del self._buckets[bucket_id]
                for table in OF_BUCKET:
                    self._positions.pop((table.name, number), None)
                yield Removal("shards", bucket_id, [()])

    def _read_buckets(self, connection: apsw.Connection) -> dict[bytes, tuple[int, Key]]:
        columns = ", ".join(TABLES["shards"].copied)
        rows: list[Any] = connection.execute(
            f"SELECT bucket_id, number, {columns} FROM shards WHERE partition=? ORDER BY bucket_id",
            (self._partition,),
        ).fetchall()
        return {row[0]: (row[1], row[2:]) for row in rows}

    def _unread_of(
        self, connection: apsw.Connection, table: Table, owner: int, bucket_id: bytes
    ) -> Iterator[Slice]:
        while (after := self._positions.get((table.name, owner), ())) is not None:
            rows = _rows_after(connection, table, owner, after)
            has_more = rows and table.key
            self._positions[table.name, owner] = table.key_of(rows[-1]) if has_more else None
            if rows:
                yield Slice(table.name, bucket_id, rows)


def _rows_after(connection: apsw.Connection, table: Table, owner: int, after: Key) -> list[Any]:
    """Read the next batch of an owner's rows in ascending key order. An empty `after` means from the start."""
    if table.name == "versions":
        return _versions_after(connection, owner, *(after or (b"", _BEFORE_ALL)))
    later = f"AND ({table.key_list})>({','.join('?' * len(after))})" if after else ""
    order = f"ORDER BY {table.key_list}" if table.key else ""
    query = f"{table.select} t.{table.owner}=? {later} {order} LIMIT ?"
    return connection.execute(query, (owner, *after, ROWS_MAX)).fetchall()


def _versions_after(connection: apsw.Connection, shard: int, key: bytes, after: int) -> list[Any]:
    """Read the next batch of `versions`: the rest of one key, or only whole keys.

    The table stores the sequence numbers of a key in descending order, so a single query would sort all versions of a key.
    """
    execute, select = connection.execute, f"{TABLES['versions'].select} t.shard=?"
    of_key = f"{select} AND t.key=? AND t.sequence>? ORDER BY t.sequence LIMIT ?"
    if rows := execute(of_key, (shard, key, after, ROWS_MAX)).fetchall():
        return rows
    end = execute(
        "SELECT key FROM versions WHERE shard=? AND key>? ORDER BY key LIMIT 1 OFFSET ?",
        (shard, key, ROWS_MAX),
    ).get
    if end is None:
        return execute(f"{select} AND t.key>? ORDER BY t.key, t.sequence", (shard, key)).fetchall()
    between = f"{select} AND t.key>? AND t.key<? ORDER BY t.key, t.sequence"
    rows = execute(between, (shard, key, end)).fetchall()
    return rows or execute(of_key, (shard, end, _BEFORE_ALL, ROWS_MAX)).fetchall()


def verify(piece: Slice) -> None:
    """Raise `CorruptRecord` if a row in this batch of a Raft snapshot fails its checksum, so that damage is never copied."""
    table = TABLES[piece.table]
    if table.columns[-1] == "record":
        for row in piece.rows:
            verified_payload(row[-1])
    if table.has_inline:
        at = table.copied.index("inline_id")
        for digest, data in (row[at : at + 2] for row in piece.rows):
            if data is not None and xxhash.xxh3_64_digest(data) != digest:
                raise CorruptRecord("inline bytes do not match their checksum")


def digest_of(connection: apsw.Connection, partition: int) -> bytes:
    """Return a digest of all rows of a partition. Replicas with the same state have the same digest."""
    digest = SliceDigest()
    connection.execute("BEGIN")
    try:
        for piece in read_slices(connection, partition):
            digest.add(piece)
    finally:
        connection.execute("COMMIT")
    return digest.value()


class SliceDigest:
    """Computes the digest of a partition's Raft snapshot incrementally, one batch of rows at a time."""

    def __init__(self) -> None:
        self._hash = xxhash.xxh3_128()
        self._encode = msgspec.msgpack.Encoder().encode

    def add(self, piece: Slice) -> None:
        for row in piece.rows:
            self._hash.update(self._encode((piece.table, piece.bucket_id, row)))

    def value(self) -> bytes:
        return self._hash.digest()


class SnapshotStage:
    """Receives and installs Raft snapshots of partitions, using the writer's connection and transactions.

    A former and a current leader may both send a snapshot of the same partition. The transfer that began last wins.
    """

    def __init__(
        self,
        connection: apsw.Connection,
        inline_ids: InlineIds,
        permit: PackingPermit | None = None,
    ) -> None:
        self._connection = connection
        self._execute = connection.execute
        self._inline_ids = inline_ids
        self._packer = RecordPacker(connection, permit)
        self._copies: dict[int, CopyId] = {}

    def begin(self, partition: int, copy: CopyId) -> None:
        """Start receiving a partition's Raft snapshot in the transfer `copy`. Cancel any earlier transfer and delete its rows."""
        target = staged(partition)
        while self.purge(target):
            pass
        self._copies[target] = copy

    def cancel(self, partition: int) -> None:
        """Accept no more rows of the partition's current transfer."""
        self._copies.pop(staged(partition), None)

    def accepts(self, partition: int, copy: CopyId) -> bool:
        """Return whether `copy` identifies the Raft snapshot transfer that is currently in progress for the partition."""
        return self._copies.get(staged(partition)) == copy

    def add(self, partition: int, copy: CopyId, piece: Slice) -> None:
        """Apply a batch of a Raft snapshot to the staged rows, unless the transfer `copy` has been canceled."""
        if not self.accepts(partition, copy):
            return
        target, table = staged(partition), TABLES[piece.table]
        if table.file_format > BASE_FORMAT:
            extend(self._connection, FORMAT, table.file_format)
        bucket = self._execute(
            "SELECT number FROM shards WHERE bucket_id=? AND partition=?", (piece.bucket_id, target)
        ).get
        if not isinstance(piece, Removal):
            self._insert(table, target, bucket, piece)
        elif table.name == "shards":
            while self._purge_bucket(bucket):
                pass
        else:
            self._remove(table, bucket if table.owner == "shard" else target, piece.rows)

    def _insert(self, table: Table, target: int, bucket: int | None, piece: Slice) -> None:
        rows = piece.rows
        local: dict[str, object] = {"partition": target} if "partition" in table.columns else {}
        if table.name == "shards":
            local |= {"number": bucket, "bucket_id": piece.bucket_id}
        elif table.name == "partitions":
            local["epoch"] = 0
        elif table.owner == "shard":
            local["shard"] = bucket
        if table.has_inline:
            at = table.copied.index("inline_id")
            stored = [row[at : at + 2] for row in rows]
            ids = [None if data is None else self._inline_ids.next() for _, data in stored]
            self._connection.executemany(
                "INSERT INTO inline VALUES (?,?,?)",
                [(id_, *data) for id_, data in zip(ids, stored, strict=True) if id_ is not None],
            )
            rows = [(*row[:at], id_, *row[at + 2 :]) for id_, row in zip(ids, rows, strict=True)]
        names = [f'"{name}"' for name in (*local, *table.copied)]
        insert = "INSERT OR REPLACE" if table.name in {"partitions", "shards"} else "INSERT"
        self._connection.executemany(
            f"{insert} INTO {table.name} ({', '.join(names)}) VALUES ({','.join('?' * len(names))})",
            self._packer.pack(table.name, [(*local.values(), *row) for row in rows]),
        )

    def _remove(self, table: Table, owner: int, keys: Sequence[Key]) -> None:
        chosen, rows = f"FROM {table.name} AS t WHERE {table.one_row}", [(owner, *k) for k in keys]
        if table.has_inline:
            self._connection.executemany(
                f"DELETE FROM inline WHERE id=(SELECT inline_id {chosen})", rows
            )
        self._connection.executemany(f"DELETE {chosen}", rows)

    def install(self, partition: int) -> None:
        """Replace a partition's rows with the received Raft snapshot. Call this in the transaction that resets its log."""
        while self.purge_queues(partition):
            pass
        while self.move_queues(partition):
            pass
        self.swap_buckets(partition)

    def has_long_queues(self, partition: int, rows_max: int) -> bool:
        """Return whether `install` would delete or move more than `rows_max` rows of one table."""
        return any(
            self._execute(
                f"SELECT 1 FROM {table.name} WHERE partition=? LIMIT 1 OFFSET ?", (number, rows_max)
            ).get
            for table in present(self._connection, QUEUES)
            for number in (partition, staged(partition))
        )

    def purge_queues(self, number: int) -> bool:
        """Delete one batch of the queue rows of a partition number. Return False once none are left."""
        return self._change_queues("DELETE FROM {}", number)

    def move_queues(self, partition: int) -> bool:
        """Give one batch of the staged queue rows the partition's number. Return False once none are left."""
        return self._change_queues("UPDATE {} SET partition=?2", staged(partition), partition)

    def _change_queues(self, statement: str, *numbers: int) -> bool:
        for table in present(self._connection, QUEUES):
            key = ", ".join(f'"{name}"' for name in table.primary_key)
            self._execute(
                f"{statement.format(table.name)} WHERE ({key}) IN "
                f"(SELECT {key} FROM {table.name} WHERE partition=?1 LIMIT {PURGED_ROWS})",
                numbers,
            )
            if self._connection.changes():
                return True
        return False

    def swap_buckets(self, partition: int) -> None:
        """Finish an installation whose queues are in place: hide the old buckets, and show the staged ones."""
        while self.purge(doomed(partition)):  # rows from the previous install, if not yet purged
            pass
        for name in ("partitions", "shards"):
            move = f"UPDATE {name} SET partition=? WHERE partition=?"
            self._execute(move, (doomed(partition), partition))
            self._execute(move, (partition, staged(partition)))
        self.cancel(partition)

    def has_staged(self, partition: int, applied: int) -> bool:
        """Return whether the partition's Raft snapshot at log index `applied` has been fully received and can be installed."""
        found = self._execute(
            "SELECT applied FROM partitions WHERE partition=?", (staged(partition),)
        ).get
        return bool(found == applied)

    def cursor_of(self, partition: int) -> int:
        """Return the index of the last log entry applied to a partition, or 0 if the file has no rows of it."""
        found = self._execute("SELECT applied FROM partitions WHERE partition=?", (partition,)).get
        return int(found or 0)

    def leftovers(self) -> list[PartitionId]:
        """Return the temporary partition numbers that still hold rows from Raft snapshot transfers.

        These are either received rows that have not been installed, or old rows that an installed Raft snapshot has replaced.
        """
        rows: list[Any] = self._execute("SELECT partition FROM shards WHERE partition<0").fetchall()
        found = {row[0] for row in rows}
        for table in present(self._connection, (TABLES["partitions"], *QUEUES)):
            number, below = 0, f"SELECT max(partition) FROM {table.name} WHERE partition<?"
            while (number := self._execute(below, (number,)).get) is not None:
                found.add(number)
        return sorted(map(PartitionId, found))

    def purge(self, number: int) -> bool:
        """Delete one batch of the rows of the temporary partition `number`. Return False once no rows are left."""
        # The partition's own row goes first, because it marks a staged snapshot as complete.
        self._execute("DELETE FROM partitions WHERE partition=?", (number,))
        self._copies.pop(number, None)
        bucket = self._execute("SELECT number FROM shards WHERE partition=? LIMIT 1", (number,)).get
        if bucket is None:
            return self.purge_queues(number)
        self._purge_bucket(bucket)
        return True

    def _purge_bucket(self, bucket: int | None) -> bool:
        """Delete one batch of a bucket's rows. Return False once the bucket itself is deleted."""
        for table in present(self._connection, OF_BUCKET):
            key = table.key_list or "t.shard"
            order = f"{key} DESC" if table.name == "versions" else key  # the order of its B-tree
            chosen = f"FROM {table.name} t WHERE shard=?1 ORDER BY {order} LIMIT {PURGED_ROWS}"
            if table.has_inline:
                self._execute(
                    f"DELETE FROM inline WHERE id IN (SELECT inline_id {chosen})", (bucket,)
                )
            self._execute(
                f"DELETE FROM {table.name} AS t WHERE shard=?1 AND ({key}) IN (SELECT {key} {chosen})",
                (bucket,),
            )
            if self._connection.changes():
                return True
        self._execute("DELETE FROM shards WHERE number=?", (bucket,))
        return False
