"""A pool of page-aligned buffers, so that drives can write and read bodies without intermediate copies.

Buffers are slices of one memory mapping, the *arena*. Reusing the arena avoids the cost of fresh pages, which the kernel must
zero on first access and a virtual machine's host must fault in as well. The arena uses huge pages, which halves the CPU time of
direct I/O. Allocation is first fit, so only as much of the arena becomes resident as was ever in use at once. A buffer that does
not fit gets its own mapping.

A buffer belongs to a *lease*. Every view of the buffer keeps the lease alive, including slices, read-only views, data that a
transport has not sent yet, and hung drive writes. The memory returns to the pool when the last view is released.

Buffers are not cleared: callers must expose only the bytes that they filled. Thread-safe.
"""

from __future__ import annotations

import ctypes
from threading import Lock
from typing import Any, Final

from objstore.model.errors import check
from objstore.model.limits import KIB, MIB
from objstore.operating_system import machine
from objstore.storage.format import Buffer

__all__ = ["ALIGNMENT_BYTES", "BUFFERS", "AlignedBuffers", "is_aligned"]

ALIGNMENT_BYTES: Final = 4 * KIB
"""Direct I/O requires addresses, offsets and lengths that are multiples of this."""
_UNIT_BYTES: Final = 64 * KIB


class AlignedBuffers:
    """A pool of page-aligned buffers for direct I/O, allocated from one fixed-size memory mapping."""

    def __init__(self, *, arena_bytes: int) -> None:
        self._arena = machine.private_memory(arena_bytes)
        self._used = bytearray(arena_bytes // _UNIT_BYTES)
        """The allocation map of the buffer pool: one byte for each 64 KiB of the pool, set to 1 while that memory is in use."""
        self._lease: Any = type("Lease", (_Lease, ctypes.c_ubyte * arena_bytes), {})
        self._lock = Lock()

    def take(self, size: int) -> memoryview:
        """Return an aligned, writable buffer of `size` bytes. It is not zeroed, and may still hold data from an earlier use."""
        check(size > 0, "a buffer has at least one byte")
        count = -(-size // _UNIT_BYTES)
        with self._lock:
            first = self._used.find(bytes(count))
            if first >= 0:
                self._used[first : first + count] = b"\1" * count
        if first < 0:
            return memoryview(machine.private_memory(size))
        lease = self._lease.from_buffer(self._arena)
        lease.units = self._used, first, count
        start = first * _UNIT_BYTES
        return memoryview(lease).cast("B")[start : start + size]


class _Lease:
    """Owns a buffer's memory and returns it to the pool when the last view of the buffer is released.

    Subclasses are ctypes arrays, because no other type supports both the buffer protocol and a `__del__` method.
    """

    units: tuple[bytearray, int, int]

    def __del__(self) -> None:
        # Takes no lock, because a lease can end inside `take`. Freeing units never invalidates the result of a search.
        used, first, count = self.units
        used[first : first + count] = bytes(count)


def is_aligned(buffer: Buffer) -> bool:
    """Return whether a buffer can be used for direct I/O: a writable, page-aligned `memoryview` of at least 4 KiB.

    A read-only buffer never qualifies, because ctypes cannot determine its address.
    """
    if not isinstance(buffer, memoryview) or buffer.readonly or len(buffer) < ALIGNMENT_BYTES:
        return False
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
    return address % ALIGNMENT_BYTES == 0


BUFFERS: Final = AlignedBuffers(arena_bytes=64 * MIB)
"""The process-wide pool of aligned buffers, shared by uploads, downloads and drive I/O."""
