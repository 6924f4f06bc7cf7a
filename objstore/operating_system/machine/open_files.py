"""The table of file descriptors of this process."""

from __future__ import annotations

import ctypes
import errno
import os
import sys
from pathlib import Path
from typing import Final

from objstore.operating_system.machine.platforms import C_LIBRARY, is_linux, unsupported

if sys.platform != "win32":
    import fcntl

__all__ = ["descriptors", "descriptors_of", "duplicate_above", "separate_descriptors"]


_OWN_DESCRIPTORS: Final = Path("/proc/self/fd")
_CLOSE_RANGE: Final = 436
_CLOSE_RANGE_UNSHARE: Final = 2
_LAST_DESCRIPTOR: Final = 2**32 - 1


def descriptors() -> list[int] | None:
    """Return the files that this process has open; None where the machine does not tell."""
    try:
        return [int(name) for name in os.listdir(_OWN_DESCRIPTORS)]  # noqa: PTH208 -- names, no paths
    except OSError:
        return None


def descriptors_of(path: Path) -> list[int]:
    """Return the descriptors that this process has open for a file.

    Use these instead of opening the file again, because closing a second descriptor would drop SQLite's POSIX locks.
    """
    target = os.path.realpath(path)
    return [number for number in descriptors() or () if _refers_to(number, target)]


def _refers_to(descriptor: int, target: str) -> bool:
    try:
        return os.readlink(f"/proc/self/fd/{descriptor}") == target  # noqa: PTH115 - runs for every open file
    except OSError:
        return False  # closed concurrently


def separate_descriptors(*, keep: int) -> None:
    """Give the calling thread its own table of descriptors, with only the standard streams and `keep`. Raises `OSError`."""
    arguments = map(ctypes.c_ulong, (keep + 1, _LAST_DESCRIPTOR, _CLOSE_RANGE_UNSHARE))
    if not is_linux() or C_LIBRARY.syscall(_CLOSE_RANGE, *arguments) != 0:
        raise OSError(errno.ENOSYS, "close_range is not available")
    os.closerange(3, keep)


def duplicate_above(descriptor: int, number: int) -> int:
    """Return a copy of a descriptor with a higher number than `number`. Raises `OSError`."""
    if sys.platform == "win32":
        raise unsupported()
    return fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, number + 1)
