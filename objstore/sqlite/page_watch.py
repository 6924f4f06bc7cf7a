"""Which pages of a database file may be out of date, or have changed since a point in time.

Every change reaches the file through the WAL. A page that was not in the WAL when a watch began, and has been in no commit
since, therefore has the same content in the file as in every transaction since then. Only a free page can differ: it may have
become a hole (`free_pages`).

The writer's WAL hook reports each commit, so a watch needs no read transaction. It works only in the process of the writer.
The layout of the WAL is that of https://sqlite.org/fileformat2.html#walformat.
"""

from __future__ import annotations

import os
import struct
import weakref
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, TypeAlias

import apsw

from objstore.model.limits import MIB
from objstore.operating_system import machine

__all__ = ["PageWatch", "watched"]

_Hook: TypeAlias = Callable[[apsw.Connection, str, int], int]

_WAL_HEADER: Final = struct.Struct(">8xI4x8s8x")
"""The page size and the salt, which changes whenever the WAL restarts."""
_FRAME_HEADER: Final = struct.Struct(">II8s8x")
"""The page number, a size that is not 0 in the last frame of a commit, and the salt."""


class _Writer:
    """The WAL hook of one write connection."""

    def __init__(self, hook: _Hook) -> None:
        self._hook = hook
        self.frames_count = 2**32
        """The length of the WAL after the last commit."""
        self.watches: list[weakref.ref[PageWatch]] = []

    def __call__(self, connection: apsw.Connection, database: str, frames_count: int) -> int:
        self.frames_count = frames_count
        for reference in self.watches[:]:
            if (watch := reference()) is not None:
                watch.note_commit(frames_count)
        return self._hook(connection, database, frames_count)


_WRITERS: Final[weakref.WeakValueDictionary[str, _Writer]] = weakref.WeakValueDictionary()


def watched(connection: apsw.Connection, hook: _Hook) -> _Hook:
    """Return a WAL hook that calls `hook` and lets this process watch the database. All writes must use this connection."""
    writer = _WRITERS[connection.filename] = _Writer(hook)
    return writer


class PageWatch:
    """The changed pages of one database, at one bit per page. It ends when it is released. One thread at a time may use it."""

    def __init__(self, connection: apsw.Connection, writer: _Writer) -> None:
        self._name, self._wal = connection.filename, Path(connection.filename_wal)
        self._writer = writer
        self._committed = _Pages()
        """Only the writer's thread changes this and `_committed_end`."""
        self._committed_end = b"", 0
        self._found = _Pages()
        self._found_end = b"", 0
        self._has_missed = False
        writer.watches.append(weakref.ref(self, writer.watches.remove))
        self._read_unreported()

    @classmethod
    def begin(cls, connection: apsw.Connection) -> PageWatch | None:
        """Watch the database of a connection. Return None if its writer is not in this process. Blocks."""
        writer = _WRITERS.get(connection.filename)
        return None if writer is None else cls(connection, writer)

    def unchanged(self, pages: Iterable[int]) -> set[int]:
        """Return those of the pages that have not changed. Call it after reading them from the file. Blocks."""
        self._read_unreported()
        if self._has_missed or _WRITERS.get(self._name) is not self._writer:
            return set()
        return {page for page in pages if page not in self._committed and page not in self._found}

    def note_commit(self, frames_count: int) -> None:
        """Record the pages of a commit. It never raises, because the commit would then seem to have failed."""
        try:
            with _open_wal(self._wal) as wal:
                count = self._committed_end[1] if self._committed_end[0] == wal.salt else 0
                for page, _ in wal.frames(count, frames_count):
                    self._committed.add(page)
                    count += 1
                self._has_missed |= count != frames_count
                self._committed_end = wal.salt, count
        except (OSError, MemoryError):
            self._has_missed = True

    def _read_unreported(self) -> None:
        """Read the frames that the hook has not reported. A checkpoint on another thread may have copied them already."""
        try:
            with suppress(FileNotFoundError), _open_wal(self._wal) as wal:
                ends = (self._committed_end, self._found_end)
                first = max((count for salt, count in ends if salt == wal.salt), default=0)
                for count, (page, is_commit) in enumerate(wal.frames(first, 2**32), first + 1):
                    self._found.add(page)
                    if is_commit and count <= self._writer.frames_count:  # Others can be replaced.
                        self._found_end = wal.salt, count
        except OSError:
            self._has_missed = True


class _Pages:
    """A set of page numbers."""

    def __init__(self) -> None:
        self._blocks: dict[int, bytearray] = {}

    def add(self, page: int) -> None:
        block = self._blocks.get(page >> 12) or self._blocks.setdefault(page >> 12, bytearray(512))
        block[page >> 3 & 511] |= 1 << (page & 7)

    def __contains__(self, page: int) -> bool:
        block = self._blocks.get(page >> 12)
        return block is not None and bool(block[page >> 3 & 511] >> (page & 7) & 1)


class _Wal:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        header = machine.read_at(descriptor, _WAL_HEADER.size, 0).ljust(_WAL_HEADER.size, b"\0")
        page_bytes, salt = _WAL_HEADER.unpack(header)
        self.salt: bytes = salt
        self._frame_bytes: int = _FRAME_HEADER.size + min(page_bytes, 65_536)

    def frames(self, start: int, end: int) -> Iterator[tuple[int, bool]]:
        """Yield the page of each frame in a range, and whether it ends a commit. Stop at the end of the WAL."""
        size, count = self._frame_bytes, 16
        while start < end:
            count = min(count, end - start, MIB // size)
            data = machine.read_at(self._descriptor, count * size, _WAL_HEADER.size + start * size)
            for at in range(0, count * size, size):
                if at + size > len(data):
                    return
                page, commit, salt = _FRAME_HEADER.unpack_from(data, at)
                if salt != self.salt:
                    return
                yield page, bool(commit)
            start, count = start + count, 4 * count


@contextmanager
def _open_wal(path: Path) -> Iterator[_Wal]:
    """SQLite takes no locks on the WAL, so closing another descriptor of it is safe."""
    descriptor = machine.open_file(path, os.O_RDONLY)
    try:
        yield _Wal(descriptor)
    finally:
        os.close(descriptor)
