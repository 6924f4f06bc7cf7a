"""What the filesystem of a data directory lacks. The I/O paths adapt by themselves; this tells the operator the cost."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from objstore import machine
from objstore.model.errors import DriveUnavailable
from objstore.sqlite.wal_index import IN_MEMORY
from objstore.storage.layout import TMP_NAME
from objstore.storage.system import NO_LINKS

__all__ = ["NO_LOCKS", "probe_volume", "volume_notices"]

NO_LOCKS: Final = (
    "the drive's filesystem does not support file locks, which prevent two servers from using one directory; "
    "if only this machine uses it, mount NFS with local_lock=all, or SMB with nobrl"
)
_LACKS: Final[dict[Path, list[str]]] = {}


def probe_volume(directory: Path) -> None:
    """Test the filesystem of a locked drive. Raises `DriveUnavailable` if SQLite could not lock its files."""
    path = directory / TMP_NAME / "capabilities"
    lacks = _LACKS[directory] = []
    with suppress(OSError), ExitStack() as stack:  # A full or failing drive is reported elsewhere.
        if not machine.sync_directory(path.parent):
            lacks.append(
                "cannot sync directories: if its file server loses power, the newest objects can be lost"
            )
        stack.callback(path.unlink)
        try:
            machine.lock_range(stack.enter_context(path.open("wb")).fileno())
        except OSError as error:
            if error.errno in {errno.ENOLCK, *machine.UNSUPPORTED}:
                raise DriveUnavailable(NO_LOCKS, drive=str(directory)) from error
            raise
        try:
            os.link(path, link := path.with_suffix(".link"))
            stack.callback(link.unlink)
        except OSError as error:
            if error.errno in NO_LINKS:
                lacks.append("has no hard links: copies, renames and restores write the data again")


def volume_notices(directory: Path) -> Iterator[str]:
    """Yield what the filesystem of an opened drive lacks, each with its cost. It does no I/O."""
    yield from _LACKS.get(directory.absolute(), ())
    if directory.absolute() in IN_MEMORY:
        yield (
            "has no reliable shared memory maps (mmap), so SQLite uses /dev/shm: "
            "backup and check of release 0.4.0 or older fail while this server runs"
        )
