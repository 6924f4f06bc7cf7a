"""A temporary folder tied to its process. If the process is killed, the next process to create such a folder removes it.

The owning process claims the folder, and the kernel releases that claim on any exit, so an unclaimed folder is abandoned.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import suppress
from pathlib import Path

from objstore import machine

__all__ = ["ScratchFolder"]

_PREFIX = "objstore-scratch-"


class ScratchFolder:
    """A temporary directory that only the process's OS user can access. `close` deletes it."""

    def __init__(self) -> None:
        """Remove the scratch folders that dead processes left behind, then create a new one. This call blocks."""
        for left in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*"):
            with suppress(OSError):
                machine.remove_unclaimed(left)
        self.path, self._claim = _make()

    def close(self) -> None:
        os.close(self._claim)
        machine.remove_folder(self.path)


def _make() -> tuple[Path, int]:
    while True:
        path = Path(tempfile.mkdtemp(prefix=_PREFIX))
        with suppress(BlockingIOError, FileNotFoundError):
            # Retry if another process takes the folder for abandoned and removes it before it is claimed here.
            return path, machine.claim_folder(path)
