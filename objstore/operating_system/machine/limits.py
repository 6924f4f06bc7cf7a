"""The resource limits of this process (`ulimit`), which Windows lacks, and its CPUs."""

from __future__ import annotations

import os
import sys
from typing import Final, Literal

if sys.platform != "win32":
    import resource

__all__ = [
    "all_limits",
    "highest_open_files_limit",
    "open_files_limit",
    "raise_open_files_limit",
    "soft_limits",
    "usable_cpus",
]


_FILES_MAX: Final = 1 << 20
"""The open files to count on where there is no limit."""
_FILES_MAX_MACOS: Final = 10_240
"""macOS reports no hard limit, but rejects a higher soft limit."""


def usable_cpus() -> int:
    """Return the number of CPUs that this process may run on."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def soft_limits(*kinds: Literal["AS", "CPU", "DATA", "FSIZE", "NPROC"]) -> list[int]:
    """Return those of the named limits that are set."""
    if sys.platform == "win32":
        return []
    limits = (resource.getrlimit(getattr(resource, f"RLIMIT_{kind}"))[0] for kind in kinds)
    return [limit for limit in limits if limit != resource.RLIM_INFINITY]


def all_limits() -> list[tuple[int, int]]:
    """Return every soft and hard limit, for comparison with another process."""
    if sys.platform == "win32":
        return []
    names = [name for name in dir(resource) if name.startswith("RLIMIT_")]
    return [resource.getrlimit(getattr(resource, name)) for name in names]


def open_files_limit() -> int:
    """Return how many files and sockets this process may have open now."""
    if sys.platform == "win32":
        return _FILES_MAX
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return _FILES_MAX if soft == resource.RLIM_INFINITY else soft


def highest_open_files_limit() -> int:
    """Return what `raise_open_files_limit` raises the limit to."""
    if sys.platform == "win32":
        return _FILES_MAX
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY:
        return hard
    return max(soft, _FILES_MAX_MACOS if sys.platform == "darwin" else _FILES_MAX)


def raise_open_files_limit() -> None:
    if sys.platform != "win32":
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if soft != (highest := highest_open_files_limit()):
            resource.setrlimit(resource.RLIMIT_NOFILE, (highest, hard))
