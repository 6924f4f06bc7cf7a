"""The physical devices under a directory. Directories that have one in common fail together."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.operating_system.machine.mounts import MOUNTS, mount_of, read_mounts

__all__ = ["disks_of", "is_on_hard_disks"]

_BLOCK_DEVICES: Final = Path("/sys/dev/block")
_VIRTUAL: Final = re.compile(r"^x?vd|qemu|vbox|vmware|virtual|persistentdisk", re.IGNORECASE)
"""In the name, vendor or model of a disk. Most virtual disks claim to rotate, whatever stores their data."""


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
    return frozenset([disk.name for disk in _disks_under(devices / mount.device)] or [mount.device])


def is_on_hard_disks(
    directory: Path, *, table: Path = MOUNTS, devices: Path = _BLOCK_DEVICES
) -> bool:
    """Return whether the kernel knows that all disks under a directory rotate. It does not for ZFS, btrfs or a share."""
    try:
        device = mount_of(directory, read_mounts(table)).device
        disks = _disks_under(devices / device) if device else []
        return bool(disks) and all(map(_rotates, disks))
    except OSError:
        return False


def _rotates(disk: Path) -> bool:
    labels = (disk / "device" / name for name in ("vendor", "model"))
    names = [disk.name, *(path.read_text("ascii", "replace") for path in labels if path.exists())]
    is_rotational = (disk / "queue" / "rotational").read_bytes().strip() == b"1"
    return is_rotational and not any(map(_VIRTUAL.search, names))


def _disks_under(entry: Path) -> list[Path]:
    with suppress(OSError):
        device = entry.resolve(strict=True)
        if (device / "partition").exists():
            device = device.parent
        parts = (device / "slaves").glob("*")
        return [disk for part in parts for disk in _disks_under(part)] or [device]
    return []
