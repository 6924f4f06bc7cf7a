"""The kind of filesystem that a directory is on. Only Linux reports it."""

from __future__ import annotations

import ctypes
import os
from functools import lru_cache
from pathlib import Path
from typing import Final

from objstore.operating_system.machine.locks import lock_file, lock_range, unlock_ranges
from objstore.operating_system.machine.mounts import Mount, mount_of, read_mounts
from objstore.operating_system.machine.platforms import C_LIBRARY, is_linux

__all__ = [
    "is_copy_on_write",
    "is_in_memory",
    "is_zfs",
    "locks_exclude",
    "reports_errors_at_sync",
    "shared_folder_type",
    "syncs_as_a_whole",
    "zfs_pool",
]

_COPY_ON_WRITE: Final = (0x9123683E, 0xCA451A4E, 0x3434)
"""The `statfs(2)` types of btrfs, bcachefs and NILFS."""
_WRITE_BEHIND: Final = (0x6969, 0xFF534D42, 0xFE534D42, 0x00C36400, 0x01021997, 0x65735546)
"""The magic numbers of NFS, CIFS, SMB2, CephFS, 9P and FUSE."""
_SYNCED_AS_A_WHOLE: Final = ("ext4", "xfs", "btrfs")
"""On others, such as FUSE, `syncfs(2)` can return before the data is durable."""
_OVERLAY: Final = 0x794C7630
_ZFS: Final = 0x2FC12FC1
_SHARED_FOLDERS: Final = frozenset(
    (
        *("fakeowner", "selfowner", "grpcfuse", "osxfs"),  # Docker Desktop
        *("virtiofs", "9p", "sshfs", "drvfs"),  # also OrbStack, Lima, Colima, Podman and WSL
        *("vboxsf", "vmhgfs", "vmhgfs-fuse"),  # VirtualBox and VMware
        *("prl_fs", "prl_fsd"),  # Parallels
    )
)
"""The types of a virtual machine's shared folders. `statfs(2)` reports many of them only as FUSE."""


def is_copy_on_write(directory: Path) -> bool:
    """Return whether a write to a mapped file needs free space even if the file is preallocated."""
    kind, inodes = _kind_and_inodes(directory)
    # An overlay reports the figures of its upper layer, and btrfs counts no inodes.
    return kind in _COPY_ON_WRITE or (kind == _OVERLAY and not inodes) or is_zfs(directory)


def is_in_memory(directory: Path) -> bool:
    """Return whether the files of a directory take memory instead of space on a drive."""
    return _mount(directory).kind in {"tmpfs", "ramfs"}


def is_zfs(directory: Path) -> bool:
    return _kind_and_inodes(directory)[0] == _ZFS or bool(zfs_pool(directory))


def zfs_pool(directory: Path) -> str:
    """Return the ZFS pool of a directory, or "". Its datasets have different device numbers, but share disks and free space."""
    mount = _mount(directory)
    return mount.origin.partition("/")[0] if _type_of(mount) == "zfs" else ""


def shared_folder_type(directory: Path) -> str:
    """Return the filesystem type if a directory is in a folder that a virtual machine shares with its host, or else ""."""
    mount = _mount(directory)
    if (mount.kind, mount.origin) == ("9p", "none"):
        return ""  # gVisor shows all files in this way, and implements the locks itself.
    return kind if (kind := _type_of(mount)) in _SHARED_FOLDERS else ""


def reports_errors_at_sync(directory: Path) -> bool:
    """Return whether the filesystem can accept a write, and find out only at the sync that its server has no space for it."""
    return _kind_and_inodes(directory)[0] in _WRITE_BEHIND


def syncs_as_a_whole(directory: Path) -> bool:
    """Return whether a sync of the whole filesystem is a reliable and cheap way to sync many files of a directory.

    It also waits for the writes of other programs. So the filesystem must look dedicated: it is not the system's, and the
    directory is its top or directly in that.
    """
    mount = _mount(directory)
    if mount.kind not in _SYNCED_AS_A_WHOLE or mount.point == Path("/"):
        return False
    depth = len(directory.resolve().parts) - len(mount.point.parts)
    return depth + len(Path(mount.source).parts[1:]) <= 1


def locks_exclude(first: int, second: int) -> bool:
    """Lock a file as SQLite and a drive do. Return whether that keeps a second descriptor from locking it. Raises `OSError`.

    With the mandatory locks of SMB, a shared lock cannot be upgraded, and other descriptors may be unable to read.
    """
    if is_linux():
        lock_range(first, is_shared=True)
    lock_range(first)
    unlock_ranges(first)
    lock_file(first)
    if is_linux():
        os.read(second, 1)
    try:
        lock_file(second)
    except BlockingIOError:
        return True
    return False


def _type_of(mount: Mount) -> str:
    """A FUSE filesystem has its name in the type, or else as the origin."""
    return mount.origin if mount.kind == "fuse" else mount.kind.removeprefix("fuse.")


def _mount(directory: Path) -> Mount:
    try:
        return _mount_on(directory.absolute(), directory.stat().st_dev)
    except OSError:
        return Mount(directory)


@lru_cache(maxsize=256)
def _mount_on(directory: Path, _device: int) -> Mount:
    """The device number renews the entry when another filesystem is mounted."""
    return mount_of(directory, read_mounts())


def _kind_and_inodes(directory: Path) -> tuple[int, int]:
    status = (ctypes.c_ulong * 32)()
    if not is_linux() or C_LIBRARY.statfs(os.fsencode(directory), status):
        return 0, 0
    return status[0], status[5]
