"""The ballast file: preallocated space beside a database, released when another program fills the drive.

On a completely full drive, the WAL cannot grow, and it cannot be checkpointed if the database file needs new blocks for that.
Even a delete or a leader change would then fail. Releasing space lets the checkpoint finish. After that, SQLite overwrites the
WAL's existing blocks, which no other file can take.

The space is released in small steps, because the program that filled the drive immediately takes what the database leaves free.
A copy-on-write filesystem frees no part of an extent, and at a quota it refuses to shorten a file. There the file is removed.

ZFS accepts a preallocation but reserves nothing, and stores zeros in no space. A file server may use ZFS too. Unless a local
filesystem shows that it has allocated the blocks, the file is therefore filled with random bytes.

Only the database's writer thread uses the ballast file. It is not re-created in a directory that has been wiped.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Final, TypeVar

import apsw

from objstore.model.limits import KIB, MIB
from objstore.operating_system import machine
from objstore.operating_system.free_space import NO_ROOM, space_of
from objstore.operating_system.machine.filesystems import is_zfs

__all__ = ["BALLAST_BYTES", "SUFFIX", "BallastFile", "open_with_ballast"]

T = TypeVar("T")

BALLAST_BYTES: Final = 8 * MIB

SUFFIX: Final = "-room"
SMALL_DRIVE_SHARE: Final = 32
"""The divisor that caps the size of the ballast file (space reserved for a database) at 1/32 of the drive's capacity."""
RETRY_INTERVAL_S: Final = 5.0
STEPS: Final = 32
STEP_BYTES_MIN: Final = 32 * KIB


class BallastFile:
    """A file that reserves free space for one database. Its methods ignore I/O errors, because SQLite will report them too."""

    def __init__(self, database: Path, size_bytes: int) -> None:
        """Open the ballast file and preallocate its space. A size of 0 disables it."""
        self._file = -1
        self._database, self._path = database, Path(f"{database}{SUFFIX}")
        self._size_bytes = self._size_bytes_max = self._held_bytes = 0
        self._step_bytes = 0
        self._attempted_at = -RETRY_INTERVAL_S
        if not size_bytes:
            return
        try:
            self._file = machine.open_file(self._path, os.O_RDWR | os.O_CREAT, 0o600)
            drive, held_bytes = space_of(self._file), _allocated_bytes(self._file)
        except OSError:
            return
        self._size_bytes_max = drive.total_bytes // SMALL_DRIVE_SHARE
        self._size_bytes = min(size_bytes, self._size_bytes_max)
        self._step_bytes = max(STEP_BYTES_MIN, self._size_bytes // STEPS)
        self._held_bytes = held_bytes
        self.allocate_if_due()

    @property
    def is_allocated(self) -> bool:
        """Whether the ballast file is open and preallocated to its full target size."""
        return self._file >= 0 and not self.is_short

    @property
    def is_short(self) -> bool:
        """Whether the ballast file is below its target size, which happens when the drive is or recently was full."""
        return self._held_bytes < self._size_bytes

    @property
    def wait_s(self) -> float | None:
        """Seconds until the next attempt to preallocate the ballast file; None if it is already allocated or is not open."""
        if not self.is_short:
            return None
        return max(0.0, self._attempted_at + RETRY_INTERVAL_S - monotonic())

    def allocate_if_due(self) -> None:
        """Try to restore the ballast file to its target size, if it is smaller and the retry interval has passed.

        The attempt succeeds only if the drive's free space is at least twice the target size.
        """
        if self.wait_s == 0.0:
            self._attempted_at = monotonic()
            self._allocate(self._size_bytes)

    def enlarge(self, size_bytes: int) -> None:
        """Raise the ballast file's target size to `size_bytes`, but to no more than 1/32 of the drive's capacity.

        The space is preallocated if the drive's free space is at least twice the new size. Does nothing if the file is still
        below its current target size.
        """
        size_bytes = min(size_bytes, self._size_bytes_max)
        if size_bytes > self._size_bytes and self.is_allocated:
            self._size_bytes = size_bytes
            self._allocate(size_bytes)

    def release(self) -> bool:
        """Durably shrink the ballast file by a small amount, to free space on the drive. Return False if it is already empty."""
        if not self._held_bytes:
            return False
        self._attempted_at = monotonic()
        if machine.is_copy_on_write(self._path.parent):
            self._remove()
        else:
            self._truncate(max(0, self._held_bytes - self._step_bytes))
        return True

    def close(self) -> None:
        """Close the ballast file. Its reserved space stays allocated on the drive."""
        self._size_bytes = 0
        self._close_file()

    def _remove(self) -> None:
        self._close_file()
        with suppress(OSError):
            self._path.unlink()

    def _close_file(self) -> None:
        file, self._file, self._held_bytes = self._file, -1, 0
        if file >= 0:
            os.close(file)

    def _allocate(self, size_bytes: int) -> None:
        try:
            if self._file < 0:
                self._database.stat()
                self._file = machine.open_file(self._path, os.O_RDWR | os.O_CREAT, 0o600)
            if space_of(self._file).free_bytes >= 2 * size_bytes:
                is_remote = machine.reports_errors_at_sync(self._path.parent)
                if is_remote or not self._reserve(size_bytes):
                    self._fill(size_bytes)
                # Unsynced bytes could exceed a hidden quota. Releasing them would then free no space.
                if is_remote:
                    machine.sync_content(self._file)
                self._held_bytes = max(self._held_bytes, size_bytes)
        except OSError:
            self._truncate(self._held_bytes)

    def _reserve(self, size_bytes: int) -> bool:
        # Where the C library imitates the call with zeros, ZFS counts their blocks until it has compressed them.
        if is_zfs(self._path.parent) or not machine.reserve(self._file, size_bytes):
            return False
        return _allocated_bytes(self._file) >= size_bytes

    def _fill(self, size_bytes: int) -> None:
        """No part repeats, because the filesystem may also deduplicate."""
        if self._held_bytes < size_bytes:
            offset = os.lseek(self._file, self._held_bytes - self._held_bytes % MIB, os.SEEK_SET)
            while offset < size_bytes:
                offset += os.write(self._file, os.urandom(min(MIB, size_bytes - offset)))

    def _truncate(self, size_bytes: int) -> None:
        self._held_bytes = size_bytes
        try:
            os.ftruncate(self._file, size_bytes)
            machine.sync_file(self._file)
        except OSError as error:
            if error.errno in NO_ROOM:
                self._remove()


def _allocated_bytes(descriptor: int) -> int:
    """ZFS counts new blocks only after some seconds. A file that seems short for that reason is merely written again."""
    file = os.fstat(descriptor)
    return min(file.st_size, machine.allocated_bytes(file))


def open_with_ballast(ballast: BallastFile, open_database: Callable[[], T]) -> T:
    """Call `open_database`. Each time it fails because the drive is full, shrink the ballast file and call it again.

    Raises `apsw.FullError` once the ballast file is empty.
    """
    while True:
        try:
            return open_database()
        except apsw.FullError:
            if not ballast.release():
                raise
