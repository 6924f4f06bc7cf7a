"""The system calls that durability depends on, behind one replaceable class.

Production uses `SYSTEM`. Tests pass a subclass that fails or stops at any call, to cover every crash point of a durable file
write. This module only wraps the calls; its callers decide their order and how to handle errors.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Sequence
from pathlib import Path
from tempfile import mkstemp
from typing import Final

from objstore.operating_system import machine
from objstore.storage.format import Buffer

__all__ = ["FAILURES", "NO_LINKS", "SYSTEM", "System"]

FAILURES: Final = (errno.EROFS, errno.EIO, getattr(errno, "EUCLEAN", errno.EIO))
"""The `errno` values which show that a filesystem has failed: it has become read-only, has I/O errors or is corrupt."""

NO_LINKS: Final = (errno.EPERM, errno.EMLINK, errno.EXDEV, *machine.UNSUPPORTED)
"""The `errno` values with which `link` fails on filesystems that lack hard links, such as exFAT and many network shares."""
_FILE_MODE: Final = 0o600
_DIRECTORY_MODE: Final = 0o700


class System:
    """Thin wrappers of system calls. All raise `OSError`."""

    def open_unnamed(self, directory: Path) -> int:
        """Create an unnamed file (`O_TMPFILE`) in a directory, for writing. Raises `EOPNOTSUPP` if that is unsupported."""
        if machine.UNNAMED is None:
            raise machine.unsupported()
        return machine.open_file(directory, machine.UNNAMED | os.O_WRONLY, _FILE_MODE)

    def open_named(self, path: Path) -> int:
        flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY
        return machine.open_file(path, flags, _FILE_MODE)

    def allocate(self, fd: int, size_bytes: int) -> None:
        """Preallocate space for a file if the filesystem supports it, so that a full disk is detected before the write."""
        machine.reserve(fd, size_bytes)

    def write(self, fd: int, buffers: Sequence[Buffer]) -> None:
        """Write all buffers in order, continuing after short writes."""
        rest = [memoryview(buffer) for buffer in buffers]
        while rest:
            written = machine.write_buffers(fd, rest)
            while rest and written >= len(rest[0]):
                written -= len(rest.pop(0))
            if written:
                rest[0] = rest[0][written:]

    def write_direct(self, fd: int, buffers: Sequence[memoryview]) -> None:
        """Write all buffers from offset 0 with direct I/O.

        Raises `EINVAL` if a buffer is misaligned or the filesystem lacks direct I/O. After an error, the descriptor is back
        in buffered mode at offset 0, but the file may be partly written.
        """
        machine.set_direct(fd, is_direct=True)
        try:
            rest = list(buffers)
            offset = 0
            while rest:
                written = machine.write_buffers_at(fd, rest, offset)
                offset += written
                while rest and written >= len(rest[0]):
                    written -= len(rest.pop(0))
                if written:
                    rest[0] = rest[0][written:]
        except OSError:
            machine.set_direct(fd, is_direct=False)
            raise

    def write_at(self, fd: int, data: memoryview, offset: int) -> None:
        """Write through the page cache at an offset, continuing after short writes. Empty data makes no system call."""
        while data:
            written = machine.write_at(fd, data, offset)
            data, offset = data[written:], offset + written

    def sync(self, fd: int) -> None:
        machine.sync_file(fd)

    def write_out(self, fd: int, *, waits: bool) -> None:
        machine.write_out(fd, waits=waits)

    def sync_filesystem(self, fd: int) -> None:
        machine.sync_filesystem(fd)

    def link_unnamed(self, fd: int, path: Path) -> None:
        """Link an unnamed file into a directory. Raises `FileExistsError` instead of replacing a file."""
        # CPython calls linkat() with AT_SYMLINK_FOLLOW only if a dir_fd is given. Both paths are absolute, so the descriptor
        # that is passed as dir_fd is ignored.
        source = f"/proc/self/fd/{fd}"
        os.link(source, path, src_dir_fd=fd, dst_dir_fd=fd, follow_symlinks=True)

    def link(self, source: Path, path: Path) -> None:
        """Create a hard link. Raises `FileExistsError` instead of replacing a file."""
        os.link(source, path)

    def rename(self, source: Path, path: Path) -> None:
        """Rename a file or a folder. Between two disks of a union filesystem, a file is copied durably and then removed."""
        try:
            machine.rename(source, path)
        except OSError as error:
            if error.errno != errno.EXDEV or source.is_dir():
                raise
            fd, copy = mkstemp(dir=path.parent, prefix=".", suffix=".tmp")
            try:
                shutil.copyfile(source, copy)
                self.sync(fd)
                Path(copy).rename(path)
            finally:
                os.close(fd)
                Path(copy).unlink(missing_ok=True)
            machine.sync_directory(path.parent, self.sync)
            self.unlink(source)

    def unlink(self, path: Path) -> None:
        machine.unlink(path)

    def make_directory(self, path: Path) -> None:
        os.mkdir(path, _DIRECTORY_MODE)  # noqa: PTH102 -- one call, without pathlib

    def close(self, fd: int) -> None:
        os.close(fd)


SYSTEM: Final = System()
