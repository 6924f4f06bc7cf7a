"""The file `catalog.sqlite`: creating, migrating, and opening it for its writer or for readers."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import Final

import apsw

from objstore.model.errors import UnknownFormat
from objstore.sqlite.file import open_reader, open_writer
from objstore.sqlite.format import FileFormat, bring_up

__all__ = [
    "BASE_FORMAT",
    "CATALOG_FILE_NAME",
    "CHANGES_FORMAT",
    "FORMAT",
    "FORMAT_VERSION",
    "SETTINGS_FORMAT",
    "FileIdentity",
    "identity_of",
    "open_catalog_reader",
    "open_catalog_writer",
]

FileIdentity = tuple[tuple[int, int], ...]
"""Device and inode of a database, its WAL and its index."""

CATALOG_FILE_NAME: Final = "catalog.sqlite"
APPLICATION_ID: Final = 0x6F626A63
"""`objc`, shown by file(1) and checked at every start."""
BASE_FORMAT: Final = 1
"""The format of a new file, in `user_version`."""
SETTINGS_FORMAT: Final = 2
"""Adds the tables `settings` and `due`. A file gets it with the first row of either."""
CHANGES_FORMAT: Final = 3
"""Adds the tables of the change log and the restore window. A file gets it with the first row of any."""
FORMAT_VERSION: Final = CHANGES_FORMAT
"""The newest format. A file of a later one is refused."""


def _schema(version: int) -> str:
    """Return the statements that `objstore.metadata.sqlite.schema` generated for a format."""
    return Path(__file__).with_name(f"catalog-{version}.sql").read_text(encoding="utf-8")


FORMAT: Final = FileFormat(
    "the catalog",
    BASE_FORMAT,
    create=partial(_schema, BASE_FORMAT),
    extensions={number: partial(_schema, number) for number in (SETTINGS_FORMAT, CHANGES_FORMAT)},
)
WRITER_CACHE_KIB: Final = 4 * 1024
"""Small, because SQLite scans the whole cache in every commit, and most written pages are never read again."""
WRITER_SPILL_KIB: Final = 32 * 1024
"""A transaction keeps this much in memory, so that applying a batch writes nothing before COMMIT."""
READER_CACHE_KIB: Final = 2 * 1024
"""Every process has a reader of each file, and every commit empties its cache. The kernel caches the file for all of them."""


def open_catalog_writer(path: Path, *, vfs: str | None = None) -> apsw.Connection:
    """Open the catalogue for its one writer, created or migrated if need be; raise `UnknownFormat`."""
    connection = open_writer(
        path, application_id=APPLICATION_ID, cache_kib=WRITER_CACHE_KIB, vfs=vfs
    )
    try:
        connection.pragma("cache_spill", -WRITER_SPILL_KIB)
        bring_up(connection, path, FORMAT)
    except BaseException:
        connection.close()
        raise
    return connection


def open_catalog_reader(path: Path) -> apsw.Connection:
    """Open the catalogue for reading, from any process of this machine; the file must be there."""
    connection = open_reader(path, cache_kib=READER_CACHE_KIB)
    found = connection.pragma("user_version")
    if not FORMAT.version <= found <= FORMAT.newest:
        connection.close()
        age = "a newer" if found > FORMAT.version else "an older"
        raise UnknownFormat(f"the catalog was written by {age} version", version=int(found))
    return connection


def identity_of(path: Path) -> FileIdentity:
    """Return which files the name of an open catalogue leads to; raise `OSError` where one of them is missing.

    In a directory that was wiped a name may lead to other files than those that are open, or to some of them: a database
    without its WAL looks like an older state.
    """
    names = (f"{path}{suffix}" for suffix in ("", "-wal", "-shm"))
    return tuple((status.st_dev, status.st_ino) for status in map(os.stat, names))
