"""The operating system that this process runs on, and its C library."""

from __future__ import annotations

import ctypes
import sys
from typing import Final

__all__ = ["C_LIBRARY", "is_linux"]

C_LIBRARY: Final = ctypes.CDLL("ucrtbase" if sys.platform == "win32" else None)


def is_linux() -> bool:
    return sys.platform == "linux"
