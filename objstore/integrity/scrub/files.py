"""Checks of a whole catalog file: its partitions, its bytes on the drive and its SQLite structure. Everything here blocks."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import apsw

from objstore.integrity.scrub.calls import FileResult, PartitionSummary
from objstore.metadata.replicas.hosting.damaged_replicas import is_damage
from objstore.metadata.sqlite.row_verifier import verify_counters, verify_structure
from objstore.model.errors import Corrupt, CorruptRecord, DriveUnavailable
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.operating_system import machine
from objstore.operating_system.cgroup_limits import spare_memory_bytes
from objstore.sqlite.opening import descriptors_of

__all__ = ["check_range", "damage_cause", "summarize"]

_RANGE_BYTES: Final = 8 * MIB
_FULL_CHECK_BYTES_MAX: Final = 256 * MIB
"""SQLite's integrity check cannot be throttled and blocks WAL checkpoints. For a larger file it covers only `_SMALL_TABLES`.

The same holds for a file that exceeds the page cache, because the check would seek for each page.
"""
_CACHED_BYTES_MIN: Final = 16 * MIB
_SMALL_TABLES: Final = ("sqlite_schema", "partitions", "shards", "replicas")
_UNREADABLE: Final = (apsw.SQLITE_IOERR_READ, apsw.SQLITE_IOERR_CORRUPTFS)

_BUCKETS: Final = (
    "SELECT partition, total(versions + delete_markers), total(size_bytes + part_bytes) FROM shards "
    "WHERE ?1 IN (x'', bucket_id) GROUP BY partition"
)
_PARTITIONS: Final = (
    "SELECT CAST(partition AS INTEGER), CAST(coalesce(applied, 0) AS INTEGER), "
    "EXISTS (SELECT 1 FROM gc WHERE partition=p.partition) "
    "OR EXISTS (SELECT 1 FROM results WHERE partition=p.partition) FROM partitions p WHERE partition>=0"
)


def damage_cause(error: Exception) -> str:
    """Describe one of `READ_ERRORS`. Raises `DriveUnavailable` if it says nothing about the content of the file."""
    is_unreadable = getattr(error, "extendedresult", None) in _UNREADABLE
    is_content = isinstance(error, apsw.SQLError | apsw.TooBigError | ValueError | TypeError)
    if not (is_damage(error) or is_unreadable or is_content):
        raise DriveUnavailable(f"the catalog cannot be read at the moment: {error}") from error
    return error.message if isinstance(error, Corrupt) else str(error)


def summarize(connection: apsw.Connection, bucket_id: bytes) -> dict[PartitionId, PartitionSummary]:
    """Return the replicas in a file, with the size of one bucket or of all."""
    rows: list[Any] = connection.execute(_BUCKETS, (bucket_id,)).fetchall()
    sizes = {partition: (int(objects), int(size)) for partition, objects, size in rows}
    cursors: list[Any] = connection.execute(_PARTITIONS).fetchall()
    return {
        partition: PartitionSummary(
            applied,
            partition in sizes or bool(has_queues and not bucket_id),
            *sizes.get(partition, (0, 0)),
        )
        for partition, applied, has_queues in cursors
    }


def check_range(connection: apsw.Connection, offset: int) -> FileResult:
    """Read a range of the file from the drive. After the last range, check the structure. Raises one of `READ_ERRORS`.

    Direct I/O would need another descriptor, and closing that would release SQLite's locks. So the range is dropped from the
    page cache and read back at once through a descriptor of SQLite's, which stays open as long as `connection` holds its lock.
    The row scan then sees what the drive has.
    """
    path = Path(connection.filename)
    size, read_bytes = path.stat().st_size, 0
    for descriptor in descriptors_of(path)[:1]:
        try:
            machine.forget_pages(descriptor, offset, _RANGE_BYTES)
            read_bytes = len(machine.read_at(descriptor, _RANGE_BYTES, offset))
        except OSError as error:
            raise CorruptRecord(f"the drive cannot read the file: {error.strerror}") from error
    if read_bytes and offset + read_bytes < size:
        return FileResult(read_bytes=read_bytes, is_last=False)
    small = [name for name in _SMALL_TABLES if connection.table_exists("main", name)]
    is_full = size <= min(_FULL_CHECK_BYTES_MAX, max(_CACHED_BYTES_MIN, spare_memory_bytes()))
    for table in [""] if is_full else small:
        verify_structure(connection, table)
    if is_full and not connection.table_exists("main", "replicas"):
        verify_counters(connection)  # Replicas are compared instead.
    return FileResult(read_bytes=read_bytes)
