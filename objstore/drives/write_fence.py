"""Reads the write fence: the garbage collection cutoff time. The catalog rejects new object data that was created before it.

Garbage collection sets the fence from the clock, and each data ID contains its creation time. If the clock ran hours ahead and
was then corrected, IDs based on the clock alone would make every upload fail until the clock reached the fence. So the server
uses the fence as a lower bound for the time in new IDs.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import apsw

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.instant import Instant
from objstore.sqlite.file import open_reader

__all__ = ["write_fence"]

_CACHE_KIB: Final = 64


def write_fence(directories: Iterable[Path], now: Instant) -> Instant:
    """Return the earliest creation time that newly written object data may have, or `now` if that is later.

    The catalog rejects data that was created before the cutoff time of garbage collection. This call blocks.
    """
    found = [now]
    for directory in directories:
        path = directory / CATALOG_FILE_NAME
        with suppress(OSError, apsw.Error):
            if path.exists():
                with closing(open_reader(path, cache_kib=_CACHE_KIB)) as connection:
                    fence = connection.execute("SELECT max(fence) FROM partitions").get
                    found.append(Instant(fence or 0))
    return max(found)
