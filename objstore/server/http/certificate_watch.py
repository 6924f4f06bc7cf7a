"""Detection of renewed certificate files. Kubernetes replaces files in a running container without sending a signal."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

__all__ = ["FilesSeen", "see_files", "watch_files"]

FilesSeen = tuple[tuple[int, int, int] | None, ...]
"""What tells one content of files from the next."""
LOOK_EVERY_S: Final = 60.0


def see_files(files: Sequence[Path]) -> FilesSeen:
    """Look at files, behind links; blocks."""
    return tuple(map(_see, files))


async def watch_files(
    files: Sequence[Path],
    known: FilesSeen,
    on_change: Callable[[], None],
    *,
    every_s: float = LOOK_EVERY_S,
) -> None:
    """Call back each time that files are no longer what they were, until cancelled.

    Of a pair that is replaced one by one the first change is told, too, and the second one when it is there.
    """
    while files:
        await asyncio.sleep(every_s)
        seen = await asyncio.to_thread(see_files, files)
        if seen != known:
            known = seen
            on_change()


def _see(file: Path) -> tuple[int, int, int] | None:
    try:
        status = file.stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size
