"""The space that files occupy on a drive and in the page cache."""

from __future__ import annotations

import ctypes
import os
import shutil
import sys
from pathlib import Path
from typing import Final, NamedTuple

from objstore.operating_system.machine.platforms import C_LIBRARY, UNSUPPORTED

if sys.platform == "win32":
    from objstore.operating_system.machine import windows


__all__ = [
    "FALLOCATE",
    "FilesystemStatus",
    "allocated_bytes",
    "entry_order",
    "entry_status",
    "filesystem_status",
    "forget_pages",
    "give_back",
    "reserve",
]


FALLOCATE: Final = getattr(C_LIBRARY, "fallocate64", None) or getattr(C_LIBRARY, "fallocate", None)
"""Both have 64-bit offsets: glibc has the first name, and musl only the second."""
_PUNCH_HOLE: Final = 0x02 | 0x01
"""`FALLOC_FL_PUNCH_HOLE`, which requires `FALLOC_FL_KEEP_SIZE`."""
_BLOCK_BYTES: Final = 512


class FilesystemStatus(NamedTuple):
    """What a filesystem reports about itself. The free figures are those for an unprivileged user."""

    total_bytes: int
    free_bytes: int
    total_files: int = 0
    free_files: int = 0
    is_read_only: bool = False


def filesystem_status(place: Path | int) -> FilesystemStatus:
    """Query the filesystem of a directory or an open file. No cache answers for a remote one. Raises `OSError`."""
    if sys.platform == "win32":
        usage = shutil.disk_usage(
            windows.path_of(place).parent if isinstance(place, int) else place
        )
        return FilesystemStatus(usage.total, usage.free)
    status = os.fstatvfs(place) if isinstance(place, int) else os.statvfs(place)
    unit = status.f_frsize or status.f_bsize
    return FilesystemStatus(
        total_bytes=status.f_blocks * unit,
        free_bytes=status.f_bavail * unit,
        total_files=status.f_files,
        free_files=status.f_favail,
        is_read_only=bool(status.f_flag & os.ST_RDONLY),
    )


def entry_order(entry: os.DirEntry[str]) -> int:
    """Return a sort key for the place of an entry's status on the disk: its inode number, if the listing has that."""
    return 0 if sys.platform == "win32" else entry.inode()


def entry_status(entry: os.DirEntry[str]) -> os.stat_result:
    """Return the status of a directory entry. On Windows, the listing's own lacks the inode and the link count."""
    if sys.platform == "win32":
        return os.lstat(entry.path)
    return entry.stat(follow_symlinks=False)


def allocated_bytes(status: os.stat_result) -> int:
    """Return the space that a file occupies on its drive."""
    if sys.platform == "win32":
        return status.st_size
    return status.st_blocks * _BLOCK_BYTES


def reserve(descriptor: int, size_bytes: int) -> bool:
    """Preallocate the beginning of a file. Return False if that is unsupported. Raises `OSError`, as for a full drive."""
    if not hasattr(os, "posix_fallocate"):
        return False
    try:
        os.posix_fallocate(descriptor, 0, size_bytes)
    except OSError as error:
        if error.errno not in UNSUPPORTED:
            raise
        return False
    return True


def give_back(descriptor: int, offset: int, size_bytes: int) -> bool:
    """Punch a hole in a file, which then reads as zeros. Return False if that failed or is unsupported."""
    if FALLOCATE is None:
        return False
    offsets = ctypes.c_int64(offset), ctypes.c_int64(size_bytes)
    return bool(FALLOCATE(descriptor, _PUNCH_HOLE, *offsets) == 0)


def forget_pages(descriptor: int, offset: int = 0, size_bytes: int = 0) -> None:
    """Evict a range of a file, by default all of it, from the page cache. Only Linux can."""
    if sys.platform == "linux" and hasattr(os, "posix_fadvise"):
        os.posix_fadvise(descriptor, offset, size_bytes, os.POSIX_FADV_DONTNEED)
