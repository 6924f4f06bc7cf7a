"""Syncs that survive a power failure. All functions raise `OSError`.

On macOS, `fsync` leaves data in the drive's volatile cache, and only `F_FULLFSYNC` flushes that cache.
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Callable
from pathlib import Path

from objstore.operating_system.machine.platforms import UNSUPPORTED, unsupported

if sys.platform != "win32":
    import fcntl

__all__ = ["full_sync", "sync_content", "sync_directory", "sync_everything", "sync_file"]


def sync_file(descriptor: int) -> None:
    """Make a file's data and attributes durable."""
    if not full_sync(descriptor):
        os.fsync(descriptor)


def sync_content(descriptor: int) -> None:
    """Make a file's data durable, with only the attributes that are needed to read it."""
    if not full_sync(descriptor):
        getattr(os, "fdatasync", os.fsync)(descriptor)


def full_sync(descriptor: int) -> bool:
    """Sync with `F_FULLFSYNC`. Return False if the system or the filesystem lacks it, as network shares do."""
    if sys.platform != "darwin" or not hasattr(fcntl, "F_FULLFSYNC"):
        return False
    try:
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
    except OSError as error:
        if error.errno not in {*UNSUPPORTED, errno.ENOTTY}:
            raise
        return False
    return True


def sync_directory(directory: Path, sync: Callable[[int], None] = sync_file) -> bool:
    """Make a directory's entries durable. Return False if the filesystem has no such call, like many network shares."""
    if sys.platform == "win32":  # It has only temporary data.
        return True
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync(descriptor)
    except OSError as error:
        if error.errno not in UNSUPPORTED:
            raise
        return False
    finally:
        os.close(descriptor)
    return True


def sync_everything(directory: Path) -> None:
    """Make all files on the filesystem of a directory durable."""
    if sys.platform == "win32":
        raise unsupported()
    os.sync()
    if sys.platform == "darwin":
        sync_directory(directory)  # This flushes the drive's cache.
