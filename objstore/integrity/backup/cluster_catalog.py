"""The catalog of a cluster backup: images of all partitions, merged into the single file of a standalone store."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from objstore.consensus import ReplicaId
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.sqlite.bucket_columns import versioning_in
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.sqlite.image_stage import ImageStage, doomed
from objstore.metadata.sqlite.packed_records import PackingPermit, unpacked
from objstore.metadata.sqlite.partition_rows import Slice, verify
from objstore.metadata.sqlite.reference_walk import ReferencePosition, read_references
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.state_machine.bucket_partitions import versioning_rank
from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC
from objstore.model.names import BucketId, PartitionId
from objstore.model.objects import BucketRecord, Extent, ExtentBody
from objstore.model.versioned import RecordCodec, is_sealed

__all__ = ["CatalogCopy"]

_COPY: Final = (ReplicaId("backup"), 0)
_BATCH: Final = 256
_OMITTED: Final = frozenset({"gc", "repair", "results"})
"""The queues refer to the cluster's drives, and the results to its requests in flight."""
_CODECS: Final[dict[str, RecordCodec[Any]]] = {
    "objects": VERSION_CODEC,
    "versions": VERSION_CODEC,
    "parts": PART_CODEC,
}


class CatalogCopy:
    """A new catalog file. It has no journal, because a failed backup is discarded. All methods block."""

    def __init__(self, path: Path) -> None:
        self._connection = open_catalog_writer(path)
        self._execute = self._connection.execute
        self._connection.pragma("journal_mode", "OFF")
        self._connection.pragma("synchronous", "OFF")
        permit = PackingPermit(is_granted=True)  # A restored store is standalone.
        self._stage = ImageStage(self._connection, InlineIds(self._connection), permit)
        self._execute("BEGIN")

    @property
    def size_bytes(self) -> int:
        return int(self._connection.pragma("page_count") * self._connection.pragma("page_size"))

    def close(self) -> None:
        """Close the file. It is valid only after `finish` or `commit`."""
        self._connection.close()

    def begin(self, partition: PartitionId) -> None:
        """Start an image of a partition, and discard an unfinished one."""
        self._stage.begin(partition, _COPY)

    def add(self, partition: PartitionId, slices: Iterable[Slice]) -> None:
        """Add slices to the image. Raises `CorruptRecord`."""
        for piece in slices:
            if piece.table not in _OMITTED:
                verify(piece)
                self._stage.add(partition, _COPY, piece)

    def add_unverified(self, partition: PartitionId, slices: Iterable[Slice]) -> None:
        """Add slices whose rows may be damaged, so that a later check can name their objects."""
        for piece in slices:
            self._stage.add(partition, _COPY, piece)

    def install(self, partition: PartitionId) -> None:
        """Replace the rows of a partition with the finished image."""
        self._stage.install(partition)
        self._purge(doomed(partition))

    def extents(self, partitions: Iterable[PartitionId]) -> Iterator[tuple[PartitionId, Extent]]:
        """Yield the extents of all versions and parts, as the cluster stores them; some may come twice."""
        for partition in partitions:
            position: ReferencePosition | None = ReferencePosition()
            while position is not None:
                found, position = read_references(
                    self._execute, partition, position, _BATCH, with_garbage=False
                )
                yield from ((partition, reference.extent) for reference in found)

    def keep_buckets(self, buckets: Iterable[BucketRecord]) -> set[BucketId]:
        """Make the partitions of each bucket agree, remove all other buckets, and return the IDs of those that remain.

        A bucket operation changes its partitions one by one, so their images can show different steps of it. A bucket that
        lacks a partition was created or deleted during the backup, and is removed.
        """
        kept = {bucket.bucket_id for bucket in buckets if self._reconcile(bucket)}
        row: Any
        for row in self._execute("SELECT number, bucket_id, partition FROM shards").fetchall():
            number, bucket_id, partition = row
            if bucket_id not in kept and partition >= 0:
                hidden = doomed(partition)
                self._execute("UPDATE shards SET partition=? WHERE number=?", (hidden, number))
                self._purge(hidden)
        return kept

    def finish(self, relocate: Callable[[Extent], Extent]) -> None:
        """Replace every extent with what `relocate` returns for it, and write the file."""
        for hidden in self._stage.leftovers():
            self._purge(hidden)

        def relocated(*arguments: Any) -> Any:
            table, record = arguments
            value = None if is_sealed(record) else _CODECS[table].decode(record)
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
        self.commit()

    def commit(self) -> None:
        self._execute("COMMIT")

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


def _versioning_rank(column: str) -> tuple[int, bool]:
    versioning, generation = versioning_in(column)
    return versioning_rank(generation, versioning)
