"""The export of a standalone store's catalog from private copies of its files, one replica for each partition."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import apsw

from objstore.backup.catalog.merged_copy import ROW_ERRORS, CatalogCopy
from objstore.backup.progress import CatalogProgress, Counter, counter
from objstore.backup.selection import Selection
from objstore.metadata.replicas.inspection.replay import catch_up, read_positions, replicas_of
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.metadata.sqlite.partition_rows import Slice, read_slices, verify
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.errors import InvariantError
from objstore.model.names import DriveId, PartitionId

__all__ = ["ReplicaFiles"]

_REPLICA_ERRORS: Final = (*ROW_ERRORS, apsw.CorruptError, apsw.NotADBError, InvariantError)
"""What a damaged replica can cause. An error of the disk that holds the copies is not among them."""
_BUCKETS: Final = "SELECT bucket_id, versions + delete_markers FROM shards WHERE partition=?"


class ReplicaFiles:
    """The catalog files in some directories. They are changed, so no server may use them. All methods block."""

    def __init__(
        self,
        directories: Mapping[DriveId, Path],
        intact: Mapping[DriveId, Collection[PartitionId]] | None = None,
    ) -> None:
        """`intact` has the replicas to try first, if the files were verified."""
        self.damaged: dict[DriveId, str] = {}
        """The first fault of each file that could not be used."""
        self.warnings: list[str] = []
        """The partitions for which no replica could be brought up to date and read to its end."""
        self._drives = {path / CATALOG_FILE_NAME: drive for drive, path in directories.items()}
        self._intact = intact or {}
        self._positions = {}
        for path in filter(Path.exists, self._drives):
            try:
                self._positions[path] = read_positions(path)
            except READ_ERRORS as error:
                self.damaged[self._drives[path]] = str(error)

    def load(self, catalog: CatalogCopy, show: CatalogProgress) -> None:
        """Copy the partitions that have selected rows into a catalog."""
        partitions = {one for own in self._positions.values() for one in (*own.applied, *own.ends)}
        counts = {one: self._versions_count(one, catalog.selection) for one in sorted(partitions)}
        total = sum(count or 0 for count in counts.values())
        on_rows = counter(show, "reading the catalog", total)
        for partition, count in counts.items():
            if count is None:
                catalog.replace(partition, ())
            else:
                self._load(catalog, partition, on_rows)

    def _versions_count(self, partition: PartitionId, selection: Selection) -> int | None:
        """Estimate the versions in a partition. Return None if it is certain to have only buckets that are not selected."""
        for path in self._replicas(partition)[:1]:
            with suppress(*_REPLICA_ERRORS):
                catch_up(path, partition, self._positions)
                with closing(open_catalog_reader(path)) as connection:
                    rows: list[Any] = connection.execute(_BUCKETS, (partition,)).fetchall()
                if rows and not any(selection.has_bucket(bucket_id) for bucket_id, _ in rows):
                    return None
                return sum(count for _, count in rows)
        return 0

    def _load(self, catalog: CatalogCopy, partition: PartitionId, on_rows: Counter) -> None:
        """Copy a partition from the first replica whose checksums match.

        If there is none, take the rows that can be read, so that the check of the copy can name the damaged objects.
        """
        replicas, current = self._replicas(partition), list[Path]()
        for path in replicas:
            try:
                catch_up(path, partition, self._positions)
                current.append(path)
                catalog.replace(partition, _verified(_slices(path, partition, on_rows)))
            except _REPLICA_ERRORS as error:
                if path in current:
                    self.damaged.setdefault(self._drives[path], str(error))
            else:
                return
        if replicas and not current:
            self.warnings.append(
                f"the log of catalog partition {partition} is damaged, so its latest writes are missing"
            )
        catalog.replace(partition, self._readable(partition, [*current, *replicas][:1]))

    def _replicas(self, partition: PartitionId) -> list[Path]:
        return sorted(
            replicas_of(partition, self._positions),
            key=lambda path: partition not in self._intact.get(self._drives[path], ()),
        )

    def _readable(self, partition: PartitionId, paths: Collection[Path]) -> Iterator[Slice]:
        try:
            for path in paths:
                yield from _slices(path, partition, lambda _: None)
        except _REPLICA_ERRORS as error:
            self.warnings.append(
                f"catalog partition {partition} has no intact replica, and lacks rows ({error})"
            )


def _slices(path: Path, partition: PartitionId, on_rows: Counter) -> Iterator[Slice]:
    with closing(open_catalog_reader(path)) as connection, closing(ReadAhead()) as ahead:
        connection.execute("BEGIN")
        for piece in read_slices(connection, partition, ahead):
            on_rows(len(piece.rows) if piece.table in {"objects", "versions"} else 0)
            yield piece


def _verified(slices: Iterator[Slice]) -> Iterator[Slice]:
    for piece in slices:
        verify(piece)
        yield piece
