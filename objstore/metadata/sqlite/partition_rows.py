"""Raft snapshots of partitions: reading the rows of one partition, staging them in another file, and computing their digest.

A snapshot is read in one read transaction, so it is the state after one log entry. It is sent in batches of rows (`Slice`). The
target stores the rows under a hidden partition number (`staged`), while its replica keeps voting with its old log and state.
Installing is one short transaction that renumbers rows: the old rows get another hidden number (`doomed`), and the staged rows
get the partition's number. The old rows are then deleted in batches. A crash leaves either the old or the new state, plus hidden
rows that are deleted after the next startup.

Tables and columns come from the schema. A table with a `shard` column is copied per bucket, and one with only a `partition`
column per partition. Row IDs are local to a file, so a snapshot carries the bucket ID and the inline bytes instead.

An empty table yields no batch. A snapshot therefore depends only on the rows, not on the format version of the file, and the
target file is upgraded to a later format only when it receives rows that need it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

import apsw
import msgspec
import xxhash

from objstore.consensus import ReplicaId
from objstore.metadata.sqlite.file import BASE_FORMAT, FORMAT
from objstore.metadata.sqlite.state import InlineIds
from objstore.model.errors import CorruptRecord
from objstore.model.names import PartitionId
from objstore.model.versioned import verified_payload
from objstore.sqlite.format import extend, format_of

__all__ = [
    "CopyId",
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


class _Table(msgspec.Struct, frozen=True, array_like=True):
    name: str
    columns: tuple[str, ...]
    primary_key: tuple[str, ...]
    file_format: int
    """The catalog format version that introduced this table. Files in an earlier format do not have the table."""

    @property
    def key(self) -> str:
        return ", ".join(f't."{name}"' for name in self.primary_key[1:])

    @property
    def copied(self) -> tuple[str, ...]:
        """The table's columns that a Raft snapshot copies: all except those whose values are valid only in one catalog file."""
        local = {"shard", "partition"} | _LOCAL.get(self.name, set())
        return tuple(name for name in self.columns if name not in local)

    @property
    def has_inline(self) -> bool:
        return "inline_id" in self.columns

    def select(self, owner: str) -> str:
        """Return the query that reads this table for a Raft snapshot. `owner` is the filter column: "shard" or "partition"."""
        columns = ", ".join(
            "i.digest, i.data" if name == "inline_id" else f't."{name}"' for name in self.copied
        )
        join = "LEFT JOIN inline i ON i.id=t.inline_id" if self.has_inline else ""
        order = f"ORDER BY {self.key}" if self.key else ""
        return f"SELECT {columns} FROM {self.name} t {join} WHERE t.{owner}=? {order}"  # noqa: S608 - constants


_LOCAL: Final = {"shards": {"number", "bucket_id"}, "partitions": {"epoch"}}
_TABLES: Final = {
    table.name: table
    for table in msgspec.json.decode(
        Path(__file__).with_name("tables.json").read_bytes(), type=list[_Table]
    )
}
_OF_BUCKET: Final = sorted(
    (table for table in _TABLES.values() if "shard" in table.columns),
    key=lambda table: not table.has_inline,
)
_NUMBERED: Final = [table for table in _TABLES.values() if "partition" in table.columns]
_OF_PARTITION: Final = [
    table
    for table in _TABLES.values()
    if table.primary_key[0] == "partition" and table.name != "partitions"
]


CopyId: TypeAlias = tuple[ReplicaId, int]
"""The ID of a Raft snapshot transfer: the sending replica's ID, and a serial number that is unique in the sender's process."""


class Slice(NamedTuple):
    """A batch of rows from one table in a partition's Raft snapshot. `bucket_id` is empty if the table is not kept per bucket."""

    table: str
    bucket_id: bytes
    rows: Sequence[tuple[Any, ...]]


def staged(partition: int) -> PartitionId:
    """Return the temporary partition number under which a received Raft snapshot's rows are stored until they are installed."""
    return PartitionId(-1 - partition)


def doomed(partition: int) -> PartitionId:
    """Return the temporary partition number to which installing a Raft snapshot moves the old rows, to be deleted later."""
    return PartitionId(-1_000_000 - partition)


def read_slices(connection: apsw.Connection, partition: int) -> Iterator[Slice]:
    """Yield all rows of a partition in a deterministic order. The caller must hold a read transaction."""
    execute = connection.execute
    columns = ", ".join(_TABLES["shards"].copied)
    buckets: list[Any] = execute(
        f"SELECT number, bucket_id, {columns} FROM shards WHERE partition=? ORDER BY bucket_id",  # noqa: S608 - constants
        (partition,),
    ).fetchall()
    queries = {table.name: table.select("shard") for table in _present(connection, _OF_BUCKET)}
    for number, bucket_id, *rest in buckets:
        yield Slice("shards", bucket_id, [tuple(rest)])
        for name, query in queries.items():
            yield from _sliced(name, bucket_id, execute(query, (number,)))
    for table in (*_present(connection, _OF_PARTITION), _TABLES["partitions"]):
        yield from _sliced(table.name, b"", execute(table.select("partition"), (partition,)))


def verify(piece: Slice) -> None:
    """Raise `CorruptRecord` if a row in this batch of a Raft snapshot fails its checksum, so that damage is never copied."""
    table = _TABLES[piece.table]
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

    def __init__(self, connection: apsw.Connection, inline_ids: InlineIds) -> None:
        self._connection = connection
        self._execute = connection.execute
        self._inline_ids = inline_ids
        self._buckets: dict[tuple[int, bytes], int] = {}
        self._copies: dict[int, CopyId] = {}

    def begin(self, partition: int, copy: CopyId) -> None:
        """Start receiving a partition's Raft snapshot in the transfer `copy`. Cancel any earlier transfer and delete its rows."""
        target = staged(partition)
        while self.purge(target):
            pass
        self._copies[target] = copy

    def accepts(self, partition: int, copy: CopyId) -> bool:
        """Return whether `copy` identifies the Raft snapshot transfer that is currently in progress for the partition."""
        return self._copies.get(staged(partition)) == copy

    def add(self, partition: int, copy: CopyId, piece: Slice) -> None:
        """Store a batch of a Raft snapshot's rows for later installation, unless the transfer `copy` has been canceled."""
        if not self.accepts(partition, copy):
            return
        target = staged(partition)
        table, rows = _TABLES[piece.table], piece.rows
        if table.file_format > BASE_FORMAT:
            extend(self._connection, FORMAT, table.file_format)
        local: dict[str, object] = {"partition": target} if "partition" in table.columns else {}
        if table.name == "shards":
            local["bucket_id"] = piece.bucket_id
        elif table.name == "partitions":
            local["epoch"] = 0
        elif "shard" in table.columns:
            local["shard"] = self._buckets[target, piece.bucket_id]
        if table.has_inline:
            at = table.copied.index("inline_id")
            rows = [
                (*row[:at], self._store_inline(*row[at : at + 2]), *row[at + 2 :]) for row in rows
            ]
        names = [f'"{name}"' for name in (*local, *table.copied)]
        insert = "INSERT OR REPLACE" if table.name == "partitions" else "INSERT"
        self._connection.executemany(
            f"{insert} INTO {table.name} ({', '.join(names)}) VALUES ({','.join('?' * len(names))})",
            [(*local.values(), *row) for row in rows],
        )
        if table.name == "shards":
            self._buckets[target, piece.bucket_id] = self._connection.last_insert_rowid()

    def install(self, partition: int) -> None:
        """Replace a partition's rows with the received Raft snapshot. Call this in the transaction that resets its log."""
        while self.purge(doomed(partition)):  # rows from the previous install, if not yet purged
            pass
        for table in _present(self._connection, _NUMBERED):
            move = f"UPDATE {table.name} SET partition=? WHERE partition=?"  # noqa: S608 - constants
            self._execute(move, (doomed(partition), partition))
            self._execute(move, (partition, staged(partition)))
        self._forget(staged(partition))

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
        found: set[int] = set()
        for table in _present(self._connection, _NUMBERED):
            rows: list[Any] = self._execute(
                f"SELECT DISTINCT partition FROM {table.name} WHERE partition<0"  # noqa: S608 - constants
            ).fetchall()
            found.update(row[0] for row in rows)
        return sorted(PartitionId(number) for number in found)

    def purge(self, number: int) -> bool:
        """Delete one batch of the rows of the temporary partition `number`. Return False once no rows are left."""
        bucket = self._execute("SELECT number FROM shards WHERE partition=? LIMIT 1", (number,)).get
        if bucket is not None:
            return self._purge_bucket(bucket)
        for table in _present(self._connection, _OF_PARTITION):
            self._execute(
                f"DELETE FROM {table.name} AS t WHERE partition=?1 AND ({table.key}) IN "  # noqa: S608 - constants
                f"(SELECT {table.key} FROM {table.name} t WHERE partition=?1 LIMIT {PURGED_ROWS})",
                (number,),
            )
            if self._connection.changes():
                return True
        self._execute("DELETE FROM partitions WHERE partition=?", (number,))
        self._forget(number)
        return False

    def _forget(self, number: int) -> None:
        self._copies.pop(number, None)
        self._buckets = {key: value for key, value in self._buckets.items() if key[0] != number}

    def _purge_bucket(self, bucket: int) -> bool:
        for table in _present(self._connection, _OF_BUCKET):
            key = table.key or "t.shard"
            chosen = f"FROM {table.name} t WHERE shard=?1 ORDER BY {key} LIMIT {PURGED_ROWS}"
            if table.has_inline:
                self._execute(
                    f"DELETE FROM inline WHERE id IN (SELECT inline_id {chosen})",  # noqa: S608 - constants
                    (bucket,),
                )
            self._execute(
                f"DELETE FROM {table.name} AS t WHERE shard=?1 AND ({key}) IN "  # noqa: S608 - constants
                f"(SELECT {key} {chosen})",
                (bucket,),
            )
            if self._connection.changes():
                return True
        self._execute("DELETE FROM shards WHERE number=?", (bucket,))
        return True

    def _store_inline(self, digest: bytes | None, data: bytes | None) -> int | None:
        if data is None:
            return None
        inline_id = self._inline_ids.next()
        self._execute("INSERT INTO inline VALUES (?,?,?)", (inline_id, digest, data))
        return inline_id


def _present(connection: apsw.Connection, tables: Sequence[_Table]) -> list[_Table]:
    found = format_of(connection)
    return [table for table in tables if table.file_format <= found]


def _sliced(table: str, bucket_id: bytes, rows: Iterator[Any]) -> Iterator[Slice]:
    while piece := list(islice(rows, ROWS_MAX)):
        yield Slice(table, bucket_id, piece)
