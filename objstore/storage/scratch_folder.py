"""A temporary folder tied to its process. If the process is killed, the next process to create such a folder removes it.

The owning process holds a lock on the folder, and the kernel releases that lock on any exit, so an unlocked folder is abandoned.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

__all__ = ["ScratchFolder"]

_PREFIX = "objstore-scratch-"


class ScratchFolder:
    """A temporary directory that only the process's OS user can access. `close` deletes it."""

    def __init__(self) -> None:
        """Remove the scratch folders that dead processes left behind, then create a new one. This call blocks."""
        for left in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*"):
            with suppress(OSError):
                if left.lstat().st_uid == os.geteuid():
                    _remove(left, _lock_folder(left))
        self.path, self._lock = _make()

    def close(self) -> None:
        _remove(self.path, self._lock)


def _make() -> tuple[Path, int]:
    while True:
        path = Path(tempfile.mkdtemp(prefix=_PREFIX))
        with suppress(BlockingIOError, FileNotFoundError):
            # Retry if another process takes the folder for abandoned and removes it before it is locked here.
            return path, _lock_folder(path)


def _lock_folder(path: Path) -> int:
    """Lock a folder and return the descriptor. Raises `OSError` if it is already locked or no longer exists."""
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
        path.stat()
    except BaseException:
        os.close(folder)
        raise
    return folder


def _remove(path: Path, lock: int) -> None:
    shutil.rmtree(path, ignore_errors=True)
    os.close(lock)
