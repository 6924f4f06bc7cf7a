"""Space reclamation: returns the free pages of a database to the filesystem by punching holes.

SQLite reuses the pages of deleted rows and never shrinks its file. On a full drive, only small objects could use that space,
because only they are stored in the database. So the blocks of free pages are deallocated, and the pages read as zeros. This is
safe because SQLite's file format specifies that these pages, the leaves of the freelist, contain no information and are never
read. Nothing is moved or rewritten, because a full drive has no space for that.

Rules
    * Run only when the WAL is fully checkpointed and nothing else writes. The file's freelist is then the one every reader sees.
    * Work in bounded steps, between which writes continue. The freelist is a stack of trunk pages, and SQLite rewrites a trunk
      page when it allocates from it. So a step resumes at the trunk page where the last one stopped only if that is unchanged.
    * Stop at anything unexpected, because deallocating a page that is in use would destroy data.
    * The pages that SQLite will allocate next, those of one trunk page, keep their blocks, so deletes work if another program
      fills the drive. That is up to 4 MiB with pages of 4 KiB, and 64 MiB with pages of 16 KiB.
    * If the filesystem cannot punch holes, the space remains usable for small objects.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

import apsw

from objstore.model.limits import MIB
from objstore.operating_system import machine
from objstore.sqlite.opening import descriptors_of
from objstore.sqlite.wal_index import IN_MEMORY

__all__ = ["FreePages", "free_blocks"]

RECLAIM_BYTES_MIN: Final = MIB
"""The minimum reclaimable space, in bytes, that triggers a scan of SQLite's freelist to return its pages to the filesystem."""
BACKLOG_TRUNKS_MIN: Final = 2
"""The same minimum under load, where a scan costs a checkpoint, as a number of full trunk pages. One keeps its blocks."""
STEP_TRUNKS_MIN: Final = 4
STEP_TRUNKS_MAX: Final = 64
"""The trunk pages of one step, with and without waiting writes."""
STEP_RUNS_MAX: Final = 1_000
"""A step takes no further trunk page after it has punched this many holes."""
HEADER_BYTES: Final = 100
_LARGEST_PAGE_BYTES: Final = 65_536
_ENTRY_BYTES: Final = 4
"""The space that each free page takes in a trunk page. Trunk pages keep their blocks."""


class _Header(NamedTuple):
    """Fields of the database header (https://sqlite.org/fileformat2.html#the_database_header)."""

    pages_count: int
    first_trunk: int
    free_count: int


class _Trunk(NamedTuple):
    """A trunk page of the freelist. `left` counts the free pages from it to the end of the list."""

    number: int
    following: int
    leaves: Sequence[int]
    left: int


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
        # An index in memory leaves further ones, which SQLite keeps as long as this connection.
        is_usable = len(descriptors) == 1 or path.absolute().parent in IN_MEMORY
        self._descriptor = descriptors[0] if descriptors and is_usable else -1
        self._next: _Trunk | None = None
        """The trunk page at which the scan continues."""
        self._unreleased_bytes = 0
        """The space that the scan has yet to return. What remains at its end is overhead of the filesystem."""
        self._unreclaimable_bytes = 0
        self.reclaimable_bytes = 0
        """The drive space, in bytes, that is still allocated to the database's free pages, as of the last measurement."""
        self.is_due = self._descriptor >= 0
        """Whether `reclaim` should run, because the database may have new free pages."""

    def has_backlog(self) -> bool:
        """Return whether enough free pages have blocks to be worth an early checkpoint. Raises `apsw.Error`."""
        if self._descriptor < 0:
            return False
        pages_count, free_count = self._counts()
        try:
            excess_bytes = (
                self._allocated_bytes(pages_count - free_count) - free_count * _ENTRY_BYTES
            )
        except OSError:
            return False  # SQLite will report the same error
        trunk_bytes = self._page_bytes // _ENTRY_BYTES * self._page_bytes
        return excess_bytes - self._unreclaimable_bytes >= BACKLOG_TRUNKS_MIN * trunk_bytes

    def reclaim(self, has_writes: Callable[[], bool]) -> None:
        """Deallocate some free pages by punching holes. The step is shorter if `has_writes` reports that writes are waiting.

        The WAL must be fully checkpointed. Raises `apsw.Error`.
        """
        if self._descriptor < 0:
            return
        try:
            self._connection.execute("BEGIN IMMEDIATE")
        except apsw.BusyError:
            return  # an unexpected connection holds the write lock
        try:
            header = self._header()
            self.is_due = header is not None and self._step(header, has_writes)
        except OSError:
            self.is_due = False  # SQLite will report the same error
        finally:
            self._connection.execute("ROLLBACK")

    def _step(self, header: _Header, has_writes: Callable[[], bool]) -> bool:
        """Continue the scan of the freelist, or start one. Return whether it needs a further step."""
        from_first = _trunks(self._read, header, self._page_bytes)
        first = next(from_first, None)
        kept_bytes = header.free_count * _ENTRY_BYTES
        kept_bytes += len(first.leaves) * self._page_bytes if first else 0
        self._measure(header)
        excess_bytes = max(0, self.reclaimable_bytes - kept_bytes)
        self._unreclaimable_bytes = min(self._unreclaimable_bytes, excess_bytes)
        trunks = self._resumed(header)
        if trunks is None:
            trunks, self._unreleased_bytes = from_first, excess_bytes
        runs_count = 0
        for count, trunk in enumerate(trunks):
            if excess_bytes - self._unreclaimable_bytes < RECLAIM_BYTES_MIN:
                return False
            is_long = count >= STEP_TRUNKS_MAX or runs_count >= STEP_RUNS_MAX
            if is_long or (count >= STEP_TRUNKS_MIN and has_writes()):
                self._next = trunk
                return True
            runs = list(_runs(sorted(trunk.leaves)))
            if not self._release(runs):
                self._unreclaimable_bytes = excess_bytes
                return False
            runs_count += len(runs)
            self._measure(header)
            released_bytes = excess_bytes - (self.reclaimable_bytes - kept_bytes)
            excess_bytes -= released_bytes
            self._unreleased_bytes -= released_bytes
        self._unreclaimable_bytes = max(0, self._unreleased_bytes)
        # Pages that were freed during the scan lie before its start, and need another scan.
        return excess_bytes - self._unreclaimable_bytes >= RECLAIM_BYTES_MIN

    def _resumed(self, header: _Header) -> Iterator[_Trunk] | None:
        """Return the trunks from the one at which the last step stopped, or None if SQLite has allocated from it since."""
        last, self._next = self._next, None
        if last is None or last.number == header.first_trunk or last.left >= header.free_count:
            return None
        rest = header._replace(first_trunk=last.number, free_count=last.left)
        trunks = _trunks(self._read, rest, self._page_bytes)
        return chain([last], trunks) if next(trunks, None) == last else None

    def _measure(self, header: _Header) -> None:
        self.reclaimable_bytes = self._allocated_bytes(header.pages_count - header.free_count)

    def _allocated_bytes(self, used_count: int) -> int:
        """Return the space that free pages occupy: the allocated size of the file minus the pages in use."""
        return max(
            0, machine.allocated_bytes(os.fstat(self._descriptor)) - used_count * self._page_bytes
        )

    def _counts(self) -> tuple[int, int]:
        return self._connection.pragma("page_count"), self._connection.pragma("freelist_count")

    def _header(self) -> _Header | None:
        """Read the header from the database file. Return None if it is out of date because the WAL holds a newer header."""
        header = _Header(*struct.unpack_from(">III", self._read(0, HEADER_BYTES), 28))
        return header if self._counts() == (header.pages_count, header.free_count) else None

    def _release(self, runs: Sequence[tuple[int, int]]) -> bool:
        """Punch holes for these ranges of pages. Return False if the filesystem does not support that."""
        for first, end in runs:
            offset, size_bytes = (first - 1) * self._page_bytes, (end - first) * self._page_bytes
            if not machine.give_back(self._descriptor, offset, size_bytes):
                return False
        return True

    def _read(self, offset: int, size_bytes: int) -> bytes:
        data = machine.read_at(self._descriptor, size_bytes, offset)
        if len(data) != size_bytes:
            raise OSError("a database is shorter than its header says")
        return data


def free_blocks(descriptor: int, block_bytes: int) -> Iterator[int]:
    """Yield the numbers, from 1, of the blocks without content in a database that has passed the integrity check and has no WAL.

    A block must not be larger than a page.
    """

    def read(offset: int, size_bytes: int) -> bytes:
        return machine.read_at(descriptor, size_bytes, offset)

    start = read(0, HEADER_BYTES)
    (page_bytes,) = struct.unpack_from(">H", start, 16)
    page_bytes = _LARGEST_PAGE_BYTES if page_bytes == 1 else page_bytes
    count = page_bytes // block_bytes
    for trunk in _trunks(read, _Header(*struct.unpack_from(">III", start, 28)), page_bytes):
        for leaf in trunk.leaves:
            yield from range((leaf - 1) * count + 1, leaf * count + 1)


def _trunks(
    read: Callable[[int, int], bytes], header: _Header, page_bytes: int
) -> Iterator[_Trunk]:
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
        yield _Trunk(trunk, following, leaves, left)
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
