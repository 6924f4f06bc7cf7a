"""The CPU, memory and task limits of this process, from the kernel and from control groups (cgroups) of both versions.

A cgroup is also bound by the limits of its ancestors, so the lowest limit on the path to the root applies.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import Final, NamedTuple

from objstore import machine
from objstore.model.limits import KIB
from objstore.model.startup import StartupError

__all__ = [
    "ResourceLimits",
    "address_space_limit",
    "limit_notices",
    "memory_limit",
    "require_threads",
    "resource_limits",
]

_GROUPS: Final = Path("/sys/fs/cgroup")
_OWN_GROUPS: Final = Path("/proc/self/cgroup")
_MEMINFO: Final = Path("/proc/meminfo")
_UNLIMITED: Final = 1 << 50
"""For no limit, cgroup v1 has -1 or a number above this one, and cgroup v2 has `max`."""
THREADS_ALONE: Final = 5
"""The threads that every process needs."""
THREADS_A_DIRECTORY: Final = 4
"""The threads of a drive, its databases and its monitor."""


class ResourceLimits(NamedTuple):
    """The resources that this process and its children may use together."""

    cpus: float
    memory_bytes: int
    tasks: int | None
    """Processes and threads; None if they are not limited."""


def resource_limits(groups: Path = _GROUPS, own: Path = _OWN_GROUPS) -> ResourceLimits:
    """Return the current limits. A limit that cannot be read is ignored."""
    tasks = [*_limits(_directories("pids", groups, own), "pids.max"), *machine.soft_limits("NPROC")]
    return ResourceLimits(
        cpus=min([machine.usable_cpus(), *_cpu_quotas(_directories("cpu", groups, own))]),
        memory_bytes=memory_limit(groups, own) or machine.physical_bytes(),
        tasks=min(tasks, default=None),
    )


def memory_limit(
    groups: Path = _GROUPS, own: Path = _OWN_GROUPS, meminfo: Path = _MEMINFO
) -> int | None:
    """Return the memory limit in bytes, or None if none is below the machine's memory.

    Above `memory.high`, processes nearly stand still. The limit of an LXC container is on a cgroup that it does not see, and
    shows only in `/proc/meminfo`.
    """
    directories = _directories("memory", groups, own)
    limits = [*_limits(directories, "memory.max", "memory.high", "memory.limit_in_bytes")]
    limits += [int(kib) * KIB for kib in re.findall(r"MemTotal:\s+(\d+)", _read(meminfo))]
    for directory in _directories("memory", groups, own):
        limits += map(
            int, re.findall(r"hierarchical_memory_limit (\d+)", _read(directory / "memory.stat"))
        )
    return min((one for one in limits if 0 < one < machine.physical_bytes()), default=None)


def address_space_limit() -> int | None:
    """Return the bytes that each process may map (`ulimit -v` and `-d`), whether or not it uses them."""
    return min(machine.soft_limits("AS", "DATA"), default=None)


def limit_notices() -> Iterator[str]:
    """Yield a banner line for each limit that no default can fit."""
    for seconds in machine.soft_limits("CPU"):
        yield f"LIMIT         a process is killed after {seconds} s of CPU time (ulimit -t, LimitCPU=)"
    for size in machine.soft_limits("FSIZE"):
        yield f"LIMIT         the store is full when a file reaches {size // KIB} KiB (ulimit -f, LimitFSIZE=)"


def _cpu_quotas(directories: Iterator[Path]) -> Iterator[float]:
    for directory in directories:
        words = _words(directory / "cpu.max") or [
            *_words(directory / "cpu.cfs_quota_us"),
            *_words(directory / "cpu.cfs_period_us"),
        ]
        with suppress(ValueError):
            quota, period = map(int, words)
            if quota > 0 and period > 0:
                yield quota / period


def _limits(directories: Iterator[Path], *names: str) -> Iterator[int]:
    words = (
        word for directory in directories for name in names for word in _words(directory / name)
    )
    return (int(word) for word in words if word.isdecimal() and int(word) < _UNLIMITED)


def _directories(controller: str, groups: Path, own: Path) -> Iterator[Path]:
    """Yield the directories of this process's cgroup and of its ancestors. In a container, only the top one may exist."""
    for line in _read(own).splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers and controller not in controllers.split(","):
            continue
        top = groups / controller if controllers else groups
        group = top / path.lstrip("/")
        yield from (one for one in (group, *group.parents) if one.is_relative_to(top))


def _words(file: Path) -> list[str]:
    return _read(file).split()


def _read(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""


def require_threads(directories: int) -> None:
    """Raise `StartupError` unless the process can start one thread for each activity that must never wait for another.

    Threads count toward process limits. `objstore.machine.ThreadPool` uses more than this minimum if they are available.
    """
    needed = THREADS_ALONE + THREADS_A_DIRECTORY * directories
    is_over = Event()
    started: list[Thread] = []
    try:
        for _ in range(needed):
            thread = Thread(target=is_over.wait, daemon=True)
            thread.start()
            started.append(thread)
    except RuntimeError as error:
        raise StartupError(
            f"this process may start only {len(started)} threads, and needs {needed} for its directories",
            next_step="raise the process limit (`docker run --pids-limit`, TasksMax=, ulimit -u)",
        ) from error
    finally:
        is_over.set()
        for thread in started:
            thread.join()
