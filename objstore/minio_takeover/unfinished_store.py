"""The removal of a store whose import has not finished, and which has therefore never served a client. Blocks.

Every directory is marked before the first one is emptied, and its mark is removed last. So a later start can finish the removal.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from objstore.model.system_entries import is_system_entry
from objstore.storage.atomic_files import sync_directory

__all__ = ["discard", "finish_discarding"]

_MARK: Final = "objstore-discarded"


def discard(directories: Sequence[Path]) -> None:
    """Empty the data directories of an unfinished store, in a way that survives a crash. Raises `OSError`."""
    for directory in directories:
        if _entries(directory):
            (directory / _MARK).touch()
            sync_directory(directory)
    finish_discarding(directories)


def finish_discarding(directories: Sequence[Path]) -> None:
    """Complete or cancel a discard that has marked some of the directories. Do nothing if none is marked.

    If every directory is marked or already empty, all are emptied. Otherwise nothing has been removed yet, and only the marks go.
    """
    marked = [directory for directory in directories if os.path.lexists(directory / _MARK)]
    is_committed = all(directory in marked or not _entries(directory) for directory in directories)
    for directory in marked:
        if is_committed:
            _remove_all_but_mark(directory)
        sync_directory(directory)
        (directory / _MARK).unlink()
        sync_directory(directory)


def _remove_all_but_mark(directory: Path) -> None:
    for path in _entries(directory):
        if path.is_dir():
            shutil.rmtree(path)
        elif path.name != _MARK:
            path.unlink()


def _entries(directory: Path) -> list[Path]:
    """List a directory without the filesystem's own entries, such as `lost+found`. An unreadable one counts as empty."""
    try:
        return [path for path in directory.iterdir() if not is_system_entry(path.name)]
    except OSError:
        return []
