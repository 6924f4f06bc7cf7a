"""Disabling of fsync in a test server process, for data that need not survive a machine crash.

A killed server loses nothing, because the kernel has its writes. The product has no such mode, so its sync calls are patched out
before it opens anything.
"""

from __future__ import annotations

import os

import apsw

from objstore.operating_system.machine import syncs

__all__ = ["is_unsynced", "stop_syncing"]


def is_unsynced() -> bool:
    """Return whether `stop_syncing` has been called in this process."""
    return os.fsync is _do_nothing


def stop_syncing() -> None:
    """Make every sync return immediately in the whole process, and turn off SQLite's syncs."""
    for name in ("fsync", "fdatasync"):
        setattr(os, name, _do_nothing)
    syncs.full_sync = _report_synced
    apsw.connection_hooks.append(_never_sync)


def _do_nothing(_file: object) -> None:
    """Stand in for `os.fsync` and `os.fdatasync`."""


def _report_synced(descriptor: int) -> bool:  # noqa: ARG001 - the signature of `full_sync`
    """Stand in for `syncs.full_sync`: report success without syncing, so that the caller tries no other sync."""
    return True


def _never_sync(connection: apsw.Connection) -> None:
    """Turn off the syncs of a database, and ignore later attempts to turn them on."""
    connection.execute("PRAGMA synchronous=OFF")
    connection.authorizer = _ignore_sync_pragma


def _ignore_sync_pragma(
    action: int, name: str | None, value: str | None, _database: str | None, _trigger: str | None
) -> int:
    """As an SQLite authorizer, ignore each statement that sets `PRAGMA synchronous`, and allow all others."""
    is_sync_pragma = action == apsw.SQLITE_PRAGMA and name == "synchronous" and value is not None
    return apsw.SQLITE_IGNORE if is_sync_pragma else apsw.SQLITE_OK
