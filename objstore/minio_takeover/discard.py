"""The removal of a store whose import has not finished, and which has therefore never served a client. Blocks.

Every directory is marked before the first one is emptied, and its mark is removed last. So a later start can finish the removal.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.model.system_entries import is_system_entry
from objstore.storage.publish import sync_directory

__all__ = ["discard", "finish_discarding"]

_MARK: Final = "objstore-discarded"


def discard(directories: Sequence[Path]) -> None:
    """Raises `OSError`."""
    for directory in filter(_entries, directories):
        (directory / _MARK).touch()
        sync_directory(directory)
    finish_discarding(directories)


def finish_discarding(directories: Sequence[Path]) -> None:
    """Empty the directories if all are marked. Otherwise nothing was removed yet, and the marks are withdrawn."""
    marked = [one for one in directories if os.path.lexists(one / _MARK)]
    is_decided = all(one in marked or not _entries(one) for one in directories)
    for directory in marked:
        for path in _entries(directory) if is_decided else ():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.name != _MARK:
                path.unlink()
        sync_directory(directory)
        (directory / _MARK).unlink()
        sync_directory(directory)


def _entries(directory: Path) -> list[Path]:
    with suppress(OSError):
        return [path for path in directory.iterdir() if not is_system_entry(path.name)]
    return []
