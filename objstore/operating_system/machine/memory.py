"""Memory mappings, the C allocator, and the memory that the machine and this process have."""

from __future__ import annotations

import mmap
import os
import shutil
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.operating_system.machine.platforms import C_LIBRARY

if sys.platform == "win32":
    from objstore.operating_system.machine import windows
else:
    import resource

__all__ = [
    "MEMORY_FOLDER",
    "physical_bytes",
    "private_memory",
    "resident_bytes",
    "return_freed_memory",
    "shared_memory",
    "tune_allocator",
]

MEMORY_FOLDER: Final = Path("/dev/shm")  # noqa: S108
"""Linux's folder in memory. All users can write there, so a file in it must be unnamed, or in a private folder."""


def private_memory(size_bytes: int) -> mmap.mmap:
    """Return page-aligned memory. It has pages of 2 MiB where the kernel offers them, because those cost less to fill."""
    if sys.platform == "win32":
        return mmap.mmap(-1, size_bytes)
    region = mmap.mmap(-1, size_bytes, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    if sys.platform == "linux":
        with suppress(AttributeError, OSError):
            region.madvise(mmap.MADV_HUGEPAGE)
    return region


def shared_memory(size_bytes: int) -> int:
    """Return a descriptor of unnamed memory that children can map. Raises `OSError`."""
    descriptor = _unnamed_file()
    os.ftruncate(descriptor, size_bytes)
    return descriptor


def _unnamed_file() -> int:
    """Return the descriptor of an empty file, which is in memory if the system allows that."""
    if sys.platform == "linux":
        # The interpreter may lack the call, or a container's rules may refuse it.
        with suppress(AttributeError, OSError):
            return os.memfd_create("objstore", os.MFD_CLOEXEC)
        # A read-only container has no other writable folder. A full one would crash the process that maps the file.
        with suppress(OSError), tempfile.TemporaryFile(dir=MEMORY_FOLDER) as file:
            if shutil.disk_usage(MEMORY_FOLDER).free > 0:
                return os.dup(file.fileno())
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


def physical_bytes() -> int:
    """Return the memory of the machine."""
    if sys.platform == "win32":
        return windows.physical_bytes()
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def resident_bytes() -> int:
    """Return the resident memory of this process. Without /proc, POSIX systems report only its peak."""
    if sys.platform == "win32":
        return windows.resident_bytes()
    try:
        pages = Path("/proc/self/statm").read_text(encoding="ascii").split()[1]
    except OSError:
        unit_bytes = 1 if sys.platform == "darwin" else 1024
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes
    return int(pages) * os.sysconf("SC_PAGE_SIZE")


def tune_allocator(option: int, value: int) -> bool:
    """Set an option of glibc's `mallopt`. Return False if the C library does not accept it."""
    mallopt = getattr(C_LIBRARY, "mallopt", None)
    return mallopt is not None and bool(mallopt(option, value))


def return_freed_memory() -> None:
    """Give the free pages inside glibc's heap back to the kernel. Closed TLS connections leave many."""
    if trim := getattr(C_LIBRARY, "malloc_trim", None):
        trim(0)
