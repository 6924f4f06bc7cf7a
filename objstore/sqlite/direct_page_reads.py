"""Direct reads of a database's pages, past SQLite. Reads of neighboring pages are merged. Everything here blocks."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import apsw

from objstore.model.limits import KIB, MIB
from objstore.operating_system import machine
from objstore.sqlite.overlay import is_view
from objstore.sqlite.page_watch import PageWatch

__all__ = ["SEEK_BYTES", "STEP_BYTES", "PageFile"]

SEEK_BYTES: Final = 512 * KIB
"""About what a hard disk transfers in half the time of a seek."""
STEP_BYTES: Final = 16 * MIB
"""The work of one step of a scan, as `PageFile.cost_bytes` counts it: 0.1 to 0.2 seconds of a hard disk."""
_MERGED_GAP_BYTES: Final = 32 * KIB
_READ_BYTES_MAX: Final = MIB


class PageFile:
    """The pages of one database file. With a `watch`, only pages that are current are returned; otherwise any may be stale.

    It borrows a descriptor from SQLite, because closing another one would drop SQLite's locks. A connection to the file must
    therefore be open during each read, and be passed to `attach` first.
    """

    def __init__(self, watch: PageWatch | None = None) -> None:
        self._watch = watch
        self._descriptor = -1
        self._identity: os.stat_result | None = None
        self._offset = 0
        self.page_bytes = 0
        self.merged_gap_bytes = _MERGED_GAP_BYTES
        """Unwanted pages up to this size are read to save a call. They take room in the page cache."""
        self.cost_bytes = 0
        """The bytes that were read or passed over, and `SEEK_BYTES` for each longer jump."""

    def attach(self, connection: apsw.Connection) -> bool:
        """Return whether pages can be read. They cannot from a replaced file or a view, or without a list of descriptors."""
        path = Path(connection.filename)
        self.page_bytes = connection.pragma("page_size")
        if is_view(path):
            return False
        with suppress(OSError):
            self._identity = self._identity or path.stat()
            if not self._is_own(self._descriptor):
                self._descriptor = next(filter(self._is_own, machine.descriptors_of(path)), -1)
            return self._descriptor >= 0 and os.path.samestat(path.stat(), self._identity)
        return False

    def _is_own(self, descriptor: int) -> bool:
        with suppress(OSError):
            status = os.fstat(descriptor)
            return self._identity is not None and os.path.samestat(status, self._identity)
        return False

    def runs(self, pages: Sequence[int]) -> Iterator[Sequence[int]]:
        """Split ascending page numbers into the groups that one `read` takes."""
        gap, span = 1 + self.merged_gap_bytes // self.page_bytes, _READ_BYTES_MAX // self.page_bytes
        first = 0
        for at in range(1, len(pages) + 1):
            is_end = at == len(pages)
            if is_end or pages[at] - pages[at - 1] > gap or pages[at] - pages[first] >= span:
                yield pages[first:at]
                first = at

    def read(self, run: Sequence[int]) -> dict[int, bytes]:
        """Return the pages of a run by number. Those that are unreadable or not current are missing."""
        size, first = self.page_bytes, run[0]
        offset, length = (first - 1) * size, (run[-1] - first + 1) * size
        skipped = offset - self._offset
        self.cost_bytes += length + (skipped if 0 <= skipped < SEEK_BYTES else SEEK_BYTES)
        self._offset = offset + length
        try:
            data = machine.read_at(self._descriptor, length, offset)
        except OSError:
            return {}
        return {
            page: content
            for page in (run if self._watch is None else self._watch.unchanged(run))
            if len(content := data[(page - first) * size : (page - first + 1) * size]) == size
        }
