"""A model of a hard disk with a small page cache. It adds up the time of the reads of catalog files, by SQLite and past it."""

from __future__ import annotations

import os
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Lock

import apsw
import pytest

from objstore.operating_system import machine

SEEK_MS = 1000 / 150
BYTES_PER_MS = 180_000
NEAR_BYTES = 512 * 1024
"""A longer jump is a seek."""
_PAGE = 4096


class CatalogDisk:
    """Counts the reads of one file that miss a cache of `cache_bytes`."""

    def __init__(self, path: Path, cache_bytes: int) -> None:
        self.path = path
        self.seeks = 0
        self.busy_ms = 0.0
        self._cached: OrderedDict[int, None] = OrderedDict()
        self._pages_max = cache_bytes // _PAGE
        self._head = 0
        self._lock = Lock()

    def reset(self) -> None:
        self.seeks, self.busy_ms = 0, 0.0
        self._cached.clear()

    def read(self, offset: int, size: int) -> None:
        with self._lock:
            for page in range(offset // _PAGE, -(-(offset + size) // _PAGE)):
                if page not in self._cached:
                    skipped = (page - self._head) * _PAGE
                    is_seek = not 0 <= skipped <= NEAR_BYTES
                    self.seeks += is_seek
                    self.busy_ms += SEEK_MS if is_seek else (skipped + _PAGE) / BYTES_PER_MS
                    self._head = page + 1
                self._cached[page] = None
                self._cached.move_to_end(page)
                if len(self._cached) > self._pages_max:
                    self._cached.popitem(last=False)


class _File(apsw.VFSFile):
    disk: CatalogDisk | None = None

    def xRead(self, amount: int, offset: int) -> bytes:  # noqa: N802 - SQLite's name
        if self.disk is not None and offset:  # Each new connection reads the first page.
            self.disk.read(offset, amount)
        return super().xRead(amount, offset)


class _Vfs(apsw.VFS):
    disk: CatalogDisk | None = None

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:  # noqa: N802 - SQLite's name
        file = _File("", name, flags)
        if self.disk and isinstance(name, apsw.URIFilename):
            file.disk = self.disk if name.filename() == str(self.disk.path) else None
        return file


_VFS_NAME = "catalog-disk"
_VFS = _Vfs(_VFS_NAME, "")


@contextmanager
def catalog_disk(path: Path, cache_bytes: int) -> Iterator[CatalogDisk]:
    """Model the disk of a catalog file, for the read connections that are opened in the block."""
    disk = _VFS.disk = CatalogDisk(path.resolve(), cache_bytes)
    read_at = machine.read_at

    def counted(descriptor: int, size_bytes: int, offset: int) -> bytes:
        if os.path.samestat(os.fstat(descriptor), path.stat()):
            disk.read(offset, size_bytes)
        return read_at(descriptor, size_bytes, offset)

    def vfs_of(file: Path) -> str | None:
        return _VFS_NAME if file.resolve() == disk.path else None

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(machine, "read_at", counted)
        patch.setattr("objstore.sqlite.opening.vfs_of", vfs_of)
        patch.setattr("objstore.sqlite.prefetch.vfs_of", vfs_of)
        for module in ("sqlite.prefetch", "metadata.sqlite.read_ahead"):
            patch.setattr(f"objstore.{module}.spare_memory_bytes", lambda: cache_bytes)
        patch.setattr("objstore.sqlite.prefetch.CACHE_BYTES_MIN", 0)
        yield disk
