"""Reads the write fence: the cutoff time of garbage collection. The catalog rejects writes of data created before that time.

Garbage collection sets the fence from the clock, and each data ID contains its creation time. If the clock ran hours ahead and
was then corrected, IDs based on the clock alone would make every upload fail until the clock reached the fence. So the server
uses the fence as a lower bound for the time in new IDs.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

import apsw

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.instant import Instant
from objstore.operating_system.hung_directories import attempt
from objstore.sqlite.opening import open_reader

__all__ = ["write_fence"]

_CACHE_KIB: Final = 64


def write_fence(directories: Iterable[Path], now: Instant) -> Instant:
    """Return the earliest creation time that new object data may have: `now`, or the garbage collection cutoff if that is later.

    The catalog rejects data that was created before the cutoff. The latest cutoff in the catalog files of `directories` is used.
    This call blocks.
    """
    found = [now]
    for directory in directories:
        path = directory / CATALOG_FILE_NAME
        with suppress(OSError, apsw.Error):
            found.append(attempt(path, partial(_fence_in, path)))
    return max(found)


def _fence_in(path: Path) -> Instant:
    path.stat()
    with closing(open_reader(path, cache_kib=_CACHE_KIB)) as connection:
        return Instant(connection.execute("SELECT max(fence) FROM partitions").get or 0)
