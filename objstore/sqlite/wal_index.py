"""The WAL index of a database in `/dev/shm`, for filesystems on which SQLite cannot map it beside the database.

Some filesystems have no shared memory maps. On a full copy-on-write filesystem, a write to one kills the process with SIGBUS. In
a shared folder of a virtual machine, neither the maps nor the locks that guard them are reliable.

The index holds no data, because the first process that opens it rebuilds it from the WAL. So it can be anywhere, if all
processes use the same one. They verify that by their locks. One that has another `/dev/shm` gets the index from
`wal_index_socket`.

SQLite has no setting for the place. But it appends `-shm` to the path of a process's first connection to a file, and shares that
descriptor among the later ones. So a short-lived *anchor* connection opens the database and the WAL through a symbolic link to
their directory, which then changes to a folder with a placeholder. A lock stops SQLite before it maps the placeholder, and `dup2`
replaces that with the index.

The same lock on the `-shm` file beside the database keeps release 0.4.0 and other programs from building a second index there.
The locked bytes are those of https://sqlite.org/walformat.html#wal_locks.
"""

from __future__ import annotations

import atexit
import os
import shutil
import stat
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import cache
from itertools import chain
from pathlib import Path
from secrets import randbelow
from tempfile import gettempdir
from time import monotonic, sleep
from typing import Final
from weakref import WeakValueDictionary, finalize

import apsw

from objstore.operating_system import machine
from objstore.operating_system.free_space import NO_ROOM
from objstore.operating_system.machine.filesystems import shared_folder_type
from objstore.sqlite.wal_index_socket import offer_index, offered_indexes, remove_sockets

__all__ = [
    "INDEX_BYTES",
    "IN_MEMORY",
    "WITHOUT_LOCKS",
    "IndexUnavailableError",
    "connect_in_memory",
    "index_of",
    "needs_memory_index",
]

INDEX_BYTES: Final = 128 * 1024
"""Bytes to preallocate for the WAL index (`-shm`). Enough for a 64 MiB WAL; a WAL exceeds that only if checkpoints stall."""
IN_MEMORY: Final[set[Path]] = set()
"""The directories of the databases that this process has opened with an index in memory."""
WITHOUT_LOCKS: Final[set[Path]] = set()
"""The directories in which this process has found that locks do not exclude."""
_PREFIX: Final = "objstore-wal-index-"
_VFS_NAME: Final = "objstore-anchor"
_WAL_VERSION_OFFSET: Final = 18
_INDEX_NAME: Final = "index-shm"
_WRITE_LOCK: Final = 120
_IN_USE_LOCK: Final = 128
_BUSY_S: Final = 3.0
_RETRY_MS: Final = 20
_HOLDS: Final[WeakValueDictionary[Path, _Hold]] = WeakValueDictionary()


class IndexUnavailableError(apsw.Error):
    """The index cannot be created or shared. That says nothing about the database or its drive."""


def index_of(path: Path) -> Path:
    """Return the path of an open database's index."""
    with suppress(OSError):
        if _is_trusted(folder := _folder_of(path), path):
            return next(folder.glob(_INDEX_NAME), Path(f"{path}-shm"))
    return Path(f"{path}-shm")


def needs_memory_index(path: Path) -> bool:
    """Return whether the filesystem or another process calls for an index in memory. Without /proc, there is none."""
    is_due = _is_unsafe_to_map(path.absolute().parent) or index_of(path).parent != path.parent
    return is_due and "/proc" not in machine.LACKING


def _is_unsafe_to_map(directory: Path) -> bool:
    is_unguarded = directory in WITHOUT_LOCKS or bool(shared_folder_type(directory))
    return is_unguarded or machine.is_copy_on_write(directory)


def connect_in_memory(
    path: Path, connect: Callable[[], apsw.Connection], *, is_writer: bool
) -> apsw.Connection:
    """Give the index in memory to the connection that `connect` opens and reads from. Raises `apsw.Error`."""
    real = path.resolve()
    if not _has_wal(real):  # It is new or restored.
        if not is_writer:
            return connect()
        with closing(apsw.Connection(str(real))) as connection:
            connection.pragma("journal_mode", "WAL")
    with ExitStack() as stack:
        try:
            hold = _attach(stack, real, _enter_folder(stack, real))
        except OSError as error:
            raise IndexUnavailableError(
                f"on this filesystem, SQLite needs shared memory in {machine.MEMORY_FOLDER}, "
                f"so mount a tmpfs with free space there: {error}"
            ) from error
        IN_MEMORY.add(path.absolute().parent)
        if is_writer:  # It has no busy timeout, but another process may be rebuilding the index.
            with closing(apsw.Connection(str(real))) as patient:
                patient.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
                patient.set_busy_timeout(int(_BUSY_S * 1000))
                patient.pragma("user_version")
        connection = connect()
        if hold and is_writer:
            hold.offer()
        # SQLite releases a function, and so the hold, after it has closed the connection's files.
        connection.create_scalar_function("objstore_index_hold", lambda *_: id(hold))
        return connection


class _Hold:
    """The lock and the socket beside a database. They last as long as this process has a connection to it."""

    def __init__(self, path: Path, index: int, beside: int) -> None:
        self._path, self._stack, self._is_offered = path, ExitStack(), False
        finalize(self, self._stack.close)
        self._stack.callback(os.close, os.dup(beside))
        self._index = _open(self._stack, Path(f"/proc/self/fd/{index}"), machine.ONLY_PATH)

    def offer(self) -> None:
        if not self._is_offered:
            with suppress(OSError, RuntimeError):  # A server must also start on a full volume.
                self._stack.enter_context(offer_index(self._path, self._index))
                self._is_offered = True


def _has_wal(path: Path) -> bool:
    """Read the header through SQLite, which keeps this process's locks when it closes the file."""
    file = apsw.VFSFile("", str(path), [apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_MAIN_DB, 0])
    try:
        return file.xRead(1, _WAL_VERSION_OFFSET) == b"\2"
    finally:
        file.xClose()


def _attach(stack: ExitStack, path: Path, folder: Path) -> _Hold | None:
    """Leave an anchor with the right index in `stack`. Its lock on the database shows this process to others."""
    placeholder = folder / f"{path.name}-shm"
    deadline = monotonic() + _BUSY_S
    while monotonic() < deadline:  # Another process may be opening or closing the database.
        with suppress(apsw.BusyError, BlockingIOError), ExitStack() as attempt:
            hold = _HOLDS.get(folder)
            _block_recovery(own := _create(attempt, placeholder, path))
            _point(folder / "link", path.parent)
            name = str(folder / "link" / path.name)
            anchor = apsw.Connection(name, flags=apsw.SQLITE_OPEN_READWRITE, vfs=_VFS_NAME)
            attempt.enter_context(closing(anchor)).config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
            with suppress(apsw.ProtocolError):
                anchor.pragma("user_version")
                if not os.fstat(own).st_nlink:  # SQLite may have created an unlocked one.
                    continue
                stack.push(attempt.pop_all())
                return hold  # This process already has the index.
            for target in set(machine.descriptors_of(placeholder)) - {own}:
                hold = _install_index(path, folder, target)
                machine.lock_range(target, _IN_USE_LOCK, 1, is_shared=True)
                stack.push(attempt.pop_all())
                return hold
        sleep(randbelow(_RETRY_MS) / 1000)
    raise IndexUnavailableError(
        f"it is in use by a process that has another {machine.MEMORY_FOLDER} and does not respond on a socket beside the file. "
        "Run commands in the server's container (`docker exec`), or stop that process"
    )


def _install_index(path: Path, folder: Path, target: int) -> _Hold | None:
    """Make the descriptor `target` refer to the index that others use, or to a new one. Raises `BlockingIOError` for a retry.

    This process has no locks on any index of the database yet, so it may open and close them.
    """
    local = folder / _INDEX_NAME
    with ExitStack() as stack:
        try:
            beside = _create(stack, Path(f"{path}-shm"), path)
        except OSError as error:
            kind = apsw.FullError if error.errno in NO_ROOM else apsw.CantOpenError
            raise kind(str(error)) from error
        if _is_unsafe_to_map(path.parent):  # Elsewhere, no process can map that file.
            is_blocked = machine.is_locked_by_others(beside, size_bytes=1)
            if not is_blocked and machine.is_locked_by_others(beside, _IN_USE_LOCK):
                os.dup2(beside, target, inheritable=False)  # An older release was first.
                return None
            _block_recovery(beside)
        found = next(filter(_is_locked, chain([local], offered_indexes(path, stack))), None)
        if found:
            index = _open(stack, found, os.O_RDWR | (machine.NO_FOLLOW if found == local else 0))
        elif machine.is_locked_by_others(machine.descriptors_of(path)[0]):
            raise BlockingIOError
        else:
            remove_sockets(path)
            local.unlink(missing_ok=True)
            machine.reserve(index := _create(stack, local, path), INDEX_BYTES)
        os.dup2(index, target, inheritable=False)
        hold = _HOLDS[folder] = _Hold(path, index, beside)
        if found != local:  # A server that restarts may need the index from this process.
            hold.offer()
        return hold


def _open(stack: ExitStack, file: Path, flags: int) -> int:
    stack.callback(os.close, descriptor := machine.open_file(file, flags, 0o600))
    return descriptor


def _create(stack: ExitStack, file: Path, path: Path) -> int:
    """Open a file. If it is new, give it the owner and the mode of the database at `path`."""
    try:
        descriptor = _open(stack, file, os.O_RDWR | os.O_CREAT | os.O_EXCL)
    except FileExistsError:
        return _open(stack, file, os.O_RDWR | machine.NO_FOLLOW)
    with suppress(OSError):
        database = path.stat()
        machine.set_mode(descriptor, database.st_mode & 0o666)
        machine.set_owner(descriptor, database.st_uid, database.st_gid)
    return descriptor


def _block_recovery(descriptor: int) -> None:
    """Keep SQLite from building an index in a file. Closing other descriptors does not drop this kind of lock.

    It starts at byte 0, which distinguishes it from SQLite's locks.
    """
    machine.hold_range(descriptor, _WRITE_LOCK + 1)


def _is_in_use(index: Path) -> bool:
    return bool(machine.descriptors_of(index)) or _is_locked(index)


def _is_locked(index: Path) -> bool:
    """Return whether another process uses an index. This drops the locks that this process has on it."""
    flags = os.O_RDONLY | machine.NO_WAIT
    with suppress(FileNotFoundError), os.fdopen(machine.open_file(index, flags), "rb") as file:
        return machine.is_locked_by_others(file.fileno())
    return False


@cache
def _root() -> Path:
    is_writable = os.access(machine.MEMORY_FOLDER, os.W_OK)
    return (machine.MEMORY_FOLDER if is_writable else Path(gettempdir())).resolve()


def _folder_of(path: Path) -> Path:
    status = path.stat()
    return _root() / f"{_PREFIX}{status.st_uid}-{status.st_dev}-{status.st_ino}"


def _is_trusted(folder: Path, path: Path) -> bool:
    """Return whether the folder belongs to a user who could write the database anyway."""
    found, database = folder.lstat(), path.stat()
    is_known = found.st_uid in {0, machine.user_id(), database.st_uid}
    return stat.S_ISDIR(found.st_mode) and (is_known or bool(database.st_mode & stat.S_IWOTH))


def _enter_folder(stack: ExitStack, path: Path) -> Path:
    """Create and lock the folder of a database's index."""
    _schedule_cleanup()
    folder, owner = _folder_of(path), path.stat().st_uid
    while True:
        with suppress(FileExistsError):
            folder.mkdir(0o700)
            with suppress(OSError):  # A command that root runs must not lock the server out.
                machine.set_owner(folder, owner)
        if _lock(stack, folder, waits=True):
            if not _is_trusted(folder, path):
                raise PermissionError(f"{folder} belongs to another user")
            return folder


def _lock(stack: ExitStack, folder: Path, *, waits: bool) -> bool:
    """Return False if another process has removed the folder."""
    with suppress(FileNotFoundError):
        descriptor = _open(stack, folder, os.O_RDONLY | machine.ONLY_DIRECTORY | machine.NO_FOLLOW)
        machine.lock_file(descriptor, waits=waits)
        return os.fstat(descriptor).st_nlink > 0
    return False


@cache
def _schedule_cleanup() -> None:
    _remove_unused()
    atexit.register(_remove_unused)


def _remove_unused() -> None:
    for folder in _root().glob(f"{_PREFIX}*"):
        with suppress(OSError), ExitStack() as stack:
            is_own = machine.user_id() in {0, folder.lstat().st_uid}
            is_locked = is_own and _lock(stack, folder, waits=False)
            if is_locked and not any(map(_is_in_use, folder.glob(_INDEX_NAME))):
                shutil.rmtree(folder)


def _point(link: Path, target: Path) -> None:
    link.unlink(missing_ok=True)
    link.symlink_to(target)


class _AnchorVfs(apsw.VFS):
    def xFullPathname(self, name: str) -> str:  # noqa: N802 - SQLite's name
        return name  # SQLite would resolve the link.

    def xSleep(self, microseconds: int) -> int:  # noqa: N802 - SQLite's name
        return microseconds  # SQLite would wait 10 seconds for the lock on the placeholder.

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:  # noqa: N802 - SQLite's name
        file = apsw.VFSFile("", name, flags)
        if flags[0] & apsw.SQLITE_OPEN_WAL:
            link = Path(name.filename() if isinstance(name, apsw.URIFilename) else str(name)).parent
            _point(link, link.parent)
        return file


_VFS: Final = _AnchorVfs(_VFS_NAME, "")
