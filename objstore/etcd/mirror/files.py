"""The files of an etcd mirror: the first one, and copies on other drives.

Reads come from memory, which gets a change once the first file has it. Only a file that is found damaged at the start is read
directly, for its intact records, until etcd or a peer replaces its content.

A change is queued for the copies as soon as the first file has it. A copy is therefore never ahead of that file, and has every
change once its queue is written. The mirror does not wait for the copies. A writer that needs them calls `await_copies`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from time import monotonic
from typing import TypeVar

import apsw

from objstore.cluster.control.cluster_id import RECOVERIES_KEY, RESTORED_KEY
from objstore.cluster.control.lineage import REPAIRS, SESSIONS, STAMPS, ControlDump
from objstore.cluster.control.reader import WATCH_ROWS_MAX, ControlReader
from objstore.cluster.control.replica import ControlReplica
from objstore.cluster.control.store import CLUSTER_KEY, Change, Item
from objstore.cluster.folder_io import in_folder
from objstore.etcd.mirror.memory_reader import MemoryReader
from objstore.etcd.mirror.messages import Position
from objstore.model.errors import CorruptRecord, DriveUnavailable, HistoryForgotten, Unavailable
from objstore.runtime import timeouts

__all__ = ["MirrorFiles"]

T = TypeVar("T")


class MirrorFiles:
    """The files of one mirror, and its content in memory.

    The constructor and `close` block. Only one of `append`, `replace` and `move_to` may run at a time.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._replica = ControlReplica(str(path.parent), path)
        self.reader: MemoryReader | ControlReader
        try:
            self.reader = MemoryReader(self._replica.load())
        except (CorruptRecord, apsw.Error, TypeError, ValueError):
            self.reader = ControlReader(path)
        self._copies: dict[Path, ControlReplica] = {}
        self._stalled_copies: set[ControlReplica] = set()
        """The copies that exceeded the time limit in `await_copies`, and have not caught up since."""
        self._writing_since_s = inf

    def close(self) -> None:
        if isinstance(self.reader, ControlReader):
            self.reader.close()
        for replica in (self._replica, *self._copies.values()):
            replica.close()

    async def aclose(self) -> None:
        """Like `close`, but a hung drive keeps only its own file open."""
        if isinstance(self.reader, ControlReader):
            self.reader.close()
        for path, replica in {self._path: self._replica, **self._copies}.items():
            with suppress(TimeoutError):
                await in_folder(path.parent, replica.close)

    @property
    def is_stalled(self) -> bool:
        """Whether the current write to the first file has taken too long."""
        return monotonic() > self._writing_since_s + timeouts.current.mirror_stall_s

    @property
    def has_failed(self) -> bool:
        """Whether the last write to the first file failed."""
        return self._replica.failure is not None

    @property
    def is_full(self) -> bool:
        return self._replica.is_full

    def successor(self, avoided: Collection[Path]) -> Path | None:
        """Return a complete copy that should take over because a write to the first file stalls, or else None.

        The `avoided` files are on slow drives. They never take over, and any pending write to one of them counts as stalled.
        """
        limit_s = 0.0 if self._path in avoided else timeouts.current.mirror_stall_s
        if monotonic() <= self._writing_since_s + limit_s:
            return None
        for path, replica in self._copies.items():
            if replica.is_idle and path not in avoided:
                return path
        return None

    def failed(self) -> list[Path]:
        """Return the paths of the files, including copies, whose last write failed."""
        files = {self._path: self._replica, **self._copies}
        return [path for path, replica in files.items() if replica.failure is not None]

    def read(self, query: Callable[[MemoryReader | ControlReader], T]) -> T:
        """Run a query on the content. An I/O error marks the first file as failed, and is raised."""
        try:
            return query(self.reader)
        # SQLite reports EIO from a read as corruption.
        except (apsw.IOError, apsw.CantOpenError, apsw.CorruptError) as error:
            self._replica.failure = self._replica.failure or error
            raise

    def dump(self) -> ControlDump:
        return self.read(_dump)

    @property
    def cluster(self) -> str:
        """The ID of the cluster whose data the mirror holds; empty if it has none yet."""
        item = self.get(CLUSTER_KEY)
        return "" if item is None else item.value.decode()

    def get(self, key: str) -> Item | None:
        return self.read(lambda reader: reader.get(key))

    def revision(self) -> int:
        return self.read(lambda reader: reader.revision())

    def items(self, prefix: str, after: str, limit: int) -> Sequence[Item]:
        return self.read(lambda reader: reader.list(prefix, after=after, limit=limit))

    def sessions(self) -> dict[str, int]:
        """Return the revision of each session marker, by its key. The markers identify the mirror's history."""
        return {item.key: item.revision for item in self.reader.list(SESSIONS, after="", limit=0)}

    def position(self) -> Position:
        """Return how far the mirror has advanced. It is zero for a blank mirror, and for one that was restored from a backup."""
        if not self.cluster or self.reader.get(RESTORED_KEY) is not None:
            return Position()
        recoveries = self.reader.get(RECOVERIES_KEY)
        return Position(
            recoveries=0 if recoveries is None else int(recoveries.value),
            repairs=len(self.reader.list(REPAIRS, after="", limit=0)),
            revision=self.reader.revision(),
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
                    Change(stamp.key, stamp.value, stamp.revision)
                    for stamp in stamps
                    if stamp.revision > after
                ]
                changes.sort(key=lambda change: change.revision)
                return changes
        return None

    async def append(self, changes: Sequence[Change]) -> None:
        """Write changes to the first file, and then to memory and the copies."""

        def remember() -> None:
            if isinstance(self.reader, MemoryReader):
                self.reader.append(changes)

        await self._write(lambda replica: replica.append(*changes), remember)

    async def replace(self, dump: ControlDump) -> None:
        """Replace the content of the first file, and then that of memory and the copies."""
        remember = partial(self._remember, dump)
        await self._write(lambda replica: replica.load_dump(dump.items, dump.revision), remember)

    def _remember(self, dump: ControlDump) -> None:
        """Serve reads from `dump`. If memory already has the same items, keep it with its history."""
        if isinstance(self.reader, ControlReader):
            self.reader.close()
        elif self.reader.holds(dump):
            return
        self.reader = MemoryReader.of(dump)

    async def _write(
        self, write: Callable[[ControlReplica], Awaitable[None]], remember: Callable[[], None]
    ) -> None:
        """Run `write` on the first file and wait for it. Then call `remember`, and queue `write` for each working copy."""

        def update_memory_and_copies() -> None:
            remember()
            for replica in self._copies.values():
                if replica.failure is None:
                    write(replica)

        self._writing_since_s = monotonic()
        try:
            await write(self._replica)
        except asyncio.CancelledError:
            update_memory_and_copies()  # The write to the first file goes on too.
            raise
        finally:
            self._writing_since_s = inf
        update_memory_and_copies()

    async def await_copies(self) -> None:
        """Wait until most files have the changes that are in memory now. A copy that fails or stalls does not count."""
        working = [replica for replica in self._copies.values() if replica.failure is None]
        self._stalled_copies &= {replica for replica in working if not replica.is_idle}
        counted = [replica for replica in working if replica not in self._stalled_copies]
        may_lack = len(counted) // 2  # The first file and the other copies are then a majority.
        flushes = {replica.flush(): replica for replica in counted if not replica.is_idle}
        pending = set(flushes)
        try:
            async with asyncio.timeout(timeouts.current.mirror_stall_s):
                while pending and len(pending) > may_lack:
                    done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                    may_lack -= sum(flush.exception() is not None for flush in done)
        except TimeoutError:
            self._stalled_copies.update(flushes[flush] for flush in pending)

    def keep_copies(self, paths: Collection[Path]) -> list[Path]:
        """Close the copies that are not in `paths` or have failed. Return the paths that have no copy."""
        for path, replica in list(self._copies.items()):
            if path not in paths or replica.failure is not None:
                _abandon(self._copies.pop(path))
        return [path for path in paths if path not in self._copies]

    async def add_copy(self, path: Path) -> None:
        """Start a copy at `path`, which is written in the background. Raises `apsw.Error`, `OSError` or `CorruptRecord`."""
        if isinstance(self.reader, ControlReader):
            raise CorruptRecord("the mirror is damaged")
        replica = await _open(path)
        self._copies[path] = replica
        known = self.dump()
        replica.load_dump(known.items, known.revision)

    async def move_to(
        self, path: Path, fetch: Callable[[], Awaitable[ControlDump]], reached: Position
    ) -> None:
        """Make `path` the first file. If the mirror is damaged, it gets what `fetch` returns, unless that is before `reached`."""
        try:
            known = self.dump()
        except (apsw.Error, CorruptRecord) as error:
            known = await fetch()
            if _is_before(known, reached):
                raise Unavailable(
                    "the mirror cannot be read, and etcd lacks some of its changes"
                ) from error
        replica = self._copies.pop(path, None) or await _open(path)
        try:
            async with asyncio.timeout(timeouts.current.hung_s):
                await replica.load_dump(known.items, known.revision)
        except BaseException:
            _abandon(replica)
            raise
        self._remember(known)
        _abandon(self._replica)
        self._path = path
        self._replica = replica


def _is_before(dump: ControlDump, reached: Position) -> bool:
    """Return whether a dump of etcd lacks changes of a mirror that has `reached` a position.

    An etcd that is still being filled has no history, and so is before every mirror that has one.
    """
    if not dump.has_history:
        return reached.revision > 0
    repair_keys = [key for key in dump.items if key.startswith(REPAIRS)]
    return (dump.recoveries, len(repair_keys), dump.revision) < reached.order


def _dump(reader: MemoryReader | ControlReader) -> ControlDump:
    """Read all items at one revision. The read is repeated if a write comes in between."""
    while True:
        revision = reader.revision()
        items = reader.list("", after="", limit=0)
        if revision == reader.revision():
            return ControlDump.of(revision, items)


async def _open(path: Path) -> ControlReplica:
    return await in_folder(path.parent, partial(_open_file, path), undo=_abandon)


def _open_file(path: Path) -> ControlReplica:
    """Open a file that is about to be overwritten. A damaged one is replaced."""
    try:
        return ControlReplica(str(path.parent), path)
    except (apsw.CorruptError, apsw.NotADBError):
        for suffix in ("", "-wal", "-shm"):
            Path(f"{path}{suffix}").unlink(missing_ok=True)
        return ControlReplica(str(path.parent), path)


def _abandon(replica: ControlReplica) -> None:
    """Close a file without writing to its drive."""
    replica.failure = replica.failure or DriveUnavailable("the mirror has left this drive")
    replica.close()
