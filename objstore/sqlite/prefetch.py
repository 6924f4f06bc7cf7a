"""A SQLite VFS for statements that walk whole B-trees in key order, such as the integrity check.

When SQLite reads an interior page whose subtree fits the page cache, the VFS first reads that subtree in the order of the disk.
This only fills the cache, so it cannot change a result. A Python VFS holds the GIL during I/O, so a server must not use it.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

import apsw

from objstore.model.limits import MIB
from objstore.operating_system.cgroup_limits import spare_memory_bytes
from objstore.sqlite.btree_pages import PARSE_ERRORS, children_of
from objstore.sqlite.overlay import overlaid, vfs_of
from objstore.sqlite.python_vfs import PythonVfs

__all__ = ["prefetching_vfs"]

CACHE_BYTES_MIN: Final = 4 * MIB
_DEPTH_MAX: Final = 20
_PAGE_BYTES_MIN: Final = 512
_TIMES_MAX: Final = 4
"""How often one page starts a prefetch. It limits the waste if a statement makes lookups instead of a walk."""
_PREFETCHED: Final = 0x80


class _File(apsw.VFSFile):
    def __init__(self, base: str, name: apsw.URIFilename, flags: list[int]) -> None:
        super().__init__(base, name, flags)
        self._cache_bytes = max(CACHE_BYTES_MIN, spare_memory_bytes() // 2)
        self._states = bytearray()
        """For each interior page, the prefetches that it has started, and whether it is part of one and was not read since."""

    def xRead(self, amount: int, offset: int) -> bytes:  # noqa: N802 - SQLite's name
        data = super().xRead(amount, offset)
        if offset and len(data) == amount >= _PAGE_BYTES_MIN:
            with suppress(apsw.Error, *PARSE_ERRORS):
                if children := children_of(data):
                    self._on_interior(offset // amount + 1, children, amount)
        return data

    def _on_interior(self, page: int, children: list[int], size: int) -> None:
        if not self._states:
            self._states = bytearray(self.xFileSize() // size + 1)
        if self._states[page] & _PREFETCHED:
            self._states[page] -= _PREFETCHED
        elif self._states[page] < _TIMES_MAX:
            self._states[page] += 1
            pages_max = self._cache_bytes // size
            if self._estimate(children, size) <= pages_max:
                self._prefetch(children, size, pages_max)

    def _estimate(self, children: list[int], size: int) -> int:
        """Estimate the number of leaves from one path."""
        count = 1
        for _ in range(_DEPTH_MAX):
            if not children:
                break
            count *= len(children)
            children = self._children(children[len(children) // 2], size)
        return count

    def _prefetch(self, level: list[int], size: int, pages_left: int) -> None:
        while level and pages_left > 0:
            pages, level = sorted(level)[:pages_left], []
            pages_left -= len(pages)
            for page in pages:
                if children := self._children(page, size):
                    self._states[page] |= _PREFETCHED
                    level += children

    def _children(self, page: int, size: int) -> list[int]:
        return children_of(super().xRead(size, (page - 1) * size))


class _Vfs(PythonVfs):
    def __init__(self, base: str) -> None:
        self.name, self._base = f"objstore-prefetch-{base}", base
        super().__init__(self.name, base)

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:  # noqa: N802 - SQLite's name
        if isinstance(name, apsw.URIFilename) and flags[0] & apsw.SQLITE_OPEN_MAIN_DB:
            return _File(self._base, name, flags)
        return apsw.VFSFile(self._base, name, flags)


_vfs_over: Final = cache(_Vfs)


def prefetching_vfs(path: Path) -> str:
    """Return the name of the VFS with which to open a database."""
    return _vfs_over(vfs_of(overlaid(path)) or "").name
