"""Copy-on-write views of the databases in a directory, for a process that must neither change nor lock them.

A view is a sparse file in a private folder, beside a copy of the WAL. Pages that this process has not written are read from the
original file. A view is valid only while the original stays unchanged, which the caller must check.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import apsw

from objstore.operating_system.free_space import NO_ROOM, space_of

__all__ = ["is_overlaid", "is_view", "overlaid", "overlay", "vfs_of"]

_PAGE_BYTES: Final = 4096
_FREE_BYTES_MIN: Final = 16 * 1024 * 1024
_VFS_NAME: Final = "objstore-overlay"
_MAIN: Final = apsw.SQLITE_OPEN_MAIN_DB
_FOLDERS: Final[dict[Path, Path]] = {}
_VIEWS: Final[dict[str, tuple[Path, set[int]]]] = {}
"""The original of each view, and the pages that the view has replaced."""


@contextmanager
def overlay(directory: Path, folder: Path) -> Iterator[None]:
    """Make this process use views in the new `folder` instead of a directory's databases. Raises `OSError`."""
    folder, views = folder.resolve(), {}
    folder.mkdir()
    for path in directory.absolute().glob("[!.]*.sqlite"):
        view = folder / path.name
        try:
            for end in ("-wal", "-journal"):
                with suppress(FileNotFoundError):
                    shutil.copyfile(f"{path}{end}", f"{view}{end}")
            size_bytes = path.stat().st_size
        except OSError as error:
            if error.errno in NO_ROOM:
                raise
            view.mkdir()  # It fails to open like the original, instead of looking new.
            continue
        view.touch()
        os.truncate(view, size_bytes)
        views[str(view)] = path, set[int]()
    if space_of(folder).free_bytes < _FREE_BYTES_MIN:  # A failed write would look like damage.
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(folder))
    _VIEWS.update(views)
    _FOLDERS[directory.absolute()] = folder
    try:
        yield
    finally:
        _FOLDERS.pop(directory.absolute(), None)
        for name in views:
            del _VIEWS[name]


def is_overlaid(directory: Path) -> bool:
    return bool(_FOLDERS) and directory.absolute() in _FOLDERS


def overlaid(path: Path) -> Path:
    """Return the path at which this process opens a database."""
    return _FOLDERS[path.absolute().parent] / path.name if is_overlaid(path.parent) else path


def is_view(path: Path) -> bool:
    """Return whether a path opens a view, whose file lacks most pages and must be read only through SQLite."""
    return str(overlaid(path)) in _VIEWS


def vfs_of(path: Path) -> str | None:
    return _VFS_NAME if str(path) in _VIEWS else None


class _View(apsw.VFSFile):
    def __init__(self, name: apsw.URIFilename, flags: list[int]) -> None:
        original, self._written = _VIEWS[name.filename()]
        self._original = apsw.VFSFile("", str(original), [apsw.SQLITE_OPEN_READONLY | _MAIN, 0])
        super().__init__("", name, flags)

    def xRead(self, amount: int, offset: int) -> bytes:  # noqa: N802 - SQLite's name
        if offset // _PAGE_BYTES in self._written:
            return super().xRead(amount, offset)
        return self._original.xRead(amount, offset)

    def xWrite(self, data: Any, offset: int) -> None:  # noqa: N802 - SQLite's name
        super().xWrite(data, offset)
        self._written.add(offset // _PAGE_BYTES)

    def xClose(self) -> None:  # noqa: N802 - SQLite's name
        self._original.xClose()
        super().xClose()


class _Vfs(apsw.VFS):
    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:  # noqa: N802 - SQLite's name
        if isinstance(name, apsw.URIFilename) and name.filename() in _VIEWS:
            return _View(name, flags)
        return apsw.VFSFile("", name, flags)


_VFS: Final = _Vfs(_VFS_NAME, "")
