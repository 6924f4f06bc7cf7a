"""Detects unmounts, because after a filesystem error only an unmount discards cached data that never reached the drive.

No readable attribute distinguishes one mount from the next: Linux reuses mount IDs, XFS and btrfs do not show a failure in their
mount options, and btrfs reports different devices for files and for their mount. So this module uses `inotify`, which reports
when the filesystem is really shut down, even after a lazy unmount with files still open. An `inotify` watch does not prevent
unmounting.
"""

from __future__ import annotations

import os
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.operating_system.machine.platforms import C_LIBRARY

__all__ = ["MountMonitor"]

_EVENT: Final = struct.Struct("iIII")
"""`struct inotify_event`: watch descriptor, mask, cookie and name length."""
_DELETE_SELF: Final = 0x400
"""The inotify flag `IN_DELETE_SELF`. A watch must request at least one event, although unmounts are reported regardless."""
_UNMOUNT: Final = 0x2000
_EVENTS_BYTES: Final = 4096


class MountMonitor:
    """Detects when the filesystem that holds a directory is unmounted. Creating an instance may block on that filesystem."""

    def __init__(self, directory: Path) -> None:
        """Start an inotify watch on the directory. Without inotify, only a changed device number reveals an unmount."""
        self._was_unmounted = False
        self._device = _device_of(directory)
        self._descriptor = -1
        if sys.platform == "linux":
            self._descriptor = C_LIBRARY.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._descriptor >= 0:
            C_LIBRARY.inotify_add_watch(self._descriptor, os.fsencode(directory), _DELETE_SELF)

    def __del__(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)

    def was_unmounted(self, directory: Path) -> bool:
        """Return whether the watched filesystem was unmounted, or the directory is now on another device. This call may block."""
        self._was_unmounted = (
            self._was_unmounted
            or self._has_unmount_event()
            or _device_of(directory) != self._device
        )
        return self._was_unmounted

    def _has_unmount_event(self) -> bool:
        with suppress(OSError):  # no events, or no inotify
            while events := os.read(self._descriptor, _EVENTS_BYTES):
                if any(event[1] & _UNMOUNT for event in _EVENT.iter_unpack(events)):
                    return True
        return False


def _device_of(directory: Path) -> int | None:
    """Return a directory's device number, or None if `stat` fails.

    None differs from every device number, so a directory that becomes accessible again counts as remounted.
    """
    try:
        return directory.stat().st_dev
    except OSError:
        return None
