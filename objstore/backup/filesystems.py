"""The identity of a filesystem, which shows whether a backup and its store can fail together."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from objstore.operating_system.machine.filesystems import zfs_pool

__all__ = ["filesystem_of"]


def filesystem_of(directory: Path) -> int | str | None:
    """Return a value that directories on one filesystem or ZFS pool share, or None for a failed drive."""
    with suppress(OSError):
        return zfs_pool(directory) or directory.stat().st_dev
    return None
