"""Disabling of fsync in a test server process, for data that need not survive a machine crash.

A killed server loses nothing, because the kernel has its writes. The product has no such mode, so its sync calls are patched out
before it opens anything.
"""

from __future__ import annotations

import os

import apsw

__all__ = ["is_unsynced", "stop_syncing"]


def is_unsynced() -> bool:
    """Tell whether this process syncs nothing."""
    return os.fsync is _do_nothing


def stop_syncing() -> None:
    """Let calls that sync a file return at once, for the whole process."""
    for name in ("fsync", "fdatasync"):
        setattr(os, name, _do_nothing)
    apsw.connection_hooks.append(_never_sync)


def _do_nothing(_file: object) -> None:
    pass


def _never_sync(connection: apsw.Connection) -> None:
    """Switch the syncs of a database off, and overhear whoever would switch them on again."""
    connection.execute("PRAGMA synchronous=OFF")
    connection.authorizer = _overhear


def _overhear(
    action: int, name: str | None, value: str | None, _database: str | None, _trigger: str | None
) -> int:
    is_asked = action == apsw.SQLITE_PRAGMA and name == "synchronous" and value is not None
    return apsw.SQLITE_IGNORE if is_asked else apsw.SQLITE_OK
