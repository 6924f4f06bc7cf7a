"""Access to files that a running server may remove or replace.

`tests.needs` imports this module before setup, so it uses only the standard library.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

__all__ = ["fingerprint", "read_if_present", "remove", "stat_present", "swap", "wipe"]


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


def remove(path: Path) -> None:
    """Remove a file or a tree, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path, ignore_errors=True)
    else:
        path.unlink(missing_ok=True)


def wipe(directory: Path) -> None:
    """Empty a data directory, as an operator's mistaken command does, while its server may be running.

    The identity goes first and the catalog last, because the server leaves a catalog without an identity alone. In another order,
    the server could initialize the drive again while the test is descheduled, and the test would then remove the new identity.
    """
    order = {"objstore-drive.json": 0, "catalog.sqlite": 2}
    for path in sorted(directory.iterdir(), key=lambda path: order.get(path.name, 1)):
        remove(path)


def swap(one: Path, other: Path) -> None:
    """Exchange two directories, as if two disks had changed their slots."""
    parked = one.rename(one.with_name(f"{one.name}.parked"))
    other.rename(one)
    parked.rename(other)


def fingerprint(directory: Path) -> dict[str, tuple[int, int]]:
    """Return the size and modification time of everything in a directory."""
    found = ((path, path.stat()) for path in directory.rglob("*"))
    return {str(at.relative_to(directory)): (one.st_size, one.st_mtime_ns) for at, one in found}
