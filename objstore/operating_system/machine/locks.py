"""File locks between processes. A conflict raises `BlockingIOError`, and other failures raise `OSError`.

A *file lock* (`flock`) belongs to an open file. A *range lock* (`fcntl`) is the kind that SQLite uses. It belongs to the process,
which loses it when it closes any descriptor of the file.
"""

from __future__ import annotations

import os
import struct
import sys

from objstore.operating_system.machine.platforms import unsupported

if sys.platform == "win32":
    from objstore.operating_system.machine import windows
else:
    import fcntl

__all__ = [
    "hold_range",
    "is_locked_by_others",
    "lock_file",
    "lock_range",
    "unlock_file",
    "unlock_ranges",
]


def lock_file(descriptor: int, *, is_shared: bool = False, waits: bool = False) -> None:
    if sys.platform == "win32":
        windows.lock(descriptor, is_shared=is_shared, waits=waits)
    else:
        fcntl.flock(descriptor, _operation(is_shared=is_shared, waits=waits))


def unlock_file(descriptor: int) -> None:
    if sys.platform == "win32":
        windows.unlock(descriptor)
    else:
        fcntl.flock(descriptor, fcntl.LOCK_UN)


def lock_range(
    descriptor: int,
    offset: int = 0,
    size_bytes: int = 0,
    *,
    is_shared: bool = False,
    waits: bool = False,
) -> None:
    """Lock a range, by default the whole file. Windows always locks the whole file."""
    if sys.platform == "win32":
        windows.lock(descriptor, is_shared=is_shared, waits=waits)
    else:
        fcntl.lockf(descriptor, _operation(is_shared=is_shared, waits=waits), size_bytes, offset)


def unlock_ranges(descriptor: int) -> None:
    if sys.platform == "win32":
        windows.unlock(descriptor)
    else:
        fcntl.lockf(descriptor, fcntl.LOCK_UN)


def hold_range(descriptor: int, size_bytes: int) -> None:
    """Take a shared range lock on the beginning of a file, which closing other descriptors does not drop. Only Linux can."""
    if sys.platform != "linux":
        raise unsupported()
    lock = struct.pack("hhqqq", fcntl.F_RDLCK, os.SEEK_SET, 0, size_bytes, 0)
    fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, lock)


def is_locked_by_others(descriptor: int, offset: int = 0, size_bytes: int = 0) -> bool:
    """Return whether another process has a range lock within a range, by default the whole file. Only Linux can."""
    if sys.platform != "linux":
        raise unsupported()
    query = struct.pack("hhqqq", fcntl.F_WRLCK, os.SEEK_SET, offset, size_bytes, 0)
    kind: int = struct.unpack_from("h", fcntl.fcntl(descriptor, fcntl.F_GETLK, query))[0]
    return kind != fcntl.F_UNLCK


if sys.platform != "win32":

    def _operation(*, is_shared: bool, waits: bool) -> int:
        return (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | (0 if waits else fcntl.LOCK_NB)
