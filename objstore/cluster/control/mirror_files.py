"""The files of an etcd mirror: the one that serves reads, and copies on other drives.

A change is queued for the copies as soon as the first file has it, and so before it is acknowledged. A copy is therefore never
ahead of that file, and has every acknowledged change once its queue is written. Nothing waits for a copy until it takes over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import closing, suppress
from math import inf
from pathlib import Path
from time import monotonic
from typing import Final, TypeVar, cast

import apsw
from msgspec.msgpack import encode

from objstore import timeouts
from objstore.cluster.control.cluster_id import RECOVERIES_KEY, RESTORED_KEY
from objstore.cluster.control.lineage import REPAIRS, SESSIONS, STAMPS, ControlDump
from objstore.cluster.control.mirror_messages import Position
from objstore.cluster.control.reader import WATCH_ROWS_MAX, ControlReader
from objstore.cluster.control.replica import ControlReplica
from objstore.cluster.control.store import CLUSTER_KEY, Change, Item
from objstore.model.errors import CorruptRecord, DriveUnavailable, HistoryForgotten, Unavailable
from objstore.survey import attempt

__all__ = ["MirrorFiles"]

T = TypeVar("T")

_CACHED_MAX: Final = 128
_CACHED_BYTES_MAX: Final = 4096


class MirrorFiles:
    """The caller must not run two of the async methods at the same time."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._replica = ControlReplica(str(path.parent), path)
        self.reader = ControlReader(path)
        self._copies: dict[Path, ControlReplica] = {}
        self._writing_since_s = inf
        self._reads_copy = False
        self._results: dict[object, object] | None = None
        """Small results since the last write, which periodic jobs ask for again. None while the file may be changing."""

    def close(self) -> None:
        self.reader.close()
        for replica in (self._replica, *self._copies.values()):
            replica.close()

    @property
    def has_failed(self) -> bool:
        """Whether the last write to the first file failed."""
        return self._replica.failure is not None

    @property
    def is_full(self) -> bool:
        return self._replica.is_full

    def successor(self, avoided: Collection[Path]) -> Path | None:
        """Return a complete copy if a write to the first file stalls. The drive judge's verdict, `avoided`, shortens the wait."""
        idle = (path for path, one in self._copies.items() if one.is_idle and path not in avoided)
        limit_s = 0.0 if self._path in avoided else timeouts.current.mirror_stall_s
        return next(idle, None) if monotonic() > self._writing_since_s + limit_s else None

    def failed(self) -> list[Path]:
        files = {self._path: self._replica, **self._copies}
        return [path for path, replica in files.items() if replica.failure is not None]

    def read(self, query: Callable[[ControlReader], T]) -> T:
        """Run a query. If the first file's drive has failed, a complete copy serves reads until `move_to`."""
        try:
            return query(self.reader)
        # SQLite reports EIO from a read as corruption.
        except (apsw.IOError, apsw.CantOpenError, apsw.CorruptError) as error:
            self._replica.failure = self._replica.failure or error
            for path, replica in self._copies.items():
                if replica.is_idle:
                    with suppress(apsw.Error):
                        reader = ControlReader(path)
                        self.reader.close()
                        self.reader, self._reads_copy = reader, True
                        return query(reader)
            raise

    def dump(self) -> ControlDump:
        return self.read(_dump)

    @property
    def cluster(self) -> str:
        """The ID of the cluster whose data the mirror holds; empty if it has none yet."""
        item = self.get(CLUSTER_KEY)
        return "" if item is None else item.value.decode()

    def get(self, key: str) -> Item | None:
        return self._cached(key, lambda reader: reader.get(key))

    def revision(self) -> int:
        return self._cached(None, ControlReader.revision)

    def items(self, prefix: str, after: str, limit: int) -> Sequence[Item]:
        name = prefix, after, limit
        return self._cached(name, lambda reader: reader.list(prefix, after=after, limit=limit))[:]

    def _cached(self, name: object, query: Callable[[ControlReader], T]) -> T:
        if (results := self._results) is None:
            return self.read(query)
        if name in results:
            return cast("T", results[name])
        result = self.read(query)
        if len(results) < _CACHED_MAX and len(encode((name, result))) <= _CACHED_BYTES_MAX:
            results[name] = result
        return result

    def sessions(self) -> dict[str, int]:
        return {item.key: item.revision for item in self.reader.list(SESSIONS, after="", limit=0)}

    def position(self) -> Position:
        if not self.cluster or self.reader.get(RESTORED_KEY) is not None:
            return Position()
        recoveries = self.reader.get(RECOVERIES_KEY)
        return Position(
            0 if recoveries is None else int(recoveries.value),
            len(self.reader.list(REPAIRS, after="", limit=0)),
            self.reader.revision(),
        )

    def dump_or_placeholder(self) -> ControlDump:
        """Return a dump of the etcd mirror. If the mirror is corrupt, return a placeholder that only names the cluster."""
        try:
            return self.dump()
        except CorruptRecord:
            items = [Item(CLUSTER_KEY, self.cluster.encode(), 0), Item(RESTORED_KEY, b"0", 0)]
            return ControlDump.of(0, items)

    def changes_after(self, after: int) -> list[Change] | None:
        """Return the changes and markers after a revision, or None if they are forgotten or too many."""
        with suppress(HistoryForgotten):
            changes = [*self.reader.changes("", after_revision=after)]
            if len(changes) < WATCH_ROWS_MAX:
                stamps = self.reader.list(STAMPS, after="", limit=0)
                changes += [
                    Change(s.key, s.value, s.revision) for s in stamps if s.revision > after
                ]
                changes.sort(key=lambda change: change.revision)
                return changes
        return None

    async def append(self, changes: Sequence[Change]) -> None:
        await self._write(lambda replica: replica.append(*changes))

    async def replace(self, dump: ControlDump) -> None:
        await self._write(lambda replica: replica.load_dump(dump.items, dump.revision))

    async def _write(self, write: Callable[[ControlReplica], Awaitable[None]]) -> None:
        if self._reads_copy:
            raise DriveUnavailable("the mirror's drive has failed")
        self._writing_since_s, self._results = monotonic(), None
        try:
            await write(self._replica)
        except asyncio.CancelledError:
            self._copy(write)  # The write to the first file goes on too.
            raise
        finally:
            self._writing_since_s = inf
        self._results = {}
        self._copy(write)

    def _copy(self, write: Callable[[ControlReplica], Awaitable[None]]) -> None:
        for replica in self._copies.values():
            if replica.failure is None:
                write(replica)

    def keep_copies(self, paths: Collection[Path]) -> list[Path]:
        """Close the copies that are not in `paths` or have failed. Return the paths that have no copy."""
        for path, replica in list(self._copies.items()):
            if path not in paths or replica.failure is not None:
                _abandon(self._copies.pop(path))
        return [path for path in paths if path not in self._copies]

    async def add_copy(self, path: Path) -> None:
        """Raises `apsw.Error`, `OSError` or `CorruptRecord`. The copy is written in the background."""
        known = self.dump()
        replica = self._copies[path] = await asyncio.to_thread(_open, path)
        replica.load_dump(known.items, known.revision)

    async def move_to(
        self, path: Path, fetch: Callable[[], Awaitable[ControlDump]], reached: Position
    ) -> None:
        """Make `path` the first file. If no file is readable, it gets what `fetch` returns, unless that is before `reached`."""
        self._results = None
        known = await self._readable() or _reopened([path, self._path], reached)
        if known is None and _is_before(known := await fetch(), reached):
            raise Unavailable("the mirror cannot be read, and etcd lacks some of its changes")
        is_open = path in self._copies
        replica = self._copies.pop(path) if is_open else await asyncio.to_thread(_open, path)
        try:
            await replica.load_dump(known.items, known.revision)
            reader = ControlReader(path)
        except BaseException:
            replica.close()
            raise
        self.reader.close()
        _abandon(self._replica)
        self._path, self._replica, self.reader = path, replica, reader
        self._reads_copy = False

    async def _readable(self) -> ControlDump | None:
        """Prefer a copy, because the first file is being given up."""
        for path, replica in self._copies.items():
            with suppress(DriveUnavailable, TimeoutError, apsw.Error, CorruptRecord):
                async with asyncio.timeout(timeouts.current.mirror_stall_s):
                    await replica.flush()
                with closing(ControlReader(path)) as reader:
                    return _dump(reader)
        with suppress(apsw.Error, CorruptRecord):
            return self.dump()
        return None


def _reopened(paths: Sequence[Path], reached: Position) -> ControlDump | None:
    """Read a file whose drive has failed and returned, if it is still complete."""
    for path in paths:
        with suppress(apsw.Error, CorruptRecord, OSError), closing(ControlReader(path)) as reader:
            if reached.revision and not _is_before(found := _dump(reader), reached):
                return found
    return None


def _is_before(dump: ControlDump, reached: Position) -> bool:
    """An etcd that is still being filled has no history, and so is before every mirror that has one."""
    if not dump.has_history:
        return reached.revision > 0
    repairs = sum(key.startswith(REPAIRS) for key in dump.items)
    return (dump.recoveries, repairs, dump.revision) < reached.order


def _dump(reader: ControlReader) -> ControlDump:
    while True:
        revision = reader.revision()
        items = reader.list("", after="", limit=0)
        if revision == reader.revision():
            return ControlDump.of(revision, items)


def _open(path: Path) -> ControlReplica:
    """Open a file that is about to be overwritten. A damaged one is replaced."""
    try:
        return attempt(path, lambda: ControlReplica(str(path.parent), path), ControlReplica.close)
    except (apsw.CorruptError, apsw.NotADBError):
        for suffix in ("", "-wal", "-shm"):
            Path(f"{path}{suffix}").unlink(missing_ok=True)
        return ControlReplica(str(path.parent), path)


def _abandon(replica: ControlReplica) -> None:
    """Close a file without writing to its drive."""
    replica.failure = replica.failure or DriveUnavailable("the mirror has left this drive")
    replica.close()
