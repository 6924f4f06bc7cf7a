"""Space reclamation: returns the free pages of a database to the filesystem by punching holes.

SQLite reuses the pages of deleted rows and never shrinks its file. On a full drive, only small objects could use that space,
because only they are stored in the database. So the blocks of free pages are deallocated, and the pages read as zeros. This is
safe because SQLite's file format specifies that these pages, the leaves of the freelist, contain no information and are never
read. Nothing is moved or rewritten, because a full drive has no space for that.

Rules
    * Run only when the WAL is fully checkpointed and nothing else writes. The file's freelist is then the one every reader sees.
    * Stop at anything unexpected, because deallocating a page that is in use would destroy data.
    * The pages that SQLite will allocate next, up to 4 MiB, keep their blocks, so deletes work if another program fills the
      drive.
    * If the filesystem cannot punch holes, the space remains usable for small objects.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import apsw

from objstore import machine
from objstore.model.limits import MIB
from objstore.sqlite.file import descriptors_of

__all__ = ["FreePages", "free_leaves"]

RECLAIM_BYTES_MIN: Final = MIB
"""The minimum reclaimable space, in bytes, that triggers a scan of SQLite's freelist to return its pages to the filesystem."""
HEADER_BYTES: Final = 100


class _Header(NamedTuple):
    """Fields of the database header (https://sqlite.org/fileformat2.html#the_database_header)."""

    pages_count: int
    first_trunk: int
    free_count: int


class FreePages:
    """Returns a database's free pages to the filesystem. Only the database's writer thread may use it."""

    def __init__(self, connection: apsw.Connection, path: Path) -> None:
        """Find the file descriptor that SQLite uses for the database, in order to punch holes through it.

        `connection` must be this process's only connection to the database; otherwise no pages are reclaimed.
        """
        self._connection = connection
        self._page_bytes: int = connection.pragma("page_size")
        descriptors = descriptors_of(path)
        # Reuse SQLite's descriptor: closing a second one would drop SQLite's locks.
        self._descriptor = descriptors[0] if len(descriptors) == 1 else -1
        self._seen: set[int] = set()
        """The trunk pages of SQLite's freelist that the current scan has already processed."""
        self._unreclaimable_bytes = 0
        self.reclaimable_bytes = 0
        """The drive space, in bytes, that is still allocated to the database's free pages, as of the last measurement."""
        self.is_due = self._descriptor >= 0
        """Whether `reclaim` should run, because the database may have new free pages."""

    def reclaim(self, has_writes: Callable[[], bool]) -> None:
        """Deallocate the database's free pages by punching holes. Stop early if `has_writes` reports that writes are waiting.

        The WAL must be fully checkpointed. Raises `apsw.Error`.
        """
        if self._descriptor < 0:
            return
        try:
            self._connection.execute("BEGIN IMMEDIATE")
        except apsw.BusyError:
            return  # an unexpected connection holds the write lock
        try:
            self.is_due = not self._scan(has_writes)
        except OSError:
            self.is_due = False  # SQLite will report the same error
        finally:
            self._connection.execute("ROLLBACK")

    def _scan(self, has_writes: Callable[[], bool]) -> bool:
        """Deallocate the pages on SQLite's freelist, resuming any earlier scan. Return False if pending writes interrupt it."""
        header = self._header()
        if header is None:
            return True
        self._measure(header)
        self._unreclaimable_bytes = min(self._unreclaimable_bytes, self.reclaimable_bytes)
        if self.reclaimable_bytes - self._unreclaimable_bytes < RECLAIM_BYTES_MIN:
            return True
        for trunk, leaves in _freelist(self._read, header, self._page_bytes):
            if trunk == header.first_trunk or trunk in self._seen:
                continue
            if not self._release(leaves):
                break
            self._seen.add(trunk)
            if has_writes():
                self._measure(header)
                return False
        self._seen.clear()
        self._measure(header)
        self._unreclaimable_bytes = self.reclaimable_bytes
        return True

    def _measure(self, header: _Header) -> None:
        """Compute the reclaimable space: the allocated size of the file minus the pages in use."""
        used_bytes = (header.pages_count - header.free_count) * self._page_bytes
        self.reclaimable_bytes = max(0, os.fstat(self._descriptor).st_blocks * 512 - used_bytes)

    def _header(self) -> _Header | None:
        """Read the header from the database file. Return None if it is out of date because the WAL holds a newer header."""
        header = _Header(*struct.unpack_from(">III", self._read(0, HEADER_BYTES), 28))
        seen = self._connection.pragma("page_count"), self._connection.pragma("freelist_count")
        return header if seen == (header.pages_count, header.free_count) else None

    def _release(self, pages: Sequence[int]) -> bool:
        """Punch holes for these pages. Return False if the filesystem does not support that."""
        for first, end in _runs(sorted(pages)):
            offset, size_bytes = (first - 1) * self._page_bytes, (end - first) * self._page_bytes
            if not machine.give_back(self._descriptor, offset, size_bytes):
                return False
        return True

    def _read(self, offset: int, size_bytes: int) -> bytes:
        data = os.pread(self._descriptor, size_bytes, offset)
        if len(data) != size_bytes:
            raise OSError("a database is shorter than its header says")
        return data


def free_leaves(descriptor: int, page_bytes: int) -> Iterator[int]:
    """Yield the numbers of the pages without content in a database file that has passed the integrity check and has no WAL."""

    def read(offset: int, size_bytes: int) -> bytes:
        return os.pread(descriptor, size_bytes, offset)

    header = _Header(*struct.unpack_from(">III", read(0, HEADER_BYTES), 28))
    for _, leaves in _freelist(read, header, page_bytes):
        yield from leaves


def _freelist(
    read: Callable[[int, int], bytes], header: _Header, page_bytes: int
) -> Iterator[tuple[int, Sequence[int]]]:
    """Yield each trunk page of SQLite's freelist with its leaf pages. Stop at a trunk page that looks corrupt."""
    trunk, left = header.first_trunk, header.free_count
    while 1 < trunk <= header.pages_count and left > 0:
        page = read((trunk - 1) * page_bytes, page_bytes)
        following, count = struct.unpack_from(">II", page)
        if count >= min(left, page_bytes // 4 - 1):
            return
        leaves = struct.unpack_from(f">{count}I", page, 8)
        if leaves and not 1 < min(leaves) <= max(leaves) <= header.pages_count:
            return
        yield trunk, leaves
        trunk, left = following, left - count - 1


def _runs(numbers: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield the half-open range of each run of consecutive numbers."""
    first = end = 0
    for number in numbers:
        if number != end:
            if end:
                yield first, end
            first = number
        end = number + 1
    if end:
        yield first, end
