"""The physical devices under a directory. Directories that have one in common fail together."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.machine.mounts import MOUNTS, mount_of, read_mounts

__all__ = ["disks_of"]

_BLOCK_DEVICES: Final = Path("/sys/dev/block")


def disks_of(
    directory: Path, *, table: Path = MOUNTS, devices: Path = _BLOCK_DEVICES
) -> frozenset[str]:
    """Return names for the disks under partitions, LVM volumes and arrays, or else for the pool or the filesystem.

    Raises `OSError`, and blocks.
    """
    mount = mount_of(directory, read_mounts(table))
    if mount.kind == "zfs":
        return frozenset([f"zfs {mount.origin.partition('/')[0]}"])
    if not mount.device:
        return frozenset([str(directory.stat().st_dev)])
    return frozenset(_disks_under(devices / mount.device) or [mount.device])


def _disks_under(entry: Path) -> list[str]:
    with suppress(OSError):
        device = entry.resolve(strict=True)
        if (device / "partition").exists():
            device = device.parent
        parts = (device / "slaves").glob("*")
        return [disk for part in parts for disk in _disks_under(part)] or [device.name]
    return []
