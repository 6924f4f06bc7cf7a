"""Staging and installing the rows of a partition's image in a catalog file.

The rows are stored under a hidden partition number (`staged`), while the replica keeps voting with its old log and state.
Installing renumbers them: the old buckets get another hidden number (`doomed`), and the staged rows get the partition's number.
The old rows are then deleted in batches. A crash leaves either the old or the new state, plus hidden rows that are deleted after
the next startup. The file is upgraded to a later format only when it receives rows that need it.
"""

# ruff: noqa: S608 - text is put together from the schema only

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import apsw

from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.file import BASE_FORMAT, FORMAT
from objstore.metadata.sqlite.packed_records import PackingPermit, RecordPacker
from objstore.metadata.sqlite.partition_rows import CopyId, Removal, Slice
from objstore.metadata.sqlite.partition_tables import (
    OF_BUCKET,
    QUEUES,
    TABLES,
    Key,
    Table,
    present,
)
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.model.names import PartitionId
from objstore.sqlite.format_versions import extend

__all__ = ["ImageStage", "doomed", "staged"]

PURGED_ROWS: Final = 500


def staged(partition: int) -> PartitionId:
    """Return the temporary partition number under which a received replica image's rows are stored until they are installed."""
    return PartitionId(-1 - partition)


def doomed(partition: int) -> PartitionId:
    """Return the temporary partition number to which installing a replica image moves the old rows, to be deleted later."""
    return PartitionId(-1_000_000 - partition)


class ImageStage:
    """Receives and installs replica images, using the writer's connection and transactions.

    A former and a current leader may both send an image of the same partition. The transfer that began last wins.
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
        """Start receiving a partition's image in the transfer `copy`. Cancel any earlier transfer and delete its rows."""
        target = staged(partition)
        while self.purge(target):
            pass
        self._copies[target] = copy

    def cancel(self, partition: int) -> None:
        """Accept no more rows of the partition's current transfer."""
        self._copies.pop(staged(partition), None)

    def accepts(self, partition: int, copy: CopyId) -> bool:
        """Return whether `copy` identifies the replica image transfer that is currently in progress for the partition."""
        return self._copies.get(staged(partition)) == copy

    def add(self, partition: int, copy: CopyId, piece: Slice) -> None:
        """Apply a batch of a replica image to the staged rows, unless the transfer `copy` has been canceled."""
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
        """Replace a partition's rows with the received replica image. Call this in the transaction that resets its log."""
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
            chosen = f"FROM {table.name} WHERE partition=?1 LIMIT {PURGED_ROWS}"
            self._execute(
                f"{statement.format(table.name)} WHERE {sql.is_among(key, chosen)}", numbers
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
        """Return whether the partition's image at log index `applied` has been fully received and can be installed."""
        found = self._execute(
            "SELECT applied FROM partitions WHERE partition=?", (staged(partition),)
        ).get
        return bool(found == applied)

    def cursor_of(self, partition: int) -> int:
        """Return the index of the last log entry applied to a partition, or 0 if the file has no rows of it."""
        found = self._execute("SELECT applied FROM partitions WHERE partition=?", (partition,)).get
        return int(found or 0)

    def leftovers(self) -> list[PartitionId]:
        """Return the temporary partition numbers that still hold rows from replica image transfers.

        These are either received rows that have not been installed, or old rows that an installed replica image has replaced.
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
        # The partition's own row goes first, because it marks a staged image as complete.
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
                f"DELETE FROM {table.name} AS t WHERE shard=?1 AND {sql.is_among(key, chosen)}",
                (bucket,),
            )
            if self._connection.changes():
                return True
        self._execute("DELETE FROM shards WHERE number=?", (bucket,))
        return False
