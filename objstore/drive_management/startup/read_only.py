"""Reading a stopped store without changing or locking it, so that a server can start at any moment.

The databases are opened through views (`objstore.sqlite.overlay`). A server that starts makes these invalid, so a result counts
only if `require_unchanged` passes after it was read.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, TypeVar

from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import responding
from objstore.sqlite.overlay import overlay
from objstore.storage.layout import MARK_NAME
from objstore.storage.posix_drive import is_served
from objstore.storage.scratch_folder import ScratchFolder

__all__ = ["is_in_use", "read_files", "read_only", "require_unchanged"]

T = TypeVar("T")

_STAMPS: Final[dict[Path, object]] = {}


class _NoView(StartupError):
    """The views cannot be created, or have become invalid."""


@contextmanager
def read_only(directories: Sequence[Path]) -> Iterator[None]:
    """Keep this process from changing or locking a stopped store. Raises `StartupError`."""
    directories = responding(directories)
    with ExitStack() as stack:
        folders = [at for directory in directories for at in (directory, directory / FOLDER)]
        stack.callback(_STAMPS.clear)
        _STAMPS.update({at: _stamp(at) for at in folders})
        if any(map(is_in_use, directories)):
            raise _changed()
        try:
            scratch = stack.enter_context(ScratchFolder(allow_memory=True))
            for number, at in enumerate(folders):
                stack.enter_context(overlay(at, scratch / str(number)))
        except OSError as error:
            step = "set TMPDIR to a directory with free space; in a read-only container, use `docker run --tmpfs /tmp`"
            raise _NoView(f"temporary files cannot be created: {error}", next_step=step) from error
        try:
            yield
        except Exception:
            require_unchanged()  # Otherwise the server's writes would be reported as damage.
            raise


def require_unchanged() -> None:
    """Within `read_only`, raise `StartupError` if another process has opened the store meanwhile."""
    if any(_stamp(at) != stamp for at, stamp in _STAMPS.items()):
        raise _changed()


def read_files(directories: Sequence[Path], work: Callable[[], T]) -> T:
    """Run `work`, which can also read beside a server. It calls `require_unchanged`, and is repeated if a server has started."""
    with suppress(_NoView), read_only(directories):
        return work()
    return work()


def is_in_use(directory: Path) -> bool:
    try:
        return is_served(directory)
    except OSError:  # It holds no usable drive, which the startup plan reports.
        return False


def _stamp(folder: Path) -> object:
    with suppress(OSError):
        names = ("[!.]*.sqlite", "[!.]*.sqlite-wal", MARK_NAME)
        files = (path for name in names for path in folder.glob(name))
        return {(s.st_ino, s.st_size, s.st_mtime_ns) for s in map(os.stat, files)}
    return None


def _changed() -> _NoView:
    return _NoView(
        "a server or another command opened the store while this command was reading it",
        next_step="run the command again",
    )
