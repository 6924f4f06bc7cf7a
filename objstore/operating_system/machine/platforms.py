"""The operating system that this process runs on, and its C library."""

from __future__ import annotations

import ctypes
import errno
import os
import sys
from typing import Final

__all__ = ["C_LIBRARY", "UNSUPPORTED", "is_linux", "is_windows", "platform_name", "unsupported"]


C_LIBRARY: Final = ctypes.CDLL("ucrtbase" if sys.platform == "win32" else None)
UNSUPPORTED: Final = (errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL, errno.ENOSYS)
"""The `errno` values of a call that the kernel or the filesystem lacks."""


def is_linux() -> bool:
    return sys.platform == "linux"


def is_windows() -> bool:
    return sys.platform == "win32"


def platform_name() -> str:
    return {"linux": "Linux", "darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)


def unsupported() -> OSError:
    """Return the error for a call that this machine lacks."""
    return OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))
