"""Format versions of the store's SQLite files: creates new files, migrates older ones and rejects newer ones.

* A migration step upgrades a file by one format and sets the format number in the same transaction. After an interruption, the
  next startup continues with the next step.
* Before the first step, a durable copy of the file is made beside it (`catalog.sqlite.format-1`). The copy stays until a later
  startup finds the file up to date. To downgrade, stop the server and put the copy in place of the file.
* An extension is a later format that rewrites no rows. It is not applied at startup, so that the previous release can still open
  the file. `extend` applies it within the transaction that first needs it, and keeps no copy.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final

import apsw
import structlog
from msgspec import Struct, field

from objstore.model.errors import UnknownFormat, check
from objstore.operating_system import machine
from objstore.sqlite.full_errors import FullErrorTranslator
from objstore.sqlite.opening import sync_directory

__all__ = ["FileFormat", "Step", "extend", "format_of", "migrate"]

_log = structlog.get_logger("objstore.format")

Step = Callable[[apsw.Connection], None]
"""Migrates a database to the next format version. The caller begins and commits the transaction."""
COPY_PAGES: Final = 4096
_PART: Final = ".part"
"""Suffix of a pre-migration copy that is still incomplete."""


class FileFormat(Struct, frozen=True):
    """The format of one kind of database: its current version, its schema and its migrations."""

    noun: str
    version: int
    create: Callable[[], str]
    """A function that returns the SQL to create the schema of a new database."""
    steps: Mapping[int, Step] = field(default_factory=dict)
    """Maps each older format version to the function that migrates a database from that version to the next."""
    extensions: Mapping[int, Callable[[], str]] = field(default_factory=dict)
    """Maps each optional format version, which only adds tables or triggers, to a function that returns the SQL to create them.

    These versions are higher than the field `version`. A database is upgraded to one only when its tables are first needed.
    """

    @property
    def newest(self) -> int:
        """The highest format version that this release can open."""
        return max((self.version, *self.extensions))


def migrate(connection: apsw.Connection, path: Path, target: FileFormat) -> None:
    """Create the schema of a new database, or migrate an older one to the current format version.

    Raises `UnknownFormat` for a newer format, and `apsw.FullError` if there is no space for the pre-migration copy.
    """
    found: int = connection.pragma("user_version")
    if found > target.newest:
        raise UnknownFormat(f"{target.noun} was written by a newer version", version=found)
    if found >= target.version:
        _remove_copies(path)
        return
    if found == 0:
        _commit_step(connection, target.version, lambda new: _run(new, target.create()))
        return
    _back_up(connection, path, found)
    for version in range(found, target.version):
        _log.info("format_changes", file=str(path), to=version + 1)
        _commit_step(connection, version + 1, target.steps[version])
        connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)


def format_of(connection: apsw.Connection) -> int:
    """Return the database's format version (`user_version`), including an uncommitted change on this connection."""
    found: int = connection.execute("PRAGMA user_version").get
    return found


def extend(connection: apsw.Connection, target: FileFormat, version: int) -> None:
    """Upgrade a database to the optional format `version`: create the tables that it lacks, and store the new version number.

    The caller must have a transaction open.
    """
    check(connection.in_transaction, "a format is extended outside a transaction")
    for missing in range(format_of(connection) + 1, version + 1):
        _run(connection, target.extensions[missing]())
        connection.execute(f"PRAGMA user_version={missing}", can_cache=False)


def _commit_step(connection: apsw.Connection, version: int, step: Step) -> None:
    connection.execute("BEGIN IMMEDIATE")
    try:
        step(connection)
        connection.execute(f"PRAGMA user_version={version}")
        connection.execute("COMMIT")
    except BaseException:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
        raise


def _run(connection: apsw.Connection, statements: str) -> None:
    connection.execute(statements).fetchall()


def _copies(path: Path) -> list[Path]:
    return list(path.parent.glob(f"{path.name}.format-*"))


def _remove_copies(path: Path) -> None:
    for copy in _copies(path):
        copy.unlink(missing_ok=True)


def _back_up(connection: apsw.Connection, path: Path, found: int) -> None:
    """Durably copy the database before it is migrated from format version `found`.

    If an earlier, interrupted startup left a complete copy, that copy is kept and no new one is made.
    """
    if all(copy.name.endswith(_PART) for copy in _copies(path)):
        _log.info("format_copied", file=str(path), format=found)
        _copy(connection, path.with_name(f"{path.name}.format-{found}"))
    sync_directory(path.parent)


def _copy(connection: apsw.Connection, copy: Path) -> None:
    part = copy.with_name(f"{copy.name}{_PART}")
    part.unlink(missing_ok=True)
    try:
        os.close(machine.open_file(part, os.O_CREAT | os.O_EXCL, stat.S_IRUSR | stat.S_IWUSR))
        with closing(apsw.Connection(str(part))) as target, FullErrorTranslator(target):
            target.pragma("fullfsync", "ON")
            target.pragma("locking_mode", "EXCLUSIVE")  # It then needs no shared memory map.
            with target.backup("main", connection, "main") as backup:
                while not backup.done:
                    backup.step(COPY_PAGES)
            # Leave WAL mode, so that the copy is a single file that a rename can restore.
            target.pragma("journal_mode", "DELETE")
    except BaseException:
        part.unlink(missing_ok=True)
        raise
    part.rename(copy)
