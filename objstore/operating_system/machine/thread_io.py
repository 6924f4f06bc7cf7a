"""What the kernel counts of one thread's I/O. Only Linux does; the functions return None elsewhere."""

from __future__ import annotations

import sys
from pathlib import Path

if sys.platform == "linux":
    import resource

__all__ = ["blocks_read", "completed_transfers"]


def completed_transfers(native_id: int) -> int | None:
    """Return how many read and write calls of a thread of this process have returned. This touches no drive."""
    if sys.platform != "linux":
        return None
    try:
        words = Path(f"/proc/self/task/{native_id}/io").read_bytes().split()
        return sum(int(words[words.index(name) + 1]) for name in (b"syscr:", b"syscw:"))
    except (OSError, ValueError):
        return None


def blocks_read() -> int | None:
    """Return how much the calling thread has read from local drives, as opposed to the page cache."""
    if sys.platform != "linux":
        return None
    return resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
