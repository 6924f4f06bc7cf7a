"""Read access to a control store's SQLite file, from any process on the machine.

Reads see only durable data, and verify the checksums of the rows that they return.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

import xxhash

from objstore.cluster.control.store import Change, Item
from objstore.model.errors import CorruptRecord, HistoryForgotten
from objstore.sqlite.opening import open_reader

__all__ = [
    "CACHE_KIB",
    "DUMP_KEY",
    "KEY_END",
    "WATCH_ROWS_MAX",
    "ControlReader",
    "digest_of",
    "verified_change",
    "verified_item",
]

CACHE_KIB: Final = 2 * 1024
WATCH_ROWS_MAX: Final = 1_000
KEY_END: Final = "\x7f"
"""A character that sorts after every character of a key (printable ASCII). It is the upper bound of prefix scans."""

DUMP_KEY: Final = ""
"""Key of the change history row which records that the file was loaded from a full copy of the store, and at which revision."""


class ControlReader:
    """A read-only connection to a control store's SQLite file. Use it from one thread at a time."""

    def __init__(self, path: Path) -> None:
        self._connection = open_reader(path, cache_kib=CACHE_KIB)

    def close(self) -> None:
        self._connection.close()

    def revision(self) -> int:
        """Return the revision of the last change, 0 before the first."""
        last: int = self._connection.execute("SELECT coalesce(max(revision), 0) FROM changes").get
        return last

    def get(self, key: str) -> Item | None:
        row: Any = self._connection.execute(
            "SELECT key, value, revision, digest FROM items WHERE key=?", (key,)
        ).fetchone()
        return None if row is None else verified_item(*row)

    def list(self, prefix: str, *, after: str, limit: int) -> Sequence[Item]:
        """Return the items under a prefix in key order, starting after the key `after`. A `limit` of 0 returns all."""
        rows: Iterable[Any] = self._connection.execute(
            "SELECT key, value, revision, digest FROM items "
            "WHERE key>=? AND key>? AND key<? ORDER BY key LIMIT ?",
            (prefix, after, prefix + KEY_END, limit or -1),
        ).fetchall()
        return [verified_item(*row) for row in rows]

    def changes(self, prefix: str, *, after_revision: int) -> Sequence[Change]:
        """Return a batch of the changes under `prefix` after `after_revision`. Raises `HistoryForgotten` if some were pruned."""
        first: Any = self._connection.execute(
            "SELECT revision, key FROM changes ORDER BY revision LIMIT 1"
        ).fetchone()
        if first is not None and after_revision + (first[1] != DUMP_KEY) < first[0]:
            raise HistoryForgotten(revision=after_revision)
        rows: Iterable[Any] = self._connection.execute(
            "SELECT revision, key, value, digest FROM changes "
            "WHERE revision>? AND key>=? AND key<? ORDER BY revision LIMIT ?",
            (after_revision, prefix, prefix + KEY_END, WATCH_ROWS_MAX),
        ).fetchall()
        return [verified_change(*row) for row in rows]

    def last_change(self, prefix: str, *, after_revision: int) -> int:
        """Return the revision of the last change under a key prefix, or 0 if there is none after `after_revision`.

        Overwriting the file with a full copy of the store counts as a change under every prefix.
        """
        last: int | None = self._connection.execute(
            "SELECT revision FROM changes WHERE revision>? AND (key=? OR key>=? AND key<?) "
            "ORDER BY revision DESC LIMIT 1",
            (after_revision, DUMP_KEY, prefix, prefix + KEY_END),
        ).get
        return last or 0


def digest_of(key: str, value: bytes | None) -> bytes:
    """Return the checksum that is stored with a key and its value. `value` is None for a delete."""
    marked = b"-" if value is None else b"+" + value
    return xxhash.xxh3_64_digest(key.encode("ascii") + b"\x00" + marked)


def verified_item(key: str, value: bytes, revision: int, digest: bytes) -> Item:
    _verify(key, value, digest)
    return Item(key, value, revision)


def verified_change(revision: int, key: str, value: bytes | None, digest: bytes) -> Change:
    _verify(key, value, digest)
    return Change(key, value, revision)


def _verify(key: str, value: bytes | None, digest: bytes) -> None:
    if digest_of(key, value) != digest:
        raise CorruptRecord("a control store record does not match its checksum", key=key)
