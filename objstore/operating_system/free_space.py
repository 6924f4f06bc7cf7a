"""The free space of a filesystem: what `statvfs` estimates, and what failed writes have shown.

The estimate can be absent or absurd. A FUSE filesystem reports zeros by default, gateways to cloud storage report exabytes, and
shared folders of virtual machines invent inode counts. It also omits many quotas, and a union filesystem adds up its branches.
So a directory in which a write ran out of space is *exhausted* until a test write succeeds
(`objstore.storage.free_space_reserve`).
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final, NamedTuple

from objstore.operating_system import machine

__all__ = [
    "EXHAUSTED",
    "NO_ROOM",
    "ON_EXHAUSTED",
    "UNKNOWN_BYTES",
    "Space",
    "note_exhausted",
    "space_of",
]

NO_ROOM: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
UNKNOWN_BYTES: Final = 1 << 50
"""The size and the free space of a filesystem that reports no credible size."""
_CREDIBLE_MAX: Final = 1 << 55
EXHAUSTED: Final[dict[Path, float]] = {}
"""The real paths of the exhausted directories that this process knows, each with the monotonic time of its next test write."""
ON_EXHAUSTED: Final[set[Callable[[], object]]] = set()
"""What `note_exhausted` calls, on any thread."""
_UNCOUNTED: Final[set[Path]] = set()
"""The directories in which a file could be created although no inodes were reported as free."""


class Space(NamedTuple):
    """The credible figures of a filesystem."""

    total_bytes: int = UNKNOWN_BYTES
    free_bytes: int = UNKNOWN_BYTES
    total_files: int = 0
    """0 if the number of inodes is unlimited or unknown."""
    free_files: int = 0
    is_read_only: bool = False

    def has_inodes(self, count: int) -> bool:
        return not self.total_files or self.free_files >= count


def space_of(place: Path | int) -> Space:
    """Return the estimate for a directory or an open file. Raises `OSError`."""
    try:
        status = machine.filesystem_status(place)
    except OSError as error:
        if error.errno not in {errno.ENOSYS, errno.EOPNOTSUPP, errno.EOVERFLOW}:
            raise
        return Space()
    total, free = status.total_bytes, status.free_bytes
    if not 0 < total < _CREDIBLE_MAX:
        total, free = UNKNOWN_BYTES, free or UNKNOWN_BYTES
    files, free_files = status.total_files, status.free_files
    is_credible = 0 <= free_files <= files < _CREDIBLE_MAX
    if not is_credible or (files and not free_files and _is_uncounted(place)):
        files = free_files = 0
    free = free if 0 <= free <= total else total
    return Space(total, free, files, free_files, status.is_read_only)


def note_exhausted(directory: Path) -> None:
    """Record that a write ran out of space in a directory."""
    EXHAUSTED.setdefault(directory.resolve(), 0.0)
    for notify in tuple(ON_EXHAUSTED):
        notify()


def _is_uncounted(place: Path | int) -> bool:
    if isinstance(place, Path) and place not in _UNCOUNTED:
        with suppress(OSError):
            TemporaryFile(dir=place).close()
            if not machine.filesystem_status(place).free_files:
                _UNCOUNTED.add(place)
    return place in _UNCOUNTED
