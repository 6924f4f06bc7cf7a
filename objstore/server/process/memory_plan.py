"""The size of one process's memory budget. It follows the container's limit, because a container that exceeds it is killed."""

from __future__ import annotations

from typing import Final

from objstore.config.settings import Settings
from objstore.model.limits import MIB
from objstore.scheduling.memory import MemoryBudget
from objstore.server.process.resource_limits import (
    address_space_limit,
    memory_limit,
    resource_limits,
)

__all__ = ["PEERS_SHARE", "plan_memory"]

_PROCESS_BYTES: Final = 150 * MIB
"""What a process needs whatever it serves: code, caches and jobs."""
_MAPPED_BYTES: Final = 400 * MIB
"""The address space of an idle process: libraries, thread stacks and buffer pools."""
PEERS_SHARE: Final = 1 / 8
"""The part of a memory limit for the shards that other nodes write and read. It is set aside, because two nodes
whose requests had filled their budgets would wait for each other."""
_ETCD_BYTES: Final = 48 * MIB
_LEFT_BYTES_MIN: Final = 64 * MIB
_BUDGET_SHARE: Final = 0.8
"""The rest covers errors of the estimates and fragmentation."""


def plan_memory(settings: Settings) -> MemoryBudget:
    """Without a limit, the processes share half of the machine's memory."""
    total = memory_limit() or resource_limits().memory_bytes // 2
    if settings.cluster.join:
        total -= int(total * PEERS_SHARE) + _ETCD_BYTES
    left = total // max(1, settings.workers) - _PROCESS_BYTES
    if mapped := address_space_limit():
        left = min(left, (mapped - _MAPPED_BYTES) // 2)
    return MemoryBudget(int(max(_LEFT_BYTES_MIN, left) * _BUDGET_SHARE))
