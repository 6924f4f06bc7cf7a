"""Temporary folders that belong to a process: the claim that ends with the process, and their removal."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path
from typing import Final

from objstore.operating_system.machine.locks import lock_file

if sys.platform == "win32":
    from objstore.operating_system.machine import windows


__all__ = ["claim_folder", "remove_folder", "remove_unclaimed"]


_ATTEMPTS: Final = 20
"""Attempts to remove a folder, because other threads may create files in it meanwhile."""


def claim_folder(folder: Path) -> int:
    """Mark a folder as in use until the returned descriptor is closed. Raises `OSError` if it is being removed."""
    if sys.platform == "win32":
        return windows.open_file(folder, os.O_RDONLY, allows_deletion=False)
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        lock_file(descriptor)
        folder.stat()
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


def remove_unclaimed(folder: Path) -> None:
    """Remove a folder of this user. Raises `OSError` if a process has claimed it."""
    if sys.platform == "win32":  # A claim makes the rename fail.
        shutil.rmtree(folder.rename(f"{folder}-"), ignore_errors=True)
    elif folder.lstat().st_uid == os.geteuid():
        descriptor = claim_folder(folder)
        shutil.rmtree(folder, ignore_errors=True)
        os.close(descriptor)


def remove_folder(folder: Path) -> None:
    """Remove a folder. Windows cannot delete most open files, so they are removed when this process has exited."""
    for _ in range(_ATTEMPTS):
        shutil.rmtree(folder, ignore_errors=True)
        if not folder.exists():
            return
    if sys.platform == "win32":
        windows.remove_after_exit(folder)
