"""Memory tuning for the C allocator and Python's garbage collector.

Bodies pass through short-lived buffers of 64 KiB to a few MiB. By default, glibc returns such memory to the kernel each time, and
the kernel clears the pages again on reuse, which costs 25% of the system time of an upload. Keeping up to `_KEPT_BYTES` at the
top of the heap avoids this. Other C libraries are left unchanged.

All threads share one heap. By default, glibc has up to 8 for each CPU, and each keeps the size of its largest burst, so their sum
rises for hours under a steady load. The threads rarely wait for that heap, because most allocations happen under the GIL.
"""

from __future__ import annotations

import gc
import threading
from typing import Final

from objstore.model.limits import MIB
from objstore.operating_system import machine
from objstore.server.process.resource_limits import address_space_limit

__all__ = ["keep_freed_memory", "settle_objects", "share_one_heap"]

_KEPT_BYTES: Final = 32 * MIB
_OWN_MAPPING_BYTES_MIN: Final = 8 * MIB
_GROWTH_BYTES: Final = 1 * MIB
_SMALL_STACK_BYTES: Final = 1 * MIB
_YOUNG_OBJECTS_MAX: Final = 10_000
"""Objects made and not freed before the collector looks for circles among them. Requests leave none; looking cost them 4 %."""
_TRIM_THRESHOLD, _TOP_PAD, _MMAP_THRESHOLD, _ARENA_MAX = -1, -2, -3, -8  # of malloc.h


def keep_freed_memory() -> bool:
    """Tell the allocator to keep what is freed; return whether it understood. For the whole process, at its start."""
    if address_space_limit():
        threading.stack_size(_SMALL_STACK_BYTES)  # By default, each thread maps 8 MiB.
    wanted = (
        (_ARENA_MAX, 1),
        (_MMAP_THRESHOLD, _OWN_MAPPING_BYTES_MIN),
        (_TRIM_THRESHOLD, _KEPT_BYTES),
        (_TOP_PAD, _GROWTH_BYTES),
    )
    return all(machine.tune_allocator(name, value) for name, value in wanted)


def share_one_heap() -> None:
    """Let all threads share one heap, for a command that has no other need for tuning. Call this at its start."""
    machine.tune_allocator(_ARENA_MAX, 1)


def settle_objects() -> None:
    """Take what is there at the end of a start out of the collector's sight: it stays as long as the process.

    Imports leave next to nothing that could be collected, and looking for it takes as long as opening a store.
    """
    gc.freeze()
    gc.set_threshold(_YOUNG_OBJECTS_MAX, *gc.get_threshold()[1:])
