"""Watching a process by its ID, on Linux, macOS and Windows."""

from __future__ import annotations

from pathlib import Path

from objstore.operating_system import machine

__all__ = ["is_running"]


def is_running(pid: int) -> bool:
    """Return whether a process exists and is no zombie. In a container, orphans may never be reaped."""
    try:
        is_zombie = machine.is_linux() and ") Z " in Path(f"/proc/{pid}/stat").read_text()
    except (ProcessLookupError, FileNotFoundError):
        return False
    return not is_zombie and machine.is_running(pid)
