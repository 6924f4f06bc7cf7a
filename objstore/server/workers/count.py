"""The number of server processes: the `workers` setting, or by default one for each CPU that memory and task limits allow."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from objstore.config.settings import Settings
from objstore.model.limits import MIB
from objstore.server.process.resource_limits import ResourceLimits, resource_limits

__all__ = ["DEDICATED_MAIN_FROM", "ProcessCount", "choose_process_count"]

DEDICATED_MAIN_FROM: Final = 4
"""With this many processes, the main process serves no S3 connections, because its commits limit the write rate of all."""
DEFAULT_MAX: Final = 16
PROCESS_BYTES: Final = 512 * MIB
"""The memory budget of one process under load: code, caches, send queues and upload buffers."""
PROCESS_TASKS: Final = 64
DIRECTORY_TASKS: Final = 16
"""The threads that each process may start for a data directory."""


class ProcessCount(NamedTuple):
    """The number of processes, including the main process."""

    processes: int
    reason: str = ""
    """The limit that decided the number; empty if the settings did."""

    @property
    def is_explicit(self) -> bool:
        """Whether the settings decided the number."""
        return not self.reason

    def notices(self) -> tuple[str, ...]:
        """Return the banner line, unless a single process was requested."""
        if self.processes == 1 and self.is_explicit:
            return ()
        if self.processes == 1:
            roles = "1 process serves S3"
        elif self.processes < DEDICATED_MAIN_FROM:
            roles = f"{self.processes} processes serve S3"
        else:
            roles = f"{self.processes - 1} processes serve S3 and 1 commits"
        reason = f" ({self.reason}; see --workers)" if self.reason else ""
        return (f"Workers       {roles}{reason}",)


def choose_process_count(
    settings: Settings, read_limits: Callable[[], ResourceLimits] = resource_limits
) -> ProcessCount:
    if settings.workers or settings.dev:
        return ProcessCount(settings.workers or 1)
    if settings.cluster.witness:
        return ProcessCount(1, "witness node")
    cpus, memory_bytes, tasks = read_limits()
    bounds = [
        (int(cpus + 0.5), f"{cpus:.3g} CPU{'' if cpus == 1 else 's'} available"),
        (memory_bytes // PROCESS_BYTES, f"limited by {memory_bytes // MIB} MiB of memory"),
        (DEFAULT_MAX, "the default maximum"),
    ]
    if tasks is not None:
        each = PROCESS_TASKS + DIRECTORY_TASKS * len(settings.storage.all_dirs)
        bounds.append((tasks // each, f"limited to {tasks} threads"))
    processes, reason = min(bounds, key=lambda bound: bound[0])
    return ProcessCount(max(1, processes), reason)
