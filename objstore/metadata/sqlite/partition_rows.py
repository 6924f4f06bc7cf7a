"""Reading the rows of one partition in batches (`Slice`), for replica images, backups and digests.

An empty table yields no batch. The batches therefore depend only on the rows, not on the format version of the file.
"""

# ruff: noqa: S608 - text is put together from the schema only

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

import apsw
import msgspec
import xxhash

from objstore.consensus import ReplicaId
from objstore.metadata.sqlite.partition_tables import (
    OF_BUCKET,
    OF_PARTITION,
    TABLES,
    Key,
    Table,
    present,
)
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_changes import ChangedRows
from objstore.model.errors import CorruptRecord
from objstore.model.versioned import verified_payload

__all__ = [
    "PAUSE",
    "CopyId",
    "PartitionScan",
    "Removal",
    "Slice",
    "SliceDigest",
    "read_slices",
    "verify",
]

ROWS_MAX: Final = 250
"""The maximum number of rows in one batch of a replica image: 32 MiB with the largest inline objects, and usually far less."""
_INLINE: Final = "SELECT digest, data FROM inline WHERE id=?"
_BEFORE_ALL: Final = -(2**63)

CopyId: TypeAlias = tuple[ReplicaId, int]
"""The ID of a replica image transfer: the sending replica's ID, and a serial number that is unique in the sender's process."""


class Slice(NamedTuple):
    """A batch of rows from one table in a partition's image. `bucket_id` is empty if the table is not kept per bucket."""

    table: str
    bucket_id: bytes
    rows: Sequence[tuple[Any, ...]]


class Removal(Slice):
    """The keys of rows that were sent earlier and are out of date. For the table `shards`, it removes the whole bucket."""

    __slots__ = ()


PAUSE: Final = Slice("gc", b"", ())
"""What a scan yields after a step of reading ahead. Storing it changes nothing."""


def read_slices(
    connection: apsw.Connection, partition: int, ahead: ReadAhead | None = None
) -> Iterator[Slice]:
    """Yield all rows of a partition in a deterministic order. They are one state only if the caller holds a read transaction."""
    return PartitionScan(partition, ahead).unread(connection)


class PartitionScan:
    """Reads the rows of a partition over any number of read transactions.

    In each transaction, the caller first takes all `corrections`, and then as much of `unread` as it likes. The slices up to
    then add up to the state of that transaction, for the keys that the scan has passed.
    """

    def __init__(self, partition: int, ahead: ReadAhead | None = None) -> None:
        self._partition = partition
        self._ahead = ahead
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
            if self._ahead is None or not self._ahead.covers(table.name):
                rows = _rows_after(connection, table, table.select, owner, after)
            elif self._ahead.prepare(connection, table.name, owner, after[0] if after else b""):
                rows = _rows_after(connection, table, table.select_ids, owner, after)
                rows = [_with_inline(connection, self._ahead, row) for row in rows]
            else:
                yield PAUSE
                continue
            has_more = rows and table.key
            self._positions[table.name, owner] = table.key_of(rows[-1]) if has_more else None
            if rows:
                yield Slice(table.name, bucket_id, rows)


def _with_inline(connection: apsw.Connection, ahead: ReadAhead, row: tuple[Any, ...]) -> Key:
    """Replace the ID of a version's inline data, which comes before its record, by the digest and the bytes."""
    *columns, inline_id, record = row
    found = None
    if inline_id is not None:
        found = ahead.inline(row[0], inline_id) or connection.execute(_INLINE, (inline_id,)).get
    return *columns, *(found or (None, None)), record


def _rows_after(
    connection: apsw.Connection, table: Table, select: str, owner: int, after: Key
) -> list[Any]:
    """Read the next batch of an owner's rows in ascending key order. An empty `after` means from the start."""
    if table.name == "versions":
        return _versions_after(connection, select, owner, *(after or (b"", _BEFORE_ALL)))
    later = f"AND ({table.key_list})>({','.join('?' * len(after))})" if after else ""
    order = f"ORDER BY {table.key_list}" if table.key else ""
    query = f"{select} t.{table.owner}=? {later} {order} LIMIT ?"
    return connection.execute(query, (owner, *after, ROWS_MAX)).fetchall()


def _versions_after(
    connection: apsw.Connection, select: str, shard: int, key: bytes, after: int
) -> list[Any]:
    """Read the next batch of `versions`: the rest of one key, or only whole keys.

    The table stores the sequence numbers of a key in descending order, so a single query would sort all versions of a key.
    """
    execute, select = connection.execute, f"{select} t.shard=?"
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
    """Raise `CorruptRecord` if a row in this batch of a replica image fails its checksum, so that damage is never copied."""
    table = TABLES[piece.table]
    if table.columns[-1] == "record":
        for row in piece.rows:
            verified_payload(row[-1])
    if table.has_inline:
        at = table.copied.index("inline_id")
        for digest, data in (row[at : at + 2] for row in piece.rows):
            if data is not None and xxhash.xxh3_64_digest(data) != digest:
                raise CorruptRecord("inline bytes do not match their checksum")


class SliceDigest:
    """Computes the digest of a partition's image incrementally, one batch of rows at a time."""

    def __init__(self) -> None:
        self._hash = xxhash.xxh3_128()
        self._encode = msgspec.msgpack.Encoder().encode

    def add(self, piece: Slice) -> None:
        for row in piece.rows:
            self._hash.update(self._encode((piece.table, piece.bucket_id, row)))

    def value(self) -> bytes:
        return self._hash.digest()
