"""The file `catalog.sqlite`: creating, migrating, and opening it for its writer or for readers."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import Final

import apsw

from objstore.model.errors import UnknownFormat
from objstore.model.limits import GIB, KIB
from objstore.operating_system.free_space import space_of
from objstore.operating_system.machine.disks import is_on_hard_disks
from objstore.sqlite.format_versions import FileFormat, migrate
from objstore.sqlite.opening import PAGE_BYTES, open_reader, open_writer

__all__ = [
    "BASE_FORMAT",
    "CATALOG_FILE_NAME",
    "CHANGES_FORMAT",
    "FORMAT",
    "FORMAT_VERSION",
    "PACKED_FORMAT",
    "SETTINGS_FORMAT",
    "SNAPSHOTS_FORMAT",
    "TOMBSTONES_FORMAT",
    "FileIdentity",
    "gains_from_large_pages",
    "identity_of",
    "open_catalog_reader",
    "open_catalog_writer",
]

FileIdentity = tuple[tuple[int, int], ...]
"""The device and inode numbers of a database, its WAL and its WAL index."""

CATALOG_FILE_NAME: Final = "catalog.sqlite"
APPLICATION_ID: Final = 0x6F626A63
"""The SQLite application ID of a catalog file, `objc` in ASCII. The `file` command shows it, and every startup checks it."""
BASE_FORMAT: Final = 1
"""The format version of a new catalog file, stored in `user_version`."""
SETTINGS_FORMAT: Final = 2
"""The catalog format that adds the tables for bucket settings and lifecycle schedules. A file is upgraded on their first use."""
CHANGES_FORMAT: Final = 3
"""The format version that adds bucket change logs and point-in-time restore. A file is upgraded when either is first used."""
TOMBSTONES_FORMAT: Final = 4
"""The catalog format that adds tombstones for bucket replication. A file is upgraded when it stores its first tombstone."""
SNAPSHOTS_FORMAT: Final = 5
"""The catalog format that adds bucket snapshots. A file is upgraded to it when the file stores its first bucket snapshot."""
PACKED_FORMAT: Final = 6
"""The catalog format that adds packed records. A file is upgraded to it when the file stores its first long record."""
FORMAT_VERSION: Final = PACKED_FORMAT
"""The newest supported format version. A file with a higher one is rejected."""


def _schema(version: int) -> str:
    """Return the generated SQL script that creates the tables of one catalog format version."""
    return Path(__file__).with_name(f"catalog-{version}.sql").read_text(encoding="utf-8")


FORMAT: Final = FileFormat(
    "the catalog",
    BASE_FORMAT,
    create=partial(_schema, BASE_FORMAT),
    extensions={
        number: partial(_schema, number) for number in range(BASE_FORMAT + 1, FORMAT_VERSION + 1)
    },
)
HARD_DISK_PAGE_BYTES: Final = 16 * KIB
"""Larger pages save seeks, but each commit writes more bytes. Only a hard disk gains from that trade."""
HARD_DISK_BYTES_MIN: Final = 32 * GIB
"""A smaller filesystem keeps small pages, because large ones that are free can keep 128 MiB allocated."""
WRITER_CACHE_KIB: Final = 4 * 1024
"""The writer's SQLite page cache size. It is small because each commit scans the cache, and few written pages are read again."""
WRITER_SPILL_KIB: Final = 32 * 1024
"""The size of dirty pages at which SQLite writes them to the WAL before COMMIT. It is high, so that a batch does not reach it."""
READER_CACHE_KIB: Final = 2 * 1024
"""A reader's SQLite page cache size. It is small because each process has one cache per file, and any commit invalidates it."""


def open_catalog_writer(
    path: Path, *, vfs: str | None = None, allows_large_pages: bool = False
) -> apsw.Connection:
    """Open the catalog for its single writer, creating or migrating it if necessary. Raises `UnknownFormat`.

    `allows_large_pages` says that the store may use `objstore.model.features.LARGE_PAGES`.
    """
    is_large = allows_large_pages and gains_from_large_pages(path.parent)
    connection = open_writer(
        path,
        application_id=APPLICATION_ID,
        cache_kib=WRITER_CACHE_KIB,
        vfs=vfs,
        page_bytes=HARD_DISK_PAGE_BYTES if is_large else PAGE_BYTES,
    )
    try:
        connection.pragma("cache_spill", -WRITER_SPILL_KIB)
        connection.pragma("recursive_triggers", "ON")  # A replaced row must release its pieces.
        migrate(connection, path, FORMAT)
    except BaseException:
        connection.close()
        raise
    return connection


def gains_from_large_pages(directory: Path) -> bool:
    try:
        is_large = space_of(directory).total_bytes >= HARD_DISK_BYTES_MIN
    except OSError:
        return False
    return is_large and is_on_hard_disks(directory)


def open_catalog_reader(
    path: Path, *, cache_kib: int = READER_CACHE_KIB, vfs: str | None = None
) -> apsw.Connection:
    """Open an existing catalog for reading, from any process on this machine."""
    connection = open_reader(path, cache_kib=cache_kib, vfs=vfs)
    found = connection.pragma("user_version")
    if not FORMAT.version <= found <= FORMAT.newest:
        connection.close()
        # The first format has the number 1, and is set in the transaction that creates the tables.
        cause = "was written by a newer version" if found else "has no tables yet"
        raise UnknownFormat(f"the catalog {cause}", version=int(found))
    return connection


def identity_of(path: Path) -> FileIdentity:
    """Return the current inode numbers of a catalog's database, WAL and WAL index. Raises `OSError` if a file is missing.

    A caller compares them with earlier values to detect that the open files were deleted or replaced, for example when a
    directory was wiped. The WAL is included because a database without its WAL looks like an older state.
    """
    names = path, Path(f"{path}-wal"), Path(f"{path}-shm")
    return tuple((status.st_dev, status.st_ino) for status in map(os.stat, names))
