"""The clock that keeps counting while the machine is suspended."""

from __future__ import annotations

import sys
import time
from functools import cache
from pathlib import Path

__all__ = ["boot_id", "boot_time_ns"]


def boot_time_ns() -> int:
    """Return the time since boot, including suspension."""
    if sys.platform == "win32":
        return time.monotonic_ns()
    # macOS has no boot clock. Its `CLOCK_MONOTONIC` counts sleep, unlike `time.monotonic`.
    return time.clock_gettime_ns(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


@cache
def boot_id() -> str:
    """Return an empty ID without /proc. Every restart then counts as a reboot."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return ""
