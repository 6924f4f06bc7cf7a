"""A pool of page-aligned buffers, so that drives can write and read bodies without intermediate copies.

Buffers are reused because fresh memory is expensive: the kernel clears each page on first access, and on a virtual machine the
host does so again. A buffer that is handed out belongs to a *lease*. Every view of the buffer keeps the lease alive, including
slices, read-only views, data that a transport has not sent yet, and hung drive writes. The memory returns to the pool when the
last view is released. The pool never inspects leased memory, so it cannot mistake it for free.

Buffers are not cleared: callers must expose only the bytes that they filled. The pool keeps at most `kept_bytes_max` of idle
memory, in addition to what is leased. It is thread-safe without a lock, because a lease may end anywhere, even during `take`.
"""

from __future__ import annotations

import ctypes
import mmap
from collections import deque
from typing import Any, Final

from objstore import machine
from objstore.model.errors import check
from objstore.model.limits import KIB, MIB
from objstore.storage.format import Buffer

__all__ = ["ALIGNMENT_BYTES", "AlignedBuffers", "is_aligned"]

ALIGNMENT_BYTES: Final = 4 * KIB
"""What every drive of today takes for address, offset and length of a direct transfer."""
_HUGE_BYTES_MIN: Final = 2 * MIB
"""From here on the kernel is asked for large pages: a transfer of 8 MiB then costs half the processor time."""
_CLASS_BYTES_MIN: Final = 64 * KIB


class AlignedBuffers:
    """Lends buffers, and keeps those that come back for the next ones."""

    def __init__(self, *, kept_bytes_max: int) -> None:
        self._kept_bytes_max = kept_bytes_max
        self._shelves: dict[int, _Shelf] = {}

    @property
    def kept_bytes(self) -> int:
        """Memory that waits for its next use."""
        return sum(shelf.class_bytes * len(shelf.idle) for shelf in tuple(self._shelves.values()))

    def take(self, size: int) -> memoryview:
        """Return a writable buffer of that many bytes, aligned, with arbitrary content."""
        check(size > 0, "a buffer has at least one byte")
        class_bytes = _class_of(size)
        shelf = self._shelves.get(class_bytes)
        if shelf is None:
            shelf = self._shelves.setdefault(class_bytes, _Shelf(class_bytes, self))
        try:
            region = shelf.idle.pop()
        except IndexError:
            self._make_room(class_bytes)
            region = _allocate(class_bytes)
        lease = shelf.lease.from_buffer(region)
        lease.region = region
        return memoryview(lease).cast("B")[:size]

    def give_back(self, region: mmap.mmap) -> None:
        """Keep memory that nobody looks at any more; what is too much goes back to the kernel."""
        class_bytes = len(region)
        if self.kept_bytes + class_bytes <= self._kept_bytes_max:
            self._shelves[class_bytes].idle.append(region)

    def _make_room(self, class_bytes: int) -> None:
        """Let go of the sizes of yesterday, where those that are wanted now would find no room when they come back."""
        if self.kept_bytes + class_bytes > self._kept_bytes_max:
            for shelf in tuple(self._shelves.values()):
                shelf.idle.clear()


class _Lease:
    """Memory in use; its subclasses are arrays of one size, because only those export a buffer and know their own end."""

    pool: AlignedBuffers
    region: mmap.mmap

    def __del__(self) -> None:
        self.pool.give_back(self.region)


class _Shelf:
    """Buffers of one size that wait for their next use."""

    def __init__(self, class_bytes: int, pool: AlignedBuffers) -> None:
        self.class_bytes = class_bytes
        self.idle: deque[mmap.mmap] = deque()
        self.lease: Any = type("Lease", (_Lease, ctypes.c_ubyte * class_bytes), {"pool": pool})


def is_aligned(buffer: Buffer) -> bool:
    """Tell whether a drive can write from this memory directly; only known for writable views."""
    if not isinstance(buffer, memoryview) or buffer.readonly or len(buffer) < ALIGNMENT_BYTES:
        return False
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
    return address % ALIGNMENT_BYTES == 0


def _class_of(size: int) -> int:
    """Powers of two, so that a size that comes again finds a buffer, at most twice as large."""
    return max(_CLASS_BYTES_MIN, 1 << (size - 1).bit_length())


def _allocate(size: int) -> mmap.mmap:
    region = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    if size >= _HUGE_BYTES_MIN:
        machine.use_large_pages(region)
    return region
