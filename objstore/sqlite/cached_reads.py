"""A SQLite VFS that reads only from the page cache, so that a query fails with `WouldBlock` instead of waiting for the drive.

It costs about 2 microseconds for each page that SQLite's own cache lacks. APSW holds the GIL while a Python VFS opens, locks or
closes a file. That is safe on the local filesystems that have `RWF_NOWAIT`, because those calls need no I/O for a file that is
already open. On FUSE or NFS they can hang, so no connection that may wait uses a Python VFS.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import apsw

from objstore.operating_system import machine
from objstore.operating_system.machine import PageCacheReader, read_into
from objstore.sqlite.overlay import is_view
from objstore.sqlite.python_vfs import PythonVfs

__all__ = ["CachedVfs", "WouldBlock", "cached_vfs"]

_AT_ONCE: Final = machine.READ_AT_ONCE or 0


class WouldBlock(Exception):
    """A read needs a page that is not in memory. It has changed nothing, and its connection remains usable."""

    def __init__(self, file: object) -> None:
        super().__init__()
        self.file = file
        """Whatever identifies the database to the owner of the connection."""


class CachedVfs(PythonVfs):
    """The VFS for one connection. Its reads wait until `stop_waiting`, so that the connection can be opened."""

    def __init__(self, descriptor: int) -> None:
        self.name = f"objstore-cached-{id(self)}"
        super().__init__(self.name, "")
        self._descriptor = descriptor
        self.file: object = None

    def stop_waiting(self, file: object) -> None:
        """Make reads of uncached pages raise `WouldBlock(file)`."""
        self.file = file

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:  # noqa: N802 - SQLite's name
        if flags[0] & apsw.SQLITE_OPEN_MAIN_DB:
            return _File(self, name, flags, self._descriptor)
        if flags[0] & apsw.SQLITE_OPEN_WAL:
            return _WalFile(self, name, flags)
        return apsw.VFSFile("", name, flags)


class _File(apsw.VFSFile):
    def __init__(
        self, vfs: CachedVfs, name: str | apsw.URIFilename | None, flags: list[int], descriptor: int
    ) -> None:
        super().__init__("", name, flags)
        self._vfs = vfs
        self._descriptor = descriptor
        self._page_cache = PageCacheReader()

    def xRead(self, amount: int, offset: int) -> Any:  # noqa: N802 - SQLite's name
        data = self._page_cache.read(self._descriptor, amount, offset)
        if data is not None:
            return data
        # After an I/O error, the read that waits reports it.
        if self._vfs.file is None:
            return machine.read_at(self._descriptor, amount, offset)
        raise WouldBlock(self._vfs.file)


class _WalFile(_File):
    """The WAL has no locks, so it gets a descriptor of its own."""

    def __init__(
        self, vfs: CachedVfs, name: str | apsw.URIFilename | None, flags: list[int]
    ) -> None:
        super().__init__(vfs, name, flags, -1)
        path = name.filename() if isinstance(name, apsw.URIFilename) else str(name)
        try:
            self._descriptor = machine.open_file(path, os.O_RDONLY)
        except OSError as error:
            super().xClose()
            raise apsw.CantOpenError(str(error)) from error

    def xClose(self) -> None:  # noqa: N802 - SQLite's name
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)
        super().xClose()


def cached_vfs(path: Path) -> CachedVfs | None:
    """Return a VFS for a database in WAL mode, or None if its filesystem cannot tell what is cached.

    The caller must keep another connection to the database open until the new one has read from it. The VFS borrows a descriptor
    from SQLite, because closing one of its own would drop this process's locks. SQLite closes no descriptor of a file while any
    connection has a lock on it, and in WAL mode each has one from its first read on.
    """
    descriptors = machine.descriptors_of(path) if _AT_ONCE and not is_view(path) else []
    for descriptor in descriptors[:1]:
        with suppress(OSError):
            with suppress(BlockingIOError):
                read_into(descriptor, memoryview(bytearray(1)), 0, _AT_ONCE)
            return CachedVfs(descriptor)
    return None
