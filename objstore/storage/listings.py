"""Paged listings of the shard folders of a drive.

A filesystem returns names in no useful order, so a page cannot start after a name without reading the whole folder again. A
listing therefore keeps its folder open between pages. Each cursor is valid once: a caller that lost a page gets an error when it
repeats the request, and never a listing with a gap.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from threading import Lock
from typing import Final

from objstore.model.errors import DriveUnavailable
from objstore.storage.drive import NamePage

__all__ = ["Listings"]

PAGE_NAMES: Final = 2_000
"""Even with names of 255 bytes, a page takes only half of an RPC frame."""
_OPEN_MAX: Final = 8
_IDLE_TICKS_MAX: Final = 60
"""Five minutes of the drive's maintenance timer."""


class Listings:
    """The unfinished listings of one drive. Thread-safe. Dropping a listing closes its folder."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._open: dict[bytes, tuple[Iterator[str], int]] = {}
        """The remaining names and the tick of the last page, by cursor. The oldest listing is first."""
        self._tick = 0

    def __len__(self) -> int:
        return len(self._open)

    def page(self, folder: Path, cursor: bytes) -> NamePage:
        """Start or continue a listing. Blocks. Raises `OSError`, or `DriveUnavailable` for an unknown cursor."""
        with self._lock:
            rest, _ = self._open.pop(cursor, (None, 0)) if cursor else (_names(folder), 0)
        if rest is None:
            raise DriveUnavailable("the listing of a shard folder has expired", folder=str(folder))
        names = tuple(islice(rest, PAGE_NAMES))
        if len(names) < PAGE_NAMES:
            return NamePage(names)
        cursor = os.urandom(16)
        with self._lock:
            self._open[cursor] = rest, self._tick
            if len(self._open) > _OPEN_MAX:
                del self._open[next(iter(self._open))]
        return NamePage(names, cursor)

    def close_idle(self) -> None:
        """Count a tick of the maintenance timer, and drop the listings that their callers have abandoned."""
        with self._lock:
            self._tick += 1
            oldest = self._tick - _IDLE_TICKS_MAX
            self._open = {cursor: one for cursor, one in self._open.items() if one[1] > oldest}

    def close(self) -> None:
        with self._lock:
            self._open = {}


def _names(folder: Path) -> Iterator[str]:
    with os.scandir(folder) as entries:
        for entry in entries:
            # A stray file can have a name that is not UTF-8, which no message could carry.
            yield entry.name.encode(errors="replace").decode()
