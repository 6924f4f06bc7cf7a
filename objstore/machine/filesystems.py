"""The kind of filesystem that a directory is on. Only Linux reports it."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

from objstore.machine.platforms import C_LIBRARY, is_linux

__all__ = ["is_copy_on_write", "reports_errors_at_sync"]

_COPY_ON_WRITE: Final = (0x9123683E, 0xCA451A4E, 0x3434)
"""The `statfs(2)` types of btrfs, bcachefs and NILFS."""
_WRITE_BEHIND: Final = (0x6969, 0xFF534D42, 0xFE534D42, 0x00C36400, 0x01021997, 0x65735546)
"""The magic numbers of NFS, CIFS, SMB2, CephFS, 9P and FUSE."""
_OVERLAY: Final = 0x794C7630


def is_copy_on_write(directory: Path) -> bool:
    """Return whether a write to a mapped file needs free space even if the file is preallocated."""
    kind, inodes = _kind_and_inodes(directory)
    # An overlay reports the figures of its upper layer, and btrfs counts no inodes.
    return kind in _COPY_ON_WRITE or (kind == _OVERLAY and not inodes)


def reports_errors_at_sync(directory: Path) -> bool:
    """Return whether the filesystem can accept a write, and find out only at the sync that its server has no space for it."""
    return _kind_and_inodes(directory)[0] in _WRITE_BEHIND


def _kind_and_inodes(directory: Path) -> tuple[int, int]:
    status = (ctypes.c_ulong * 32)()
    if not is_linux() or C_LIBRARY.statfs(os.fsencode(directory), status):
        return 0, 0
    return status[0], status[5]
