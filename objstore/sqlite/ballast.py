"""The ballast file: preallocated space beside a database, released when another program fills the drive.

On a completely full drive, the WAL cannot grow, and it cannot be checkpointed if the database file needs new blocks for that.
Even a delete would then fail. Releasing a few MiB lets the checkpoint finish. After that, SQLite overwrites the WAL's existing
blocks, which no other file can take.

Only the database's writer thread uses the file. It is opened once, with the database, so it is not re-created in a directory that
was wiped meanwhile.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from time import monotonic
from typing import Final, TypeVar

import apsw

from objstore import machine
from objstore.model.limits import MIB

__all__ = ["BALLAST_BYTES", "BallastFile", "open_with_ballast"]

T = TypeVar("T")

BALLAST_BYTES: Final = 8 * MIB

SUFFIX: Final = "-room"
SMALL_DRIVE_SHARE: Final = 32
"""The ballast file (reserved free space) takes at most 1/32 of the drive's capacity."""
RETRY_INTERVAL_S: Final = 5.0


class BallastFile:
    """A file that reserves free space for one database. Its methods ignore I/O errors, which the database itself will report."""

    def __init__(self, database: Path, size_bytes: int) -> None:
        """Open the ballast file and preallocate its space. A size of 0 disables it."""
        self._file = -1
        self._size_bytes = size_bytes
        self._attempted_at = -RETRY_INTERVAL_S
        self.is_allocated = False
        if not size_bytes:
            return
        try:
            path = f"{database}{SUFFIX}"
            self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            status = os.fstatvfs(self._file)
            drive_bytes = status.f_blocks * status.f_frsize
            self._size_bytes = min(size_bytes, drive_bytes // SMALL_DRIVE_SHARE)
            self.is_allocated = os.fstat(self._file).st_blocks * 512 >= self._size_bytes
        except OSError:
            return
        self.allocate_if_due()

    @property
    def wait_s(self) -> float | None:
        """Seconds until the next attempt to preallocate the ballast file; None if it is already allocated or is not open."""
        if self.is_allocated or self._file < 0:
            return None
        return max(0.0, self._attempted_at + RETRY_INTERVAL_S - monotonic())

    def allocate_if_due(self) -> None:
        """Preallocate the ballast file if the retry interval has passed and the drive has twice the file's size free."""
        if self.wait_s != 0.0:
            return
        self._attempted_at = monotonic()
        try:
            status = os.fstatvfs(self._file)
            if status.f_bavail * status.f_frsize >= 2 * self._size_bytes:
                if not machine.reserve(self._file, self._size_bytes):
                    os.pwrite(self._file, bytes(self._size_bytes), 0)
                self.is_allocated = True
        except OSError:
            self._deallocate()

    def release(self) -> bool:
        """Give the ballast file's space back to the filesystem, durably. Return whether the file had any allocated."""
        was_allocated, self.is_allocated = self.is_allocated, False
        if was_allocated:
            self._attempted_at = monotonic()
            self._deallocate()
        return was_allocated

    def close(self) -> None:
        """Close the ballast file. Its reserved space stays allocated on the drive."""
        file, self._file = self._file, -1
        if file >= 0:
            os.close(file)

    def _deallocate(self) -> None:
        try:
            os.ftruncate(self._file, 0)
            os.fsync(self._file)
        except OSError:
            return


def open_with_ballast(ballast: BallastFile, open_database: Callable[[], T]) -> T:
    """Open a database. If the drive is full, free the space that its ballast file reserves and try once more."""
    try:
        return open_database()
    except apsw.FullError:
        if not ballast.release():
            raise
        return open_database()
