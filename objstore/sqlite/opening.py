"""Safe opening of SQLite files. Every SQLite file of the store is opened through this module.

Rules (each one prevents a known way to lose data with SQLite)
    * Use only the library bundled with APSW: two SQLite libraries in one process drop each other's POSIX locks.
    * Versions before 3.51.3, except 3.44.6 and 3.50.7, are rejected: they can lose commits when a checkpoint races with a WAL
      reset.
    * One connection per file writes, and one process checkpoints; all other connections are `query_only`.
    * WAL with `synchronous=FULL`: a commit is visible and acknowledged only after its fsync.
    * Files left by a crashed process are synced and re-read from the drive before recovery. The page cache may show commits that
      were never synced, and bytes that the drive rejected.
    * No mmap: an I/O error would become a signal, and stray writes could reach the file.
    * `busy_timeout` is 0 on the writer: a second writer is a bug and must not be waited for.
    * The WAL index is shared memory, and its blocks are allocated before use. SQLite writes only one byte per 4 KiB of it, so on
      a full filesystem with smaller blocks the next page write would kill the process (SIGBUS).
      Where that does not help, or the file cannot be mapped, the index is in `/dev/shm` (`wal_index`).
    * A server leaves the WAL and its index in place when it stops. The next start then needs no free inodes.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import apsw

from objstore.model.errors import InvariantError, UnknownFormat
from objstore.operating_system import machine
from objstore.operating_system.free_space import space_of
from objstore.operating_system.machine import descriptors_of, sync_directory
from objstore.sqlite.full_errors import FullErrorTranslator
from objstore.sqlite.overlay import is_overlaid, overlaid, vfs_of
from objstore.sqlite.wal_index import (
    IN_MEMORY,
    INDEX_BYTES,
    IndexUnavailableError,
    connect_in_memory,
    needs_memory_index,
)

__all__ = [
    "NO_SPACE",
    "OBSTACLES",
    "check_library",
    "close_writer",
    "descriptors_of",
    "forget_cached",
    "open_private",
    "open_reader",
    "open_writer",
    "sync_directory",
    "wal_size_bytes",
]

_FIXED_IN: Final = (3, 51, 3)
_BACK_PORTS: Final = ((3, 44, 6), (3, 50, 7))
_OWNER_ONLY: Final = stat.S_IRUSR | stat.S_IWUSR
PAGE_BYTES: Final = 4096
STATEMENT_CACHE_SIZE: Final = 256
"""The number of prepared statements that a write connection caches.

It is large because a statement that handles several rows has different SQL text for each number of rows.
"""
NO_SPACE: Final = (errno.ENOSPC, errno.EDQUOT)
OBSTACLES: Final = (apsw.FullError, apsw.BusyError, apsw.NoMemError, IndexUnavailableError)
"""The errors that keep a database from opening, but say nothing about the file or its drive."""
READER_BUSY_MS: Final = 2_000
"""SQLite's `busy_timeout` for read connections, in ms. A reader waits only while the WAL is being recovered or initialized."""
_OPENED: Final[set[Path]] = set()
"""The paths of all databases that this process has ever opened.

If the OS cannot list a process's file descriptors, all of these databases are assumed to be still open.
"""


def check_library(version: str | None = None) -> None:
    """Raise `InvariantError` if the linked SQLite version can lose commits when a checkpoint races with a WAL reset."""
    text = apsw.sqlite_lib_version() if version is None else version
    numbers = tuple(int(number) for number in text.split(".")[:3])
    is_back_port = any(numbers[:2] == fixed[:2] and numbers >= fixed for fixed in _BACK_PORTS)
    if numbers < _FIXED_IN and not is_back_port:
        raise InvariantError(
            "this SQLite version can lose commits; install a newer apsw", version=text
        )


def open_writer(
    path: Path,
    *,
    application_id: int,
    cache_kib: int,
    vfs: str | None = None,
    page_bytes: int = PAGE_BYTES,
) -> apsw.Connection:
    """Open or create a database for its single writer. `page_bytes` has no effect on an existing one.

    Raises `UnknownFormat` if the file belongs to another application, and `apsw.FullError` if there is no space or no
    inode for the WAL and its index.
    """
    check_library()
    vfs = vfs or vfs_of(path)
    in_memory = not vfs and needs_memory_index(path)
    if not (in_memory or _has_space(path)):
        raise apsw.FullError("not enough free space to open a database")
    if not _has_inodes(path):
        raise apsw.FullError("not enough free inodes to open a database (see `df -i`)")
    flags = apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE
    is_new = _make_private(path)
    forget_cached(path)
    _OPENED.add(path)

    def connect() -> apsw.Connection:
        connection = apsw.Connection(
            str(path), flags=flags, vfs=vfs, statementcachesize=STATEMENT_CACHE_SIZE
        )
        with _opening(connection):
            _set(connection, page_size=page_bytes)
            _prepare(connection, path, application_id=application_id, cache_kib=cache_kib)
            _allocate_index(path)
        return connection

    connection = _with_index(path, connect, in_memory=in_memory, is_writer=True)
    if is_new:
        sync_directory(path.parent)
    return connection


def _with_index(
    path: Path, connect: Callable[[], apsw.Connection], *, in_memory: bool, is_writer: bool = False
) -> apsw.Connection:
    """Connect with the WAL index beside the database, or in memory if that is requested or the file cannot be mapped."""
    if not in_memory:
        try:
            return connect()
        except apsw.IOError as error:
            is_unmapped = getattr(error, "extendedresult", 0) == apsw.SQLITE_IOERR_SHMMAP
            if not is_unmapped or vfs_of(path) or "/proc" in machine.LACKING:
                raise
    return connect_in_memory(path, connect, is_writer=is_writer)


@contextmanager
def _opening(connection: apsw.Connection) -> Iterator[None]:
    """Set up a connection, and make it open the WAL index. After an error, it is closed."""
    try:
        with FullErrorTranslator(connection):
            yield
            connection.pragma("user_version")
    except BaseException:
        connection.close()
        raise


def close_writer(connection: apsw.Connection) -> None:
    """Close a write connection without a checkpoint, which leaves the WAL and its index in place."""
    connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    connection.close()


def _use_full_syncs(connection: apsw.Connection) -> None:
    """Make commits and checkpoints flush the drive's cache on macOS (`F_FULLFSYNC`). Other systems ignore this."""
    _set(connection, fullfsync="ON", checkpoint_fullfsync="ON")


def wal_size_bytes(connection: apsw.Connection) -> int:
    """Return the size of a database's WAL file, or 0 if it is missing. At most this many bytes still need a checkpoint."""
    try:
        return Path(connection.filename_wal).stat().st_size
    except OSError:
        return 0


def _prepare(
    connection: apsw.Connection, path: Path, *, application_id: int, cache_kib: int
) -> None:
    _stabilize_plans(connection)
    _use_full_syncs(connection)
    _set(
        connection,
        mmap_size=0,
        cache_size=-cache_kib,
        temp_store="MEMORY",
        busy_timeout=0,
    )
    found = connection.pragma("application_id")
    if found not in {0, application_id}:
        raise UnknownFormat("the file belongs to another application", file=str(path))
    _set(
        connection,
        journal_mode="WAL",
        synchronous="FULL",
        wal_autocheckpoint=0,
        foreign_keys="OFF",
        trusted_schema="OFF",
    )
    if found == 0:
        connection.execute(f"PRAGMA application_id={application_id}")


def _make_private(path: Path) -> bool:
    """Create the database file with mode 0600 if it is missing. Return whether it was created.

    The file holds object data, so it must be private from the start. SQLite gives new `-wal` and `-shm` files the same mode.
    """
    try:
        os.close(machine.open_file(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, _OWNER_ONLY))
    except FileExistsError:
        mode = path.stat().st_mode
        for end in ("-wal", "-shm"):
            with suppress(OSError):  # missing, or owned by another user
                sidecar = path.with_name(path.name + end)
                sidecar.chmod(stat.S_IMODE(sidecar.stat().st_mode & mode))
        return False
    except OSError as error:
        if error.errno in NO_SPACE:
            raise apsw.FullError("not enough free space for a database") from error
        return False  # SQLite will report the same error
    return True


def forget_cached(path: Path) -> None:
    """Sync a database and its WAL and evict both from the page cache, so that crash recovery reads what is on the drive.

    Does nothing if the WAL is empty or missing. Also does nothing if this process has the database open, because closing any
    descriptor of the file would drop SQLite's locks.
    """
    wal = path.with_name(f"{path.name}-wal")
    if is_overlaid(path.parent) or not wal.exists() or not wal.stat().st_size or _may_be_open(path):
        return
    for file in (path, wal):
        with suppress(OSError):  # SQLite will report the same error
            descriptor = machine.open_file(file, os.O_RDWR)
            try:
                machine.sync_content(descriptor)
            finally:
                machine.forget_pages(descriptor)
                os.close(descriptor)


def open_private(path: Path) -> apsw.Connection:
    """Open a file that no other connection uses. It takes no locks, which SQLite cannot upgrade on an SMB share."""
    vfs = next((name for name in apsw.vfs_names() if name.endswith("-none")), None)
    return apsw.Connection(str(path), vfs=vfs)


def open_reader(path: Path, *, cache_kib: int, vfs: str | None = None) -> apsw.Connection:
    """Open a query-only connection. Any process on the writer's machine may call this.

    The file is still opened read-write, because readers register in the WAL index (`-shm` file). If the index is missing and the
    drive is too full to create it, no other connection can be open. This one then locks the database exclusively and keeps the
    index in private memory. If the WAL is missing and no inodes are free, the connection reads only the database file.
    """
    check_library()
    path = overlaid(path)
    _OPENED.add(path)
    connect = partial(_connect_reader, path, vfs or vfs_of(path), cache_kib)
    in_memory = not vfs_of(path) and needs_memory_index(path)
    if in_memory or Path(f"{path}-shm").exists() or (_has_inodes(path) and _has_space(path)):
        with suppress(apsw.FullError):
            return _with_index(path, partial(connect, "NORMAL"), in_memory=in_memory)
    return connect("EXCLUSIVE")


def _connect_reader(
    path: Path, vfs: str | None, cache_kib: int, locking_mode: str
) -> apsw.Connection:
    if _has_inodes(path) or Path(f"{path}-wal").exists():
        connection = apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READWRITE, vfs=vfs)
    else:
        flags = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
        uri = f"{path.absolute().as_uri()}?immutable=1"
        connection = apsw.Connection(uri, flags=flags, vfs=vfs)
    _stabilize_plans(connection)
    _use_full_syncs(connection)
    # Readers must not checkpoint. A reader can be the last to close the file if the main process was killed.
    connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    with _opening(connection):
        _set(
            connection,
            locking_mode=locking_mode,
            busy_timeout=READER_BUSY_MS,
            query_only="ON",
            wal_autocheckpoint=0,
            mmap_size=0,
            cache_size=-cache_kib,
            temp_store="MEMORY",
        )
    return connection


def _has_space(path: Path) -> bool:
    """Return whether the drive has space for SQLite's WAL index (`-shm` file).

    Space that an existing index already occupies counts as available, because SQLite reuses it.
    """
    try:
        free_bytes = space_of(path.parent).free_bytes
        with suppress(FileNotFoundError):
            free_bytes += machine.allocated_bytes(Path(f"{path}-shm").stat())
    except OSError:
        return True  # opening the file will report the error
    return free_bytes >= INDEX_BYTES


def _has_inodes(path: Path) -> bool:
    """Return whether the filesystem has enough free inodes to create a database's WAL and WAL index. True if both exist."""
    try:
        missing = sum(not Path(f"{path}{end}").exists() for end in ("-wal", "-shm"))
        return not missing or space_of(path.parent).has_inodes(missing)
    except OSError:
        return True  # opening the file will report the error


def _may_be_open(path: Path) -> bool:
    return path in _OPENED if machine.descriptors() is None else bool(descriptors_of(path))


def _allocate_index(path: Path) -> None:
    """Preallocate the WAL index (`-shm` file) if this process has it open, so that a full drive cannot cause SIGBUS."""
    for descriptor in descriptors_of(Path(f"{path}-shm"))[:1]:
        if path.absolute().parent not in IN_MEMORY:
            _allocate(descriptor)


def _allocate(descriptor: int) -> None:
    try:
        machine.reserve(descriptor, INDEX_BYTES)
    except OSError as error:
        if error.errno in NO_SPACE:
            raise apsw.FullError("not enough free space for the WAL index") from error


def _stabilize_plans(connection: apsw.Connection) -> None:
    """Enable SQLite's query planner stability guarantee, so that each statement is planned once.

    Otherwise SQLite plans a join again for each bound value, which costs four times as much as running the query. Planning again
    gains nothing, because the database has no table statistics.
    """
    connection.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, 1)


def _set(connection: apsw.Connection, **settings: int | str) -> None:
    """Set each pragma in its own statement, because a multi-statement string would stop at the first one that returns a row."""
    for name, value in settings.items():
        connection.execute(f"PRAGMA {name}={value}").fetchall()
