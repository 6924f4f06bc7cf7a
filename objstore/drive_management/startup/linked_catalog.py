"""Detects a replica's catalog file that is a symbolic link, while its WAL files are not.

SQLite keeps the WAL beside the target of the link. A replica looks for it beside the link, to notice a wiped directory.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.startup import StartupError

__all__ = ["reject_linked_catalogs"]


def reject_linked_catalogs(directories: Iterable[Path]) -> None:
    """Raise `StartupError` if a directory has such a link. Blocks."""
    causes = [
        f"{path} is a symbolic link to {os.path.realpath(path)}, but its -wal and -shm files are not linked there too"
        for path in (directory / CATALOG_FILE_NAME for directory in directories)
        if os.path.islink(path) and not _has_linked_wal(path)  # noqa: PTH114 - never raises
    ]
    if causes:
        raise StartupError(
            *causes,
            next_step="replace each link with its target, and move the target's -wal and -shm files with it if it has them. "
            "To keep the catalog on an SSD, then use `serve --catalog-dir DIR`",
        )


def _has_linked_wal(path: Path) -> bool:
    target = os.path.realpath(path)
    return all(os.path.realpath(f"{path}{end}") == target + end for end in ("-wal", "-shm"))
