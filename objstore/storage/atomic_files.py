"""Atomic, durable writes of small files: identity files, keys and certificates.

The order is: write a temporary file beside the target, sync it, rename (or link) it, sync the directory. A crash leaves either
the old or the new content, never a mixture, and never removes an existing file. Leftover temporary files end in `.tmp` and can be
ignored.

Concurrent writers of one path are not supported; callers have a single writer.
"""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from pathlib import Path

from objstore.operating_system import machine
from objstore.storage.system_calls import NO_LINKS, SYSTEM, System

__all__ = ["create_directory", "create_file", "give_name", "replace_file", "sync_directory"]


def sync_directory(directory: Path, system: System = SYSTEM) -> None:
    """Fsync a directory, which makes its entries durable."""
    machine.sync_directory(directory, system.sync)


def replace_file(path: Path, data: bytes, system: System = SYSTEM) -> None:
    """Atomically and durably create or replace a file, with mode 0600. Raises `OSError`."""
    temporary = _write_temporary(path, data, system)
    system.rename(temporary, path)
    sync_directory(path.parent, system)


def create_file(path: Path, data: bytes, system: System = SYSTEM) -> None:
    """Atomically and durably create a file. Raises `FileExistsError` if it exists."""
    temporary = _write_temporary(path, data, system)
    try:
        give_name(temporary, path, system)
    finally:
        with suppress(FileNotFoundError):
            system.unlink(temporary)
    sync_directory(path.parent, system)


def give_name(temporary: Path, path: Path, system: System) -> None:
    """Link a complete file under its final name, or rename it if that is unsupported. Raises `FileExistsError`."""
    try:
        system.link(temporary, path)
    except OSError as error:
        if error.errno not in NO_LINKS:
            error.strerror = f"{error.strerror} when creating a hard link"
            raise
        if os.path.lexists(path):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path)) from error
        system.rename(temporary, path)


def create_directory(path: Path, system: System = SYSTEM) -> None:
    """Create a directory durably unless it exists; its parent must exist."""
    if path.is_dir():
        return
    system.make_directory(path)
    sync_directory(path.parent, system)


def _write_temporary(path: Path, data: bytes, system: System) -> Path:
    temporary = path.with_name(f".{path.name}.tmp")
    temporary.unlink(missing_ok=True)
    fd = system.open_named(temporary)
    try:
        system.write(fd, (data,))
        system.sync(fd)
    except OSError as error:
        if error.errno not in machine.UNSUPPORTED:
            raise
        raise OSError(
            error.errno, "the filesystem does not support fsync, without which no write is durable"
        ) from error
    finally:
        system.close(fd)
    return temporary
