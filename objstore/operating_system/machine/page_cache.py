"""Small reads from the page cache that never wait for the drive, for callers that make several in each request."""

from __future__ import annotations

import ctypes
import os
from typing import Final

from objstore.operating_system.machine.files import read_into
from objstore.operating_system.machine.linux_calls import HAS_PREADV2, RWF_NOWAIT, Vector
from objstore.operating_system.machine.platforms import C_LIBRARY

__all__ = ["PageCacheReader"]

_PREADV2: Final = C_LIBRARY["preadv64v2"] if HAS_PREADV2 and not hasattr(os, "RWF_NOWAIT") else None
"""The C function, for a Python that lacks it. It converts no arguments and does not save `errno`, which would double its time."""


class PageCacheReader:
    """Reads into one buffer, which it reuses. It needs `READ_AT_ONCE`. Only one thread may use it at a time."""

    def __init__(self) -> None:
        self._buffer = memoryview(b"")
        self._vector = Vector()
        self._vector_pointer = ctypes.byref(self._vector)
        self._offset = ctypes.c_int64()

    def read(self, descriptor: int, size_bytes: int, offset: int) -> memoryview | None:
        """Return the bytes, which are valid until the next call. Return None if any of them is not cached, or after an error."""
        if size_bytes > len(self._buffer):
            self._buffer = memoryview(bytearray(size_bytes))
            self._vector.base = ctypes.addressof(ctypes.c_char.from_buffer(self._buffer))
        part = self._buffer[:size_bytes]
        if _PREADV2 is None:
            try:
                count = read_into(descriptor, part, offset, RWF_NOWAIT)
            except OSError:
                return None
        else:
            self._vector.size = size_bytes
            self._offset.value = offset
            count = _PREADV2(descriptor, self._vector_pointer, 1, self._offset, RWF_NOWAIT)
        return part if count == size_bytes else None
