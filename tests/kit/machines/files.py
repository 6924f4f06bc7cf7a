"""Access to files that a running server may remove or replace."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

__all__ = ["read_if_present", "stat_present"]


def read_if_present(path: Path) -> bytes | None:
    """Return the contents of a file, or None. A separate `exists()` check would race with the server."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None


def stat_present(paths: Iterable[Path]) -> dict[Path, os.stat_result]:
    """Return the status of each file that has not been removed since it was listed."""
    found = {}
    for path in paths:
        with suppress(FileNotFoundError):
            found[path] = path.stat()
    return found
