"""The WAL index of a database in `/dev/shm`, for filesystems on which SQLite cannot map it beside the database.

Some filesystems have no shared memory maps. On a full copy-on-write filesystem, a write to one kills the process with SIGBUS. The
index holds no data, because the first process that opens it rebuilds it from the WAL. So it can be anywhere, provided that all
processes use the same one. `memory_index` verifies that by their locks.

SQLite has no setting for the place. But it appends `-shm` to the path of a process's first connection to a file, and shares that
index among the later ones. So a short-lived *anchor* connection opens the database and the WAL through a symbolic link to their
directory, which then changes to the folder of the index.
"""

from __future__ import annotations

import atexit
import fcntl
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cache
from pathlib import Path
from tempfile import gettempdir
from time import sleep
from typing import Final

import apsw

from objstore import machine

__all__ = ["IN_MEMORY", "IndexUnavailableError", "index_of", "memory_index", "needs_memory_index"]

IN_MEMORY: Final[set[Path]] = set()
"""The directories of the databases that this process has opened with an index in memory."""
_MEMORY: Final = Path("/dev/shm")  # noqa: S108 - `_is_trusted` checks each folder in it
_PREFIX: Final = "objstore-wal-index-"
_VFS_NAME: Final = "objstore-anchor"
_WAL_VERSION_OFFSET: Final = 18
_ATTEMPTS: Final = 100
_RETRY_S: Final = 0.01
_BUSY_MS: Final = 2_000


class IndexUnavailableError(apsw.Error):
    """The index cannot be created or shared. That says nothing about the database or its drive."""


def index_of(path: Path) -> Path:
    """Return the path of an open database's index."""
    with suppress(OSError):
        if _is_trusted(folder := _folder_of(path), path):
            return next(folder.glob("*-shm"), Path(f"{path}-shm"))
    return Path(f"{path}-shm")


def needs_memory_index(path: Path) -> bool:
    """Return whether the filesystem or another process calls for an index in memory. Without /proc, there is none."""
    is_due = machine.is_copy_on_write(path.parent) or index_of(path).parent != path.parent
    return is_due and "/proc" not in machine.LACKING


@contextmanager
def memory_index(path: Path, *, starts_wal: bool) -> Iterator[None]:
    """Give the index in memory to the connections that first read a database within this block. Raises `apsw.Error`.

    A new or restored database is not in WAL mode and has no index, unless `starts_wal` is set.
    """
    real = path.resolve()
    with ExitStack() as stack:
        file = apsw.VFSFile(
            "", str(real), [apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_MAIN_DB, 0]
        )
        stack.callback(file.xClose)
        has_wal = file.xRead(1, _WAL_VERSION_OFFSET) == b"\2"
        if starts_wal and not has_wal:
            with closing(apsw.Connection(str(real))) as connection:
                connection.pragma("journal_mode", "WAL")
        try:
            if starts_wal or has_wal:
                folder = _enter_folder(stack, real)
                if _may_use(folder / f"{real.name}-shm", real, file):
                    _point(folder / "link", real.parent)
                    name = str(folder / "link" / real.name)
                    anchor = apsw.Connection(name, flags=apsw.SQLITE_OPEN_READWRITE, vfs=_VFS_NAME)
                    stack.enter_context(closing(anchor)).set_busy_timeout(_BUSY_MS)
                    anchor.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
                    anchor.pragma("user_version")
                    IN_MEMORY.add(path.absolute().parent)
        except OSError as error:
            raise IndexUnavailableError(
                f"on this filesystem, SQLite needs shared memory in {_MEMORY}, so mount a writable tmpfs there: {error}"
            ) from error
        yield


def _may_use(index: Path, path: Path, file: apsw.VFSFile) -> bool:
    """Return False if an older release uses the index beside the database. The lock on `file` shows this process to others."""
    for _ in range(_ATTEMPTS):  # Another process may be opening or closing the database.
        with suppress(apsw.BusyError):
            file.xLock(apsw.SQLITE_LOCK_SHARED)
            if _is_in_use(index) or machine.descriptors_of(Path(f"{index} (deleted)")):
                return True
            if not any(map(machine.is_locked_by_others, machine.descriptors_of(path)[:1])):
                return True
            if machine.is_copy_on_write(path.parent) and _is_in_use(Path(f"{path}-shm")):
                return False
            file.xUnlock(apsw.SQLITE_LOCK_NONE)
        sleep(_RETRY_S)
    raise IndexUnavailableError(
        f"it is in use by a process whose shared memory is not in this {_MEMORY}. Run the command in the server's "
        f"container (`docker exec`), or restart the server if {_MEMORY} was emptied"
    )


def _is_in_use(index: Path) -> bool:
    if machine.descriptors_of(index):
        return True
    flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW
    with suppress(FileNotFoundError), os.fdopen(os.open(index, flags), "rb") as file:
        return machine.is_locked_by_others(file.fileno())
    return False


@cache
def _root() -> Path:
    return (_MEMORY if os.access(_MEMORY, os.W_OK) else Path(gettempdir())).resolve()


def _folder_of(path: Path) -> Path:
    status = path.stat()
    return _root() / f"{_PREFIX}{status.st_uid}-{status.st_dev}-{status.st_ino}"


def _is_trusted(folder: Path, path: Path) -> bool:
    """Return whether the folder belongs to a user who could write the database anyway."""
    found, database = folder.lstat(), path.stat()
    is_known = found.st_uid in {0, os.geteuid(), database.st_uid}
    return stat.S_ISDIR(found.st_mode) and (is_known or bool(database.st_mode & stat.S_IWOTH))


def _enter_folder(stack: ExitStack, path: Path) -> Path:
    """Create and lock the folder of a database's index."""
    _schedule_cleanup()
    folder, owner = _folder_of(path), path.stat().st_uid
    while True:
        with suppress(FileExistsError):
            folder.mkdir(0o700)
            with suppress(OSError):  # A command that root runs must not lock the server out.
                os.chown(folder, owner, -1, follow_symlinks=False)
        if _lock(stack, folder, fcntl.LOCK_EX):
            if not _is_trusted(folder, path):
                raise PermissionError(f"{folder} belongs to another user")
            return folder


def _lock(stack: ExitStack, folder: Path, operation: int) -> bool:
    """Return False if another process has removed the folder."""
    with suppress(FileNotFoundError):
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        stack.callback(os.close, descriptor)
        fcntl.flock(descriptor, operation)
        return os.fstat(descriptor).st_nlink > 0
    return False


@cache
def _schedule_cleanup() -> None:
    _remove_unused()
    atexit.register(_remove_unused)


def _remove_unused() -> None:
    for folder in _root().glob(f"{_PREFIX}*"):
        with suppress(OSError), ExitStack() as stack:
            is_own = os.geteuid() in {0, folder.lstat().st_uid}
            is_locked = is_own and _lock(stack, folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if is_locked and not any(map(_is_in_use, folder.glob("*-shm"))):
                shutil.rmtree(folder)


def _point(link: Path, target: Path) -> None:
    link.unlink(missing_ok=True)
    link.symlink_to(target)


class _AnchorVfs(apsw.VFS):
    def xFullPathname(self, name: str) -> str:  # noqa: N802 - SQLite's name
        return name  # SQLite would resolve the link.

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:  # noqa: N802 - SQLite's name
        file = apsw.VFSFile("", name, flags)
        if flags[0] & apsw.SQLITE_OPEN_WAL:
            link = Path(name.filename() if isinstance(name, apsw.URIFilename) else str(name)).parent
            _point(link, link.parent)
        return file


_VFS: Final = _AnchorVfs(_VFS_NAME, "")
