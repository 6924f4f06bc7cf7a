"""The free-space reserve of a drive, which is left for deletes, the catalog and repairs.

A store that fills its filesystem completely cannot record a delete, so a drive rejects new shards before it is full. The reserve
is 2% of the capacity or 1 GiB, whichever is more, but at most 10% of a small filesystem. 1% of the inodes is reserved too,
because many small objects exhaust those first.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from objstore.model.errors import StorageFull
from objstore.model.limits import GIB
from objstore.model.names import DriveId
from objstore.storage.drive import DriveUsage

__all__ = ["default_reserve_bytes", "full_error", "usage_of"]

_RESERVE_BYTES_MIN: Final = 1 * GIB
_FILES_PER_RESERVED_FILE: Final = 100


def default_reserve_bytes(total_bytes: int) -> int:
    return min(max(total_bytes // 50, _RESERVE_BYTES_MIN), total_bytes // 10)


def usage_of(directory: Path, reserve_bytes: int | None) -> DriveUsage:
    """Return the space and inode usage of a directory's filesystem. Raises `OSError`.

    `reserve_bytes` is the space that shard writes must leave free; None selects the default.
    """
    status = os.statvfs(directory)
    total_bytes = status.f_blocks * status.f_frsize
    return DriveUsage(
        total_bytes=total_bytes,
        free_bytes=status.f_bavail * status.f_frsize,
        reserve_bytes=default_reserve_bytes(total_bytes)
        if reserve_bytes is None
        else reserve_bytes,
        total_files=status.f_files,
        free_files=status.f_favail,
        reserve_files=status.f_files // _FILES_PER_RESERVED_FILE,
    )


def full_error(usage: DriveUsage, size_bytes: int, drive: DriveId, directory: Path) -> StorageFull:
    """Return the error for a write that does not fit. It says whether the drive lacks space or inodes."""
    if usage.takes_bytes(size_bytes):
        return StorageFull(
            "the filesystem has free space but is almost out of inodes (see `df -i`)",
            drive=drive,
            directory=str(directory),
            free_files=usage.free_files,
            reserve_files=usage.reserve_files,
        )
    return StorageFull(
        "drive has reached its free-space reserve",
        drive=drive,
        directory=str(directory),
        free_bytes=usage.free_bytes,
        reserve_bytes=usage.reserve_bytes,
    )
