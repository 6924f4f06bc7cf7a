"""The control groups (cgroups) of this process, of both versions, and the memory that they allow.

A cgroup is also bound by the limits of its ancestors, so the lowest limit on the path to the root applies.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from objstore.operating_system import machine

__all__ = [
    "GROUPS",
    "OWN_GROUPS",
    "cgroup_directories",
    "cgroup_limits",
    "cgroup_words",
    "memory_limit",
    "spare_memory_bytes",
]

GROUPS: Final = Path("/sys/fs/cgroup")
OWN_GROUPS: Final = Path("/proc/self/cgroup")
_MEMINFO: Final = Path("/proc/meminfo")
_UNLIMITED: Final = 1 << 50
"""For no limit, cgroup v1 has -1 or a number above this one, and cgroup v2 has `max`."""


def memory_limit(
    groups: Path = GROUPS, own: Path = OWN_GROUPS, meminfo: Path = _MEMINFO
) -> int | None:
    """Return the memory limit in bytes, or None if none is below the machine's memory.

    Above `memory.high`, processes nearly stand still. The limit of an LXC container is on a cgroup that it does not see, and
    shows only in `/proc/meminfo`.
    """
    directories = cgroup_directories("memory", groups, own)
    limits = [*cgroup_limits(directories, "memory.max", "memory.high", "memory.limit_in_bytes")]
    limits += [int(kib) * 1024 for kib in re.findall(r"MemTotal:\s+(\d+)", _read(meminfo))]
    for directory in cgroup_directories("memory", groups, own):
        limits += map(
            int, re.findall(r"hierarchical_memory_limit (\d+)", _read(directory / "memory.stat"))
        )
    return min((one for one in limits if 0 < one < machine.physical_bytes()), default=None)


def spare_memory_bytes() -> int:
    """Estimate the memory that is left for this process's page cache. Without a limit, others get half of the machine's."""
    return max(0, (memory_limit() or machine.physical_bytes() // 2) - machine.resident_bytes())


def cgroup_limits(directories: Iterator[Path], *names: str) -> Iterator[int]:
    words = (
        word
        for directory in directories
        for name in names
        for word in cgroup_words(directory / name)
    )
    return (int(word) for word in words if word.isdecimal() and int(word) < _UNLIMITED)


def cgroup_directories(controller: str, groups: Path, own: Path) -> Iterator[Path]:
    """Yield the directories of this process's cgroup and of its ancestors. In a container, only the top one may exist."""
    for line in _read(own).splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers and controller not in controllers.split(","):
            continue
        top = groups / controller if controllers else groups
        group = top / path.lstrip("/")
        yield from (one for one in (group, *group.parents) if one.is_relative_to(top))


def cgroup_words(file: Path) -> list[str]:
    return _read(file).split()


def _read(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""
