"""The journal: a SQLite file that records what the importer wrote, and a scratch file with the listings of the current pass."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple, cast

import apsw

from objstore.importer.records import Attributes, Claim, Version
from objstore.model.startup import StartupError

__all__ = ["Journal", "Side", "Work", "open_journal"]

Side = Literal["listed", "present", "large_listed"]
"""The listing of the source, that of the destination, or the source's versions of the large keys, which outlast a pass."""

_FORMAT: Final = "1"
_VERSION: Final = "key, version_id, mtime, size, etag, is_marker, source_id"
_LISTING: Final = f"{_VERSION}, is_latest, tags, lock, obstacle"
_SCHEMA: Final = f"""
CREATE TABLE IF NOT EXISTS notes (name PRIMARY KEY, value) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS uploads (upload_id, bucket, key);
CREATE TABLE IF NOT EXISTS suspects (bucket, key, PRIMARY KEY (bucket, key)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS claims (
    bucket, {_VERSION}, stored_mtime, stored_etag, tags, lock, is_done,
    PRIMARY KEY (bucket, key, version_id, stored_mtime)) WITHOUT ROWID;
CREATE TABLE scratch.listed (bucket, position, {_LISTING}, PRIMARY KEY (bucket, key, version_id)) WITHOUT ROWID;
CREATE TABLE scratch.present (bucket, position, {_LISTING}, PRIMARY KEY (bucket, key, version_id)) WITHOUT ROWID;
CREATE TABLE scratch.work (bucket, key, versions, bytes, PRIMARY KEY (bucket, key)) WITHOUT ROWID;
CREATE TABLE scratch.large_listed (bucket, position, {_LISTING}, PRIMARY KEY (bucket, key, version_id)) WITHOUT ROWID;
CREATE TABLE scratch.large_work (bucket, key, versions, bytes, PRIMARY KEY (bucket, key)) WITHOUT ROWID;
"""
_SAME: Final = "(c.bucket, c.key, c.version_id) = (v.bucket, v.key, v.version_id)"
_UNCOPIED: Final = f"""
INSERT INTO work SELECT bucket, key, count(*), sum(size) FROM listed v WHERE bucket = :bucket AND NOT EXISTS (
    SELECT 1 FROM claims c WHERE {_SAME} AND is_done
        AND (c.mtime, c.size, c.etag, c.source_id) = (v.mtime, v.size, v.etag, v.source_id))
GROUP BY key"""
_OTHERWISE_CHANGED: Final = f"""
INSERT OR IGNORE INTO work SELECT bucket, key, 0, 0 FROM claims c WHERE bucket = :bucket AND (:everything
    OR NOT EXISTS (SELECT 1 FROM listed v WHERE {_SAME}
        AND coalesce(v.tags, c.tags) = c.tags AND coalesce(v.lock, c.lock) = c.lock)
    OR :has_listing AND NOT EXISTS (SELECT 1 FROM present v WHERE {_SAME} AND v.etag = c.stored_etag
        AND v.size = c.size AND (v.version_id != 'null' OR v.mtime / 1000 <= c.stored_mtime / 1000)));
INSERT OR IGNORE INTO work SELECT bucket, key, 0, 0 FROM suspects WHERE bucket = :bucket"""
_SPLIT_LARGE: Final = """
DELETE FROM large_work WHERE bucket = :bucket;
DELETE FROM large_listed WHERE bucket = :bucket;
INSERT INTO large_work SELECT * FROM work WHERE bucket = :bucket AND bytes >= :size;
INSERT INTO large_listed SELECT v.* FROM large_work w CROSS JOIN listed v USING (bucket, key) WHERE w.bucket = :bucket;
DELETE FROM work WHERE bucket = :bucket AND bytes >= :size"""
_ALL_KEYS: Final = """
INSERT INTO work SELECT bucket, key, count(*), sum(size) FROM listed WHERE bucket = :bucket GROUP BY key;
INSERT OR IGNORE INTO work SELECT bucket, key, 0, 0 FROM present WHERE bucket = :bucket"""
_MISSING_BYTES: Final = """
SELECT total(size) FROM work CROSS JOIN listed v USING (bucket, key) WHERE size > ? AND size <= ? AND NOT EXISTS (
    SELECT 1 FROM present p WHERE (p.bucket, p.key, p.version_id, p.size) = (v.bucket, v.key, v.version_id, v.size))
AND (version_id != 'null' OR NOT EXISTS (SELECT 1 FROM present p WHERE (p.bucket, p.key, p.etag) = (v.bucket, v.key, v.etag)))"""


class Work(NamedTuple):
    """A queued key, its share of the backlog, and its versions at the source."""

    key: bytes
    versions: int
    size: int
    listed: list[Version]


@contextmanager
def open_journal(path: Path, subject: str) -> Iterator[Journal]:
    """Open or create the journal of the import `subject`, and lock it. Raises `StartupError`."""
    scratch = path.with_name(f"{path.name}-listing")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise _unwritable(path, error.strerror) from error
    try:
        with closing(apsw.Connection(str(path))) as connection:
            journal = Journal(connection)
            journal.prepare(scratch, subject)
            try:
                yield journal
            finally:
                scratch.unlink(missing_ok=True)
                journal.commit()
    except apsw.BusyError as error:
        raise StartupError(
            f"another import is using the journal {path}", next_step="stop that import first"
        ) from error
    except (apsw.CantOpenError, apsw.ReadOnlyError) as error:
        raise _unwritable(path, error) from error
    except apsw.Error as error:
        raise StartupError(
            f"the journal {path} cannot be used: {error}",
            next_step="check the free space, or move the journal away to begin a new one",
        ) from error


def _unwritable(path: Path, cause: object) -> StartupError:
    return StartupError(
        f"the journal {path} cannot be written: {cause}",
        next_step="name a writable file with `import --journal FILE`; in a container, put it on a volume",
    )


class Journal:
    """One transaction is always open. Changes survive the end of the process once `commit` or `flush` has returned."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._connection = connection
        self._run = connection.execute
        self._position = 0
        self._commits = 0

    def prepare(self, scratch: Path, subject: str) -> None:
        self._run("PRAGMA locking_mode = EXCLUSIVE")
        self._run("PRAGMA temp_store = MEMORY")  # A read-only container has no temporary directory.
        tables = [name for (name,) in self._run("SELECT name FROM sqlite_schema")]
        if tables and ("claims" not in tables or self.note("import") != f"{_FORMAT} {subject}"):
            raise StartupError(
                "the journal belongs to another source, destination or program",
                next_step="move the journal away, or name another file with `import --journal FILE`",
            )
        self._run(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; BEGIN EXCLUSIVE; COMMIT"
        ).fetchall()
        scratch.unlink(missing_ok=True)
        self._run("ATTACH ? AS scratch", (str(scratch),))
        self._run("PRAGMA scratch.journal_mode = OFF; PRAGMA scratch.synchronous = OFF").fetchall()
        self._run(f"BEGIN; {_SCHEMA}")
        self.set_note("import", f"{_FORMAT} {subject}")

    def commit(self) -> None:
        if self._connection.in_transaction:
            self._run("COMMIT; BEGIN")
        self._commits += 1

    async def flush(self) -> None:
        """Commit together with the other tasks that are ready to run."""
        commits = self._commits
        await asyncio.sleep(0)
        if commits == self._commits:
            self.commit()

    def note(self, name: str) -> str | None:
        value: str | None = self._run("SELECT value FROM notes WHERE name = ?", (name,)).get
        return value

    def set_note(self, name: str, value: str) -> None:
        self._run("INSERT OR REPLACE INTO notes VALUES (?, ?)", (name, value))
        self.commit()

    def notes(self, prefix: str) -> dict[str, str]:
        """Return the notes whose names start with a prefix, by the rest of their names."""
        query = "SELECT name, value FROM notes WHERE substr(name, 1, ?) = ?"
        rows: Iterable[Any] = self._run(query, (len(prefix), prefix))
        return {name.removeprefix(prefix): value for name, value in rows}

    def remove_note(self, name: str) -> None:
        self._run("DELETE FROM notes WHERE name = ?", (name,))
        self.commit()

    def forget_bucket(self, bucket: str) -> None:
        self._run("DELETE FROM claims WHERE bucket = ?", (bucket,))
        self._run("DELETE FROM suspects WHERE bucket = ?", (bucket,))
        self._run("DELETE FROM notes WHERE name GLOB ?", (f"bucket/{bucket}/*",))

    def add_upload(self, bucket: str, key: bytes, upload_id: str) -> None:
        self._run("INSERT INTO uploads VALUES (?, ?, ?)", (upload_id, bucket, key))
        self.commit()

    def remove_upload(self, upload_id: str) -> None:
        self._run("DELETE FROM uploads WHERE upload_id = ?", (upload_id,))

    def uploads(self) -> list[Any]:
        """Return the bucket, key and ID of each unfinished multipart upload."""
        return self._run("SELECT bucket, key, upload_id FROM uploads").fetchall()

    def claims(self, bucket: str, key: bytes) -> list[Claim]:
        rows: Iterable[Any] = self._run(
            "SELECT * FROM claims WHERE bucket = ? AND key = ?", (bucket, key)
        )
        return [
            Claim(Version(*row[1:8]), row[8], row[9], Attributes(row[10], row[11]), row[12])
            for row in rows
        ]

    def save(self, bucket: str, claim: Claim) -> None:
        """Record a claim. A finished one supersedes the others with its version ID."""
        if claim.is_done:
            self.release(bucket, claim.version)
        stored = claim.stored_mtime, claim.stored_etag, *claim.attributes, claim.is_done
        self._run(
            f"REPLACE INTO claims VALUES (?{', ?' * 12})", (bucket, *claim.version[:7], *stored)
        )

    def release(self, bucket: str, version: Version) -> None:
        self._run(
            "DELETE FROM claims WHERE bucket = ? AND key = ? AND version_id = ?",
            (bucket, version.key, version.version_id),
        )

    def add_suspect(self, bucket: str, key: bytes) -> None:
        """Record that a verification found a difference, so that passes no longer trust the key's claims."""
        self._run("REPLACE INTO suspects VALUES (?, ?)", (bucket, key))

    def remove_suspect(self, bucket: str, key: bytes) -> None:
        self._run("DELETE FROM suspects WHERE bucket = ? AND key = ?", (bucket, key))

    def is_suspect(self, bucket: str, key: bytes) -> bool:
        query = "SELECT 1 FROM suspects WHERE bucket = ? AND key = ?"
        return bool(self._run(query, (bucket, key)).get)

    def clear_listings(self) -> None:
        self._run("DELETE FROM listed; DELETE FROM present; DELETE FROM work")

    def add_listing(self, side: Side, bucket: str, versions: list[Version]) -> None:
        rows = [(bucket, n, *version) for n, version in enumerate(versions, self._position)]
        self._position += len(rows)
        self._connection.executemany(f"REPLACE INTO {side} VALUES (?{', ?' * 12})", rows)

    def drop_listed(self, bucket: str, key: bytes) -> None:
        self._run("DELETE FROM listed WHERE bucket = ? AND key = ?", (bucket, key))

    def history(self, side: Side, bucket: str, key: bytes) -> list[Version]:
        """Return the versions of a key, oldest first. Servers list the newest first, which decides among equal dates."""
        order = "-position" if side == "present" else "is_latest, mtime, -position"
        query = f"SELECT {_LISTING} FROM {side} WHERE bucket = ? AND key = ? ORDER BY {order}"
        return list(map(Version._make, self._run(query, (bucket, key))))

    def has_version_ids(self, bucket: str) -> bool:
        query = "SELECT 1 FROM listed WHERE bucket = ? AND version_id != 'null' LIMIT 1"
        return bool(self._run(query, (bucket,)).get)

    def queue_changed(self, bucket: str, *, has_listing: bool, everything: bool) -> None:
        """Queue the keys for which the listings differ from the claims."""
        values = {"bucket": bucket, "has_listing": has_listing, "everything": everything}
        self._run(f"{_UNCOPIED}; {_OTHERWISE_CHANGED}", values)

    def queue_all(self, bucket: str) -> None:
        self._run(_ALL_KEYS, {"bucket": bucket})

    def backlog(self) -> tuple[int, int]:
        versions, size = self._run("SELECT total(versions), total(bytes) FROM work").get
        return int(versions), int(size)

    def missing_bytes(self, above: int, up_to: int) -> int:
        """Return the bytes of the queued versions in a range of sizes that the destination's listing lacks."""
        return int(self._run(_MISSING_BYTES, (above, up_to)).get)

    def work(self, bucket: str) -> Iterator[Work]:
        return self._queued("work", "listed", bucket)

    def split_large(self, bucket: str, size: int) -> Iterator[Work]:
        """Move the keys with a backlog of at least `size` bytes to a queue that lasts until the next call for this bucket."""
        self._run(_SPLIT_LARGE, {"bucket": bucket, "size": size})
        return self._queued("large_work", "large_listed", bucket)

    def _queued(self, table: str, side: Side, bucket: str) -> Iterator[Work]:
        query = f"SELECT key, versions, bytes FROM {table} WHERE bucket = ? AND key > ? ORDER BY key LIMIT 1000"
        key = b""
        while rows := cast("list[Any]", self._run(query, (bucket, key)).fetchall()):
            for key, versions, size in rows:
                yield Work(key, versions, size, self.history(side, bucket, key))
