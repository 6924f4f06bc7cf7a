"""A temporary folder tied to its process. If the process is killed, the next process to create such a folder removes it.

The owning process claims the folder, and the kernel releases that claim on any exit, so an unclaimed folder is abandoned.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import suppress
from pathlib import Path

from objstore.model.startup import StartupError
from objstore.operating_system import machine

__all__ = ["ScratchFolder"]

_PREFIX = "objstore-scratch-"


class ScratchFolder:
    """A temporary directory that only the process's OS user can access. `close` deletes it."""

    def __init__(self, *, allow_memory: bool = False) -> None:
        """Remove the scratch folders that dead processes left behind, then create a new one. This call blocks.

        With `allow_memory`, `/dev/shm` replaces a missing temporary directory. A read-only container has 64 MiB there.
        Raises `StartupError` if there is no directory to use.
        """
        parent = _parent(allow_memory=allow_memory)
        for left in parent.glob(f"{_PREFIX}*"):
            with suppress(OSError):
                machine.remove_unclaimed(left)
        self.path, self._claim = _make(parent)

    def __enter__(self) -> Path:
        return self.path

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        os.close(self._claim)
        machine.remove_folder(self.path)


def _parent(*, allow_memory: bool) -> Path:
    has_memory = allow_memory and os.access(machine.MEMORY_FOLDER, os.W_OK)
    try:
        found = tempfile.gettempdir()
    except FileNotFoundError as error:
        if has_memory:
            return machine.MEMORY_FOLDER
        raise StartupError(
            "no temporary directory is writable",
            next_step="set TMPDIR to a writable directory; in a read-only container, use `docker run --tmpfs /tmp`",
        ) from error
    # Python's last resort is the working directory, which may be a data directory.
    if has_memory and found not in {"/tmp", os.environ.get("TMPDIR")}:  # noqa: S108 - only compared
        with suppress(OSError):
            if Path().samefile(found):
                return machine.MEMORY_FOLDER
    return Path(found)


def _make(parent: Path) -> tuple[Path, int]:
    while True:
        path = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=parent))
        with suppress(BlockingIOError, FileNotFoundError):
            # Retry if another process takes the folder for abandoned and removes it before it is claimed here.
            return path, machine.claim_folder(path)
