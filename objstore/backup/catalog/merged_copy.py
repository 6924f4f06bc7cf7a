"""A new catalog in the single file of a standalone store, merged from the images of all partitions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import apsw
import msgspec
from msgspec.structs import replace

from objstore.backup.selection import ALL_ROWS
from objstore.consensus import ReplicaId
from objstore.integrity.store_reader import intact_extents
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.sqlite.bucket_columns import versioning_in
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.sqlite.image_stage import ImageStage, doomed
from objstore.metadata.sqlite.packed_records import PackingPermit, unpacked
from objstore.metadata.sqlite.partition_rows import Slice
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.state_machine.bucket_partitions import versioning_rank
from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC
from objstore.model.errors import Corrupt
from objstore.model.names import BucketId, PartitionId
from objstore.model.objects import BucketRecord, Extent, ExtentBody
from objstore.model.versioned import RecordCodec, is_sealed

__all__ = ["ROW_ERRORS", "CatalogCopy"]

ROW_ERRORS: Final = (
    *(msgspec.DecodeError, Corrupt, LookupError, TypeError, ValueError, OverflowError),
    *(apsw.ConstraintError, apsw.BindingsError, apsw.MismatchError, RecursionError),
)
"""What damaged rows can cause, or intact ones whose bucket was among damaged rows."""
_COPY: Final = (ReplicaId("backup"), 0)
_CACHE_KIB: Final = 512
_OMITTED: Final = frozenset({"gc", "repair", "results"})
"""The queues refer to the source's drives, and the results to its requests in flight."""
_CODECS: Final[dict[str, RecordCodec[Any]]] = {
    "objects": VERSION_CODEC,
    "versions": VERSION_CODEC,
    "parts": PART_CODEC,
}
_DROP_UNUSED_PARTS: Final = f"""
CREATE TEMP TABLE used (id TEXT PRIMARY KEY) WITHOUT ROWID;
INSERT OR IGNORE INTO used SELECT upload_id FROM uploads;
INSERT OR IGNORE INTO used SELECT upload_of({unpacked("objects")}) FROM objects WHERE inline_id IS NULL;
INSERT OR IGNORE INTO used SELECT upload_of({unpacked("versions")}) FROM versions WHERE inline_id IS NULL;
DELETE FROM inline WHERE id IN (SELECT inline_id FROM parts WHERE upload_id NOT IN used);
DELETE FROM parts WHERE upload_id NOT IN used;
DROP TABLE used
"""  # noqa: S608 - constants
_RECOUNT: Final = """
UPDATE shards SET
    (objects, versions, size_bytes) = (SELECT count(*), count(*), coalesce(sum(size), 0) FROM objects WHERE shard=number),
    uploads = (SELECT count(*) FROM uploads WHERE shard=number),
    part_bytes = (SELECT coalesce(sum(size), 0) FROM uploads JOIN parts USING (shard, upload_id) WHERE shard=number);
UPDATE shards SET (versions, delete_markers, size_bytes) = (
    SELECT shards.versions + coalesce(sum(NOT is_delete_marker), 0), coalesce(sum(is_delete_marker), 0),
        shards.size_bytes + coalesce(sum(size), 0)
    FROM versions WHERE shard=number AND key<x'ff'
)
"""


class CatalogCopy:
    """A new catalog file. It has no journal, because it is discarded after a failure. All methods block."""

    def __init__(self, path: Path) -> None:
        self.selection = ALL_ROWS
        """The rows that `add` and `replace` store."""
        self._connection = open_catalog_writer(path)
        self._execute = self._connection.execute
        self._connection.pragma("journal_mode", "OFF")
        self._connection.pragma("synchronous", "OFF")
        # Rows arrive in the order of their keys, so the cache only has to collect the writes.
        self._connection.pragma("cache_size", -_CACHE_KIB)
        self._connection.pragma("cache_spill", -_CACHE_KIB)
        permit = PackingPermit(is_granted=True)  # A restored store is standalone.
        self._stage = ImageStage(self._connection, InlineIds(self._connection), permit)
        self._execute("BEGIN")

    def close(self) -> None:
        """Close the file. It is valid only after `finish`."""
        self._connection.close()

    def discard(self) -> None:
        """Close and delete the file."""
        path = Path(self._connection.filename)
        self.close()
        path.unlink()

    def replace(self, partition: PartitionId, slices: Iterable[Slice]) -> None:
        """Replace the rows of a partition. After an error, it has the rows that it had before."""
        self.begin(partition)
        self.add(partition, slices)
        self.install(partition)

    def begin(self, partition: PartitionId) -> None:
        """Start an image of a partition, and discard an unfinished one."""
        self._stage.begin(partition, _COPY)

    def add(self, partition: PartitionId, slices: Iterable[Slice]) -> None:
        """Add slices to the image. They are not verified, so that a later check can name the objects of damaged rows."""
        for piece in slices:
            if piece.table not in _OMITTED and (selected := self.selection.rows_in(piece)):
                self._stage.add(partition, _COPY, selected)

    def install(self, partition: PartitionId) -> None:
        """Replace the rows of a partition with the finished image."""
        self._stage.install(partition)
        self._purge(doomed(partition))

    def partitions(self) -> list[PartitionId]:
        """Return the partitions that have buckets."""
        rows: list[Any] = self._execute(
            "SELECT DISTINCT partition FROM shards WHERE partition>=0 ORDER BY 1"
        ).fetchall()
        return [row[0] for row in rows]

    def versions_count(self) -> int:
        """Return the number of object versions and delete markers, after `keep_buckets`."""
        return int(
            self._execute(
                "SELECT sum(versions + delete_markers) FROM shards WHERE partition>=0"
            ).get
            or 0
        )

    def extents(self, partitions: Iterable[PartitionId] | None = None) -> Iterator[Extent]:
        """Yield the extents of all versions and parts, as the source stores them; some may come twice."""
        self._execute("COMMIT; BEGIN")  # A damaged partition is read through another connection.
        for partition in self.partitions() if partitions is None else partitions:
            yield from intact_extents(self._connection, partition)

    def keep_buckets(self, buckets: Iterable[BucketRecord]) -> set[BucketId]:
        """Make the partitions of each bucket agree, remove all other buckets, and return the IDs of those that remain.

        A bucket operation changes its partitions one by one, so their images can show different steps of it. A bucket that
        lacks a partition was created or deleted during the backup, or is not selected, and is removed.
        """
        kept = {bucket.bucket_id for bucket in buckets if self._reconcile(bucket)}
        row: Any
        for row in self._execute("SELECT number, bucket_id, partition FROM shards").fetchall():
            number, bucket_id, partition = row
            if bucket_id not in kept and partition >= 0:
                hidden = doomed(partition)
                self._execute("UPDATE shards SET partition=? WHERE number=?", (hidden, number))
                self._purge(hidden)
        if self.selection.prefix:
            self._drop_unused_parts()
            self._execute(_RECOUNT)
        return kept

    def finish(self, relocate: Callable[[Extent], Extent]) -> None:
        """Replace every extent with what `relocate` returns for it, and write the file."""
        for hidden in self._stage.leftovers():
            self._purge(hidden)

        def relocated(*arguments: Any) -> Any:
            table, record = arguments
            value = _decoded(_CODECS[table], record)
            if value is None or value.body.extent is None:
                return record
            body = ExtentBody(relocate(value.body.extent))
            return _CODECS[table].encode(replace(value, body=body))

        self._connection.create_scalar_function("relocated", relocated, 2)
        for table in _CODECS:
            self._execute(
                f"UPDATE {table} SET record=relocated(?, {unpacked(table)}) WHERE inline_id IS NULL",  # noqa: S608 - constants
                (table,),
            )
        self._execute("COMMIT")

    def _drop_unused_parts(self) -> None:
        """Delete the parts of the keys that are not selected. Their rows have no key, so `add` has taken them all."""

        def upload_of(*arguments: Any) -> Any:
            version = _decoded(VERSION_CODEC, arguments[0])
            return None if version is None else version.body.upload_id

        self._connection.create_scalar_function("upload_of", upload_of, 1)
        self._execute(_DROP_UNUSED_PARTS)

    def _reconcile(self, bucket: BucketRecord) -> bool:
        rows: list[Any] = self._execute(
            "SELECT partition, versioning FROM shards WHERE bucket_id=? AND partition>=0",
            (bucket.bucket_id,),
        ).fetchall()
        if {row[0] for row in rows} != set(partitions_of(bucket.bucket_id, bucket.spread)):
            return False
        # A DeleteBucket may have closed or fenced a partition. If the bucket is still marked, the server repeats the deletion.
        latest = max((row[1] for row in rows), key=_versioning_rank)
        self._execute(
            "UPDATE shards SET is_open=1, versioning=? WHERE bucket_id=?",
            (latest, bucket.bucket_id),
        )
        return True

    def _purge(self, hidden: PartitionId) -> None:
        while self._stage.purge(hidden):
            pass


def _decoded(codec: RecordCodec[Any], record: bytes) -> Any:
    """Return None for a damaged record."""
    with suppress(*ROW_ERRORS):
        return None if is_sealed(record) else codec.decode(record)
    return None


def _versioning_rank(column: str) -> tuple[int, bool]:
    versioning, generation = versioning_in(column)
    return versioning_rank(generation, versioning)
