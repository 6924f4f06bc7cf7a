"""Write access to a control store's SQLite file: the schema, transactions, history pruning and checkpoints.

The standalone store, the replicas of a replicated store and the etcd mirror all write their files through `ControlWriter`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, TypeVar

import apsw

from objstore.cluster.control.reader import CACHE_KIB, digest_of, verified_change, verified_item
from objstore.cluster.control.store import Change, Item
from objstore.model.limits import MIB
from objstore.sqlite.ballast import BallastFile, open_with_ballast
from objstore.sqlite.format_versions import FileFormat, migrate
from objstore.sqlite.full_errors import FullErrorTranslator
from objstore.sqlite.opening import PAGE_BYTES, close_writer, open_writer, wal_size_bytes

__all__ = [
    "FORMAT",
    "PRUNE_EVERY",
    "ControlWriter",
    "is_large",
    "open_control_writer",
    "prune_point",
]

T = TypeVar("T")

APPLICATION_ID: Final = 0x6F626A74
HISTORY_BYTES: Final = 16 * MIB
"""The maximum total size of the values in the change history, so that hourly metrics records do not fill the drive."""
LARGE_BYTES: Final = 16 * 1024
"""The value size above which a write also prunes the change history to `HISTORY_BYTES`. Smaller writes skip that check."""
PRUNE_EVERY: Final = 1_000
"""The number of revisions between two prunings of the control store's change history."""
CHECKPOINT_BYTES: Final = MIB
TRUNCATE_BYTES: Final = 4 * MIB
"""The WAL size above which a checkpoint truncates the WAL. A smaller WAL stays allocated, to be reused if the drive fills up."""
BALLAST_BYTES: Final = MIB
"""The disk space held in reserve, so that the server can still start and delete buckets when other data fills the drive."""

_SCHEMA: Final = """
CREATE TABLE items (
    key TEXT NOT NULL PRIMARY KEY, value BLOB NOT NULL, revision INTEGER NOT NULL, digest BLOB NOT NULL
) WITHOUT ROWID, STRICT;
CREATE TABLE changes (
    revision INTEGER NOT NULL PRIMARY KEY, key TEXT NOT NULL, value BLOB, digest BLOB NOT NULL
) STRICT;
"""
FORMAT: Final = FileFormat("the control store", 1, create=lambda: _SCHEMA)


class ControlWriter:
    """The only write connection to a control store's SQLite file. Its methods block; call them from one thread at a time."""

    def __init__(self, path: Path, *, history_count: int) -> None:
        self._history_count = history_count
        self._ballast = BallastFile(path, BALLAST_BYTES)
        try:
            self._connection = open_with_ballast(self._ballast, lambda: open_control_writer(path))
        except BaseException:
            self._ballast.close()
            raise
        self._full_errors = FullErrorTranslator(self._connection)
        self._wal_bytes = wal_size_bytes(self._connection)
        self._pruned_at = 0
        self._connection.set_wal_hook(self._on_wal)

    def close(self, *, checkpoint: bool) -> None:
        """Close the file. After an I/O error, pass `checkpoint=False` so that nothing more is written to it."""
        with suppress(apsw.Error):
            if checkpoint:
                self._checkpoint(truncate=True)
        with suppress(apsw.Error):
            close_writer(self._connection)
        self._ballast.close()

    def transact(self, write: Callable[[], T]) -> T:
        """Run `write` in a transaction, and return its result after the fsync.

        On a full drive, checkpoint the WAL and shrink the ballast file (reserved space) until the write fits. If this raises
        `apsw.FullError`, nothing was written and the database is still usable. After any other error the outcome is unknown.
        """
        while True:
            try:
                result = self._commit(write)
                break
            except apsw.FullError:
                if not self._free_space():
                    raise
        if self._wal_bytes > CHECKPOINT_BYTES:
            self._checkpoint(truncate=self._wal_bytes > TRUNCATE_BYTES)
        self._ballast.allocate_if_due()
        return result

    def revision(self) -> int:
        """Return the revision of the last change, or 0. It is read from the newest history row, which is never pruned."""
        last: int = self._connection.execute("SELECT coalesce(max(revision), 0) FROM changes").get
        return last

    def revision_of(self, key: str) -> int:
        """Return the revision of an item, or 0 if it does not exist."""
        query = "SELECT revision FROM items WHERE key=?"
        return self._connection.execute(query, (key,)).get or 0

    def items(self) -> dict[str, Item]:
        """Return all items. Raises `CorruptRecord`."""
        query = "SELECT key, value, revision, digest FROM items"
        rows: Sequence[Any] = self._connection.execute(query).fetchall()
        return {row[0]: verified_item(*row) for row in rows}

    def history(self) -> list[Change]:
        """Return the most recent changes, oldest first. Raises `CorruptRecord`."""
        query = "SELECT revision, key, value, digest FROM changes ORDER BY revision DESC LIMIT ?"
        rows: Sequence[Any] = self._connection.execute(query, (self._history_count,)).fetchall()
        return [verified_change(*row) for row in reversed(rows)]

    def append(self, changes: Sequence[Change]) -> None:
        """Apply changes and add them to the history. Call it inside `transact`."""
        previous = None
        for change in changes:
            # The history has one row per revision. Further changes of that revision only update rollback markers (`lineage`).
            if change.revision != previous:
                self._record(change)
            if change.value is None:
                self._connection.execute("DELETE FROM items WHERE key=?", (change.key,))
            else:
                self._put(Item(change.key, change.value, change.revision))
            previous = change.revision
        # A mirror's revisions can have gaps, because keys outside our prefix also advance etcd's revision.
        last = changes[-1].revision
        if last - self._pruned_at >= PRUNE_EVERY:
            self._prune(last - self._history_count)
            self._pruned_at = last
        if any(is_large(change.value) for change in changes):
            sizes: Sequence[Any] = self._connection.execute(
                "SELECT revision, coalesce(length(value), 0) FROM changes ORDER BY revision DESC"
            ).fetchall()
            self._prune(prune_point(sizes))

    def replace(self, items: Mapping[str, Item], changes: Sequence[Change]) -> None:
        """Overwrite all key-value items and the change history with the given ones. Call it inside `transact`."""
        self._connection.execute("DELETE FROM items")
        self._connection.execute("DELETE FROM changes")
        for item in items.values():
            self._put(item)
        for change in changes:
            self._record(change)

    def _put(self, item: Item) -> None:
        row = (item.key, item.value, item.revision, digest_of(item.key, item.value))
        self._connection.execute("INSERT OR REPLACE INTO items VALUES (?,?,?,?)", row)

    def _record(self, change: Change) -> None:
        row = (change.revision, change.key, change.value, digest_of(change.key, change.value))
        self._connection.execute("INSERT INTO changes VALUES (?,?,?,?)", row)

    def _prune(self, revision: int) -> None:
        self._connection.execute("DELETE FROM changes WHERE revision<=?", (revision,))

    def _commit(self, write: Callable[[], T]) -> T:
        try:
            with self._full_errors:
                self._connection.execute("BEGIN IMMEDIATE")
                result = write()
                self._connection.execute("COMMIT")
        except Exception:
            # Release the write lock, because the file may be opened again.
            with suppress(apsw.Error):
                self._connection.execute("ROLLBACK")
            raise
        return result

    def _free_space(self) -> bool:
        """Free disk space by checkpointing the WAL or else by shrinking the ballast file. Return whether a retry may succeed."""
        if self._wal_bytes:
            self._checkpoint()
            if not self._wal_bytes:
                return True
        return self._ballast.release()

    def _checkpoint(self, *, truncate: bool = False) -> None:
        """Checkpoint the WAL, unless a reader or a full drive prevents that.

        `truncate` is ignored on a full drive, so that the WAL keeps its disk blocks for later writes.
        """
        truncate = truncate and not self._ballast.is_short
        mode = apsw.SQLITE_CHECKPOINT_TRUNCATE if truncate else apsw.SQLITE_CHECKPOINT_RESTART
        full_errors = FullErrorTranslator(self._connection, is_checkpoint=True)
        with suppress(apsw.BusyError, apsw.FullError), full_errors:
            self._connection.wal_checkpoint(mode=mode)
            self._wal_bytes = 0

    def _on_wal(self, _connection: apsw.Connection, _database: str, pages_count: int) -> int:
        self._wal_bytes = pages_count * PAGE_BYTES
        return apsw.SQLITE_OK


def open_control_writer(path: Path) -> apsw.Connection:
    """Open or create a control store file for writing. Raises `UnknownFormat` if a newer release wrote it."""
    connection = open_writer(path, application_id=APPLICATION_ID, cache_kib=CACHE_KIB)
    try:
        migrate(connection, path, FORMAT)
    except BaseException:
        connection.close()
        raise
    return connection


def is_large(value: bytes | None) -> bool:
    """Return whether a value is large enough that the size of the change history must be checked after writing it."""
    return value is not None and len(value) > LARGE_BYTES


def prune_point(sizes: Iterable[tuple[int, int]]) -> int:
    """Return the revision up to which the change history must be deleted to fit `HISTORY_BYTES`, or 0 if it already fits.

    `sizes` has the revision and value size of each change, newest first.
    """
    left = HISTORY_BYTES
    for revision, size in sizes:
        left -= size
        if left < 0:
            return revision
    return 0
