"""The CPU, memory and task limits of this process, from the kernel and from control groups (cgroups) of both versions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import Final, NamedTuple

from objstore.model.limits import KIB
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.operating_system.cgroup_limits import (
    GROUPS,
    OWN_GROUPS,
    cgroup_directories,
    cgroup_limits,
    cgroup_words,
    memory_limit,
)

__all__ = [
    "ResourceLimits",
    "address_space_limit",
    "limit_notices",
    "memory_limit",
    "require_threads",
    "resource_limits",
]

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


def resource_limits(groups: Path = GROUPS, own: Path = OWN_GROUPS) -> ResourceLimits:
    """Return the current limits. A limit that cannot be read is ignored."""
    tasks = [
        *cgroup_limits(cgroup_directories("pids", groups, own), "pids.max"),
        *machine.soft_limits("NPROC"),
    ]
    return ResourceLimits(
        cpus=min([machine.usable_cpus(), *_cpu_quotas(cgroup_directories("cpu", groups, own))]),
        memory_bytes=memory_limit(groups, own) or machine.physical_bytes(),
        tasks=min(tasks, default=None),
    )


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
        words = cgroup_words(directory / "cpu.max") or [
            *cgroup_words(directory / "cpu.cfs_quota_us"),
            *cgroup_words(directory / "cpu.cfs_period_us"),
        ]
        with suppress(ValueError):
            quota, period = map(int, words)
            if quota > 0 and period > 0:
                yield quota / period


def require_threads(directories: int) -> None:
    """Raise `StartupError` unless the process can start one thread for each activity that must never wait for another.

    Threads count toward process limits. `objstore.operating_system.machine.ThreadPool` uses more than this minimum if they are
    available.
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
