"""Calls of Linux that `os` lacks when Python was built against an old C library, as those of conda-forge are.

The C library that is loaded at run time usually has them, so this module calls it directly.
"""

from __future__ import annotations

import ctypes
import os
import sys
from typing import Final

__all__ = ["HAS_PREADV2", "RWF_NOWAIT", "Vector", "pidfd_open", "preadv2"]

RWF_NOWAIT: Final = 8
_PIDFD_OPEN: Final = 434
"""The number of the system call, which is the same on amd64 and arm64."""

_LIBRARY: Final = ctypes.CDLL("ucrtbase" if sys.platform == "win32" else None, use_errno=True)
HAS_PREADV2: Final[bool] = sys.platform == "linux" and hasattr(_LIBRARY, "preadv64v2")


class Vector(ctypes.Structure):
    """C's `struct iovec`."""

    _fields_ = (("base", ctypes.c_void_p), ("size", ctypes.c_size_t))


if HAS_PREADV2:
    _LIBRARY.preadv64v2.restype = ctypes.c_ssize_t
    _LIBRARY.preadv64v2.argtypes = (
        ctypes.c_int,
        ctypes.POINTER(Vector),
        ctypes.c_int,
        ctypes.c_int64,
        ctypes.c_int,
    )


def preadv2(descriptor: int, buffer: memoryview, offset: int, flags: int) -> int:
    """Fill a buffer like `os.preadv` with flags. Raises `OSError`."""
    if not buffer.nbytes:
        return 0
    vector = Vector(ctypes.addressof(ctypes.c_char.from_buffer(buffer)), buffer.nbytes)
    return _checked(_LIBRARY.preadv64v2(descriptor, vector, 1, offset, flags))


def pidfd_open(pid: int) -> int:
    """Return a descriptor of a process, like `os.pidfd_open`. Raises `OSError`."""
    return _checked(_LIBRARY.syscall(_PIDFD_OPEN, pid, 0))


def _checked(result: int) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
