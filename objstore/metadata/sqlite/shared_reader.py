"""The reader of a catalog file that a server's lookups share. It chooses a connection by the way in which the caller runs.

A lookup is first an *attempt*, which may use only cached pages. If that fails with `WouldBlock`, `objstore.metadata.disk_lookups`
repeats it on a thread, with a borrowed connection.

Some filesystems cannot tell what is cached: ZFS, tmpfs, FUSE, and all those of macOS and Windows. There only short lookups are
attempted. After one has taken as long as a seek, none is attempted for a while, which bounds the share of time that they block.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from enum import Enum, auto
from pathlib import Path
from queue import Empty, LifoQueue
from time import monotonic
from typing import Final

import apsw

from objstore.metadata.sqlite.file import FileIdentity, identity_of, open_catalog_reader
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.model.errors import DriveUnavailable
from objstore.runtime import timeouts
from objstore.sqlite.cached_reads import WouldBlock, cached_vfs

__all__ = ["ACCESS", "Borrower", "DiskConnections", "LookupKind", "SharedReader"]

DISK_CACHE_KIB: Final = 128
"""The SQLite page cache of a connection that waits for the disk. Beside a seek, a read from the kernel's cache costs nothing."""
DISK_SLICE_ROWS: Final = 64
"""The rows that a listing reads from the disk in one transaction, which takes about ten seeks."""
SEEK_S: Final = 0.004
PAUSE_FACTOR: Final = 20
"""Where an attempt cannot be kept from waiting, the pause after a slow one is this many times as long."""
PAUSE_S_MAX: Final = 5.0
_PROGRESS_STEPS: Final = 200


class LookupKind(Enum):
    """Each kind has its own share of the threads, so that none waits for a slower one."""

    POINT = auto()
    LISTING = auto()
    SCAN = auto()
    POLL = auto()
    """A job's periodic read of its queue, which is short and usually cached."""


_SHORT: Final = (LookupKind.POINT, LookupKind.POLL)


class DiskConnections:
    """The connections to one catalog file that may wait for its drive. Any thread may borrow one.

    They stay open as long as the file. APSW holds the GIL while it closes one, so a hung mount would stop the whole process.
    """

    def __init__(self, path: Path, first: apsw.Connection, *, is_cache_known: bool) -> None:
        self.is_cache_known = is_cache_known
        """Whether a lookup that comes here is known to need the drive."""
        self._path = path
        self._identity = _identity(path)
        self._is_closed = False
        self._idle: LifoQueue[apsw.Connection] = LifoQueue()
        first.pragma("cache_size", -DISK_CACHE_KIB)
        self._idle.put(first)

    def lend(self) -> apsw.Connection:
        """Return an idle connection or a new one. If none can be opened, wait for one. Raises `DriveUnavailable`."""
        with suppress(Empty):
            return self._idle.get_nowait()
        if not self._is_closed:
            with suppress(Empty):
                return self._open() or self._idle.get(timeout=timeouts.current.retry_s)
        raise DriveUnavailable(
            "the catalog file is closed or cannot be opened", drive=str(self._path)
        )

    def take_back(self, connection: apsw.Connection) -> None:
        self._idle.put(connection)
        if self._is_closed:
            self.close()

    def close(self) -> None:
        """Close the idle connections, and each of the others when it is returned."""
        self._is_closed = True
        with suppress(Empty):
            while True:
                with suppress(apsw.ThreadingViolationError):
                    self._idle.get_nowait().close()

    def _open(self) -> apsw.Connection | None:
        """Return None if the process has no descriptors left, or if the path no longer names the files that are open."""
        if _identity(self._path) == self._identity:
            with suppress(apsw.Error, OSError):
                connection = open_catalog_reader(self._path, cache_kib=DISK_CACHE_KIB)
                if _identity(self._path) == self._identity:
                    return connection
                connection.close()
        return None


def _identity(path: Path) -> FileIdentity | None:
    try:
        return identity_of(path)
    except OSError:
        return None


class Borrower:
    """The connections that one lookup uses while it runs on a thread."""

    def __init__(self, file: DiskConnections, on_progress: Callable[[], bool]) -> None:
        """SQLite calls `on_progress` every few rows. It must return False."""
        self.file = file
        """The file that the lookup has used last."""
        self._on_progress = on_progress
        self._borrowed: dict[DiskConnections, apsw.Connection] = {}

    def connection_to(self, file: DiskConnections) -> apsw.Connection:
        self.file = file
        connection = self._borrowed.get(file)
        if connection is None:
            connection = self._borrowed[file] = file.lend()
            connection.set_progress_handler(self._on_progress, _PROGRESS_STEPS)
        return connection

    def give_back(self) -> None:
        while self._borrowed:
            file, connection = self._borrowed.popitem()
            connection.set_progress_handler(None)
            file.take_back(connection)


ACCESS: Final[ContextVar[LookupKind | Borrower | None]] = ContextVar("access", default=None)
"""How the current lookup runs. A `LookupKind` means an attempt. Other callers wait for the disk, and must not run in parallel."""


class SharedReader(CatalogReader):
    """A `CatalogReader` for one thread that makes attempts, and any number of threads that have a `Borrower`."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self._paused_until = 0.0
        try:
            vfs = cached_vfs(path)
            self._disk = DiskConnections(path, self._first, is_cache_known=vfs is not None)
            self._cached = open_catalog_reader(path, vfs=vfs.name if vfs else None)
        except BaseException:
            super().close()
            raise
        if vfs:
            vfs.stop_waiting(self._disk)

    def close(self) -> None:
        self._disk.close()
        with suppress(apsw.ThreadingViolationError):
            self._cached.close()

    @property
    def scan_rows_max(self) -> int | None:
        return DISK_SLICE_ROWS if isinstance(ACCESS.get(), Borrower) else None

    @property
    def _connection(self) -> apsw.Connection:
        access = ACCESS.get()
        if access is None:
            return self._first
        if isinstance(access, Borrower):
            return access.connection_to(self._disk)
        if not (self._disk.is_cache_known or self._may_attempt(access)):
            raise WouldBlock(self._disk)
        return self._cached

    def _may_attempt(self, kind: LookupKind) -> bool:
        is_due = kind in _SHORT and monotonic() >= self._paused_until
        return is_due or self._cached.in_transaction

    def _execute(self, statement: str, terms: apsw.Bindings | None = None) -> apsw.Cursor:
        connection = self._connection
        if self._disk.is_cache_known or connection is not self._cached:
            return connection.execute(statement, terms)
        began = monotonic()
        cursor = connection.execute(statement, terms)
        if (took_s := monotonic() - began) >= SEEK_S:
            self._paused_until = began + took_s + min(PAUSE_FACTOR * took_s, PAUSE_S_MAX)
        return cursor
