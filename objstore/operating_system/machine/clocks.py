"""The clock that keeps counting while the machine is suspended."""

from __future__ import annotations

import sys
import time
from functools import cache
from pathlib import Path

__all__ = ["boot_id", "boot_time_ns", "boot_time_s"]

if sys.platform != "win32":
    # macOS has no boot clock. Its `CLOCK_MONOTONIC` counts sleep, unlike `time.monotonic`.
    _BOOT_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def boot_time_s() -> float:
    """Return the seconds since boot, including suspension. Use it for a time limit on which another machine relies."""
    if sys.platform == "win32":
        return time.monotonic()
    return time.clock_gettime(_BOOT_CLOCK)


def boot_time_ns() -> int:
    if sys.platform == "win32":
        return time.monotonic_ns()
    return time.clock_gettime_ns(_BOOT_CLOCK)


@cache
def boot_id() -> str:
    """Return an empty ID without /proc. Every restart then counts as a reboot."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return ""
