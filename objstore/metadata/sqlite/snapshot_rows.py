"""SQL statements and row encoding for the two tables that store bucket snapshots.

The column `record` holds a checksummed copy of the row's fields. Listings read the plain columns; other reads decode `record`.
"""

# ruff: noqa: S608 - text is put together from constants of this module only

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Generic, TypeVar

import apsw

from objstore.metadata.sqlite.final_damage import decode_unless_lost
from objstore.metadata.sqlite.packed_records import RecordPacker, unpacked
from objstore.model.buckets.snapshots import SnapshotEntry, SnapshotRow
from objstore.model.versioned import RecordCodec

__all__ = ["ENTRIES", "SNAPSHOTS", "SNAPSHOT_TABLES", "SnapshotTable"]

R = TypeVar("R", SnapshotRow, SnapshotEntry)


class SnapshotTable(Generic[R]):
    """Access to the table `snapshots` or `snapshot_entries`. Callers identify a bucket partition by `BucketPartition.number`."""

    def __init__(self, name: str, kind: type[R], key: str) -> None:
        self.name = name
        self.codec: RecordCodec[R] = RecordCodec(kind, version=3)
        self._kind: type[R] = kind
        self._select = f"SELECT {', '.join(kind._fields)}, {unpacked(name)} FROM {name}"
        self._put = (
            f"INSERT OR REPLACE INTO {name} VALUES ({','.join('?' * (len(kind._fields) + 2))})"
        )
        self._remove = f"DELETE FROM {name} WHERE shard=? AND {key}"

    def select(self, connection: apsw.Connection, clauses: str, *terms: Any) -> list[R]:
        """Return the rows that match the SQL `clauses`, with `terms` as the bound parameters.

        If a row's checksummed record is damaged and no replica has an intact copy, the row is built from its plain columns.
        """
        rows: list[Any] = connection.execute(f"{self._select} {clauses}", terms).fetchall()
        return [
            decode_unless_lost(connection.execute, self.codec, row[-1])
            or self._kind._make(row[:-1])
            for row in rows
        ]

    def put(self, connection: apsw.Connection, packer: RecordPacker, bucket: int, row: R) -> None:
        connection.execute(
            self._put, packer.pack_one(self.name, bucket, *row, self.codec.encode(row))
        )

    def remove(self, connection: apsw.Connection, bucket: int, *key: bytes | int) -> None:
        connection.execute(self._remove, (bucket, *key))


SNAPSHOTS: Final = SnapshotTable("snapshots", SnapshotRow, "id=?")
ENTRIES: Final = SnapshotTable("snapshot_entries", SnapshotEntry, "key=? AND snapshot=?")
SNAPSHOT_TABLES: Final[Mapping[str, SnapshotTable[Any]]] = {
    SNAPSHOTS.name: SNAPSHOTS,
    ENTRIES.name: ENTRIES,
}

OF_BUCKET: Final = "WHERE shard=? ORDER BY id"
NEXT_ENTRY: Final = "WHERE shard=? AND key=? AND snapshot>=? ORDER BY snapshot LIMIT 1"
OF_VERSION: Final = "WHERE shard=? AND key=? AND version_id=? AND retired_id=? ORDER BY snapshot"
OF_SNAPSHOT: Final = (
    "INDEXED BY entries_by_snapshot WHERE shard=? AND snapshot=? ORDER BY key LIMIT ?"
)
RETAINED_BYTES: Final = "SELECT coalesce(sum(retained_bytes), 0) FROM snapshots WHERE shard=?"
