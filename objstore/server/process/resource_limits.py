"""The CPU, memory and task limits of this process, from the kernel and from control groups (cgroups) of both versions.

A cgroup is also bound by the limits of its ancestors, so the lowest limit on the path to the root applies.
"""

from __future__ import annotations

import os
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import Final, NamedTuple

from objstore.model.startup import StartupError

__all__ = ["ResourceLimits", "memory_limit", "require_threads", "resource_limits"]

_GROUPS: Final = Path("/sys/fs/cgroup")
_OWN_GROUPS: Final = Path("/proc/self/cgroup")
_UNLIMITED: Final = 1 << 50
"""For no limit, cgroup v1 has -1 or a number above this one, and cgroup v2 has `max`."""
THREADS_ALONE: Final = 4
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
    cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    tasks = list(_limits(_directories("pids", groups, own), "pids.max"))
    if (of_user := resource.getrlimit(resource.RLIMIT_NPROC)[0]) != resource.RLIM_INFINITY:
        tasks.append(of_user)
    return ResourceLimits(
        cpus=min([cpus or 1, *_cpu_quotas(_directories("cpu", groups, own))]),
        memory_bytes=min(memory_bytes, memory_limit(groups, own) or memory_bytes),
        tasks=min(tasks, default=None),
    )


def memory_limit(groups: Path = _GROUPS, own: Path = _OWN_GROUPS) -> int | None:
    """Return the cgroup memory limit in bytes, or None if there is none."""
    directories = _directories("memory", groups, own)
    return min(_limits(directories, "memory.max", "memory.limit_in_bytes"), default=None)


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
            next_step="raise the process limit (docker --pids-limit, TasksMax=, ulimit -u)",
        ) from error
    finally:
        is_over.set()
        for thread in started:
            thread.join()
