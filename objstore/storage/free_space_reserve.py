"""The free-space reserve of a drive, which is left for deletes, the catalog and repairs.

A store that fills its filesystem completely cannot record a delete, so a drive rejects new shards before it is full. The reserve
is 2% of the capacity, from 1 to 20 GiB, but at most 10% of a small filesystem. 1% of the inodes, up to 100,000, is reserved too,
because many small objects exhaust those first.

A drive on which a write ran out of space has no free bytes, whatever its filesystem reports, until a test write succeeds.
"""

from __future__ import annotations

import os
from math import inf
from pathlib import Path
from tempfile import TemporaryFile
from time import monotonic
from typing import Final

from objstore.model.errors import StorageFull
from objstore.model.limits import GIB, MIB
from objstore.model.names import DriveId
from objstore.operating_system import machine
from objstore.operating_system.free_space import EXHAUSTED, NO_ROOM, space_of
from objstore.storage.drive import DriveUsage
from objstore.storage.layout import SHARDS_NAME, TMP_NAME

__all__ = ["default_reserve_bytes", "full_error", "usage_of"]

_RESERVE_BYTES_MIN: Final = 1 * GIB
_RESERVE_BYTES_MAX: Final = 20 * GIB
_FILES_PER_RESERVED_FILE: Final = 100
_RESERVE_FILES_MAX: Final = 100_000
_TEST_BYTES: Final = 8 * MIB
_TEST_INTERVAL_S: Final = 2.0


def default_reserve_bytes(total_bytes: int) -> int:
    return min(max(total_bytes // 50, _RESERVE_BYTES_MIN), total_bytes // 10, _RESERVE_BYTES_MAX)


def usage_of(directory: Path, reserve_bytes: int | None) -> DriveUsage:
    """Return the space and inode usage of a directory's filesystem. Raises `OSError`.

    `reserve_bytes` is the space that shard writes must leave free; None selects the default.
    """
    space = space_of(directory)
    if reserve_bytes is None:
        reserve_bytes = default_reserve_bytes(space.total_bytes)
    seems_free = space.free_bytes > reserve_bytes + _TEST_BYTES and space.has_inodes(1)
    is_exhausted = EXHAUSTED and seems_free and _is_exhausted(directory.resolve())
    return DriveUsage(
        total_bytes=space.total_bytes,
        free_bytes=0 if is_exhausted else space.free_bytes,
        reserve_bytes=reserve_bytes,
        total_files=space.total_files,
        free_files=space.free_files,
        reserve_files=min(space.total_files // _FILES_PER_RESERVED_FILE, _RESERVE_FILES_MAX),
    )


def _is_exhausted(directory: Path) -> bool:
    if monotonic() >= EXHAUSTED.get(directory, inf):
        EXHAUSTED[directory] = monotonic() + _TEST_INTERVAL_S
        # A union filesystem can keep these folders on different disks.
        if all(_has_room(directory / name) for name in (TMP_NAME, SHARDS_NAME)):
            EXHAUSTED.pop(directory, None)
    return directory in EXHAUSTED


def _has_room(folder: Path) -> bool:
    try:
        with TemporaryFile(dir=folder) as file:
            machine.reserve(file.fileno(), _TEST_BYTES)
            # Some filesystems only pretend to preallocate, compress zeros, or report a quota at the sync.
            file.writelines([os.urandom(MIB)] * (_TEST_BYTES // MIB))
            file.flush()
            machine.sync_content(file.fileno())
    except OSError as error:
        return error.errno not in NO_ROOM
    return True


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
        "drive has reached its free-space reserve"
        if usage.free_bytes
        else "drive is full, or has reached a quota",
        drive=drive,
        directory=str(directory),
        free_bytes=usage.free_bytes,
        reserve_bytes=usage.reserve_bytes,
    )
