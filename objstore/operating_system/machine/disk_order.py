"""Calls that let a batch of files be read and written in the order of the disk. Only Linux has them."""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from functools import cache
from typing import Final

from objstore.operating_system.machine.platforms import UNSUPPORTED, is_linux, unsupported

if sys.platform != "win32":
    import fcntl

__all__ = ["disk_position", "sync_filesystem", "write_out"]

_FS_IOC_FIEMAP: Final = 0xC020660B
_MAP: Final = struct.Struct("=QQIII4x8xQ40x")
"""`struct fiemap` with one extent: start, length, flags, extents found, extents wanted, and the extent's physical offset."""
_WRITE: Final = 2
_WRITE_AND_WAIT: Final = 7
"""The flags of `sync_file_range(2)`."""


def disk_position(descriptor: int) -> int:
    """Return the offset on the device at which a file starts, or 0 if the filesystem does not tell."""
    if sys.platform == "win32" or not is_linux():
        return 0
    try:
        found = fcntl.ioctl(descriptor, _FS_IOC_FIEMAP, _MAP.pack(0, 1, 0, 0, 1, 0))
    except OSError:
        return 0
    return int(_MAP.unpack(found)[-1])


def write_out(descriptor: int, *, waits: bool) -> None:
    """Send a file's cached data to the device, if the system can. That does not make it durable. Raises `OSError`.

    An error that this call reports is not reported again by a sync.
    """
    if is_linux():
        flags, whole = _WRITE_AND_WAIT if waits else _WRITE, ctypes.c_int64(0)
        failed = _c_library().sync_file_range(descriptor, whole, whole, flags)
        if failed and (error := _last_error()).errno not in UNSUPPORTED:
            raise error


def sync_filesystem(descriptor: int) -> None:
    """Sync all files on the filesystem of an open file, where `syncs_as_a_whole` allows it. Raises `OSError`."""
    if not is_linux():
        raise unsupported()
    if _c_library().syncfs(descriptor):
        raise _last_error()


@cache
def _c_library() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _last_error() -> OSError:
    return OSError(number := ctypes.get_errno(), os.strerror(number))
