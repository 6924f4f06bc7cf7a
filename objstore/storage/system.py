"""The system calls that durability depends on, behind one replaceable class.

Production uses `SYSTEM`. Tests pass a subclass that fails or stops at any call, to cover every crash point of a publish. This
module makes no decisions.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from objstore import machine
from objstore.storage.format import Buffer

__all__ = ["FAILURES", "SYSTEM", "System"]

FAILURES: Final = (errno.EROFS, errno.EIO, getattr(errno, "EUCLEAN", errno.EIO))
"""What a filesystem answers that has failed."""

_NO_LINKS: Final = (errno.EPERM, errno.EOPNOTSUPP)
"""What a second name for a file of one's own is refused with on exFAT, and on many network shares."""
_FILE_MODE: Final = 0o600
_DIRECTORY_MODE: Final = 0o700


class System:
    """Calls of the operating system; each raises `OSError` as the call does."""

    def open_unnamed(self, directory: Path) -> int:
        """Open a new file without a name in a directory, for writing; raises `EOPNOTSUPP` where there is no such thing."""
        if machine.UNNAMED is None:
            raise _missing()
        return os.open(directory, machine.UNNAMED | os.O_WRONLY | os.O_CLOEXEC, _FILE_MODE)

    def open_named(self, path: Path) -> int:
        """Create a file that must not exist, for writing."""
        flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC
        return os.open(path, flags, _FILE_MODE)

    def allocate(self, fd: int, size_bytes: int) -> None:
        """Reserve room, so that a full disk shows before the write, where that can be known."""
        machine.reserve(fd, size_bytes)

    def write(self, fd: int, buffers: Sequence[Buffer]) -> None:
        """Write all buffers, one after the other."""
        rest = [memoryview(buffer) for buffer in buffers]
        while rest:
            written = os.writev(fd, rest)
            while rest and written >= len(rest[0]):
                written -= len(rest.pop(0))
            if written:
                rest[0] = rest[0][written:]

    def write_direct(self, fd: int, buffers: Sequence[memoryview]) -> None:
        """Write all buffers from the start of a file, past the page cache.

        Addresses and lengths are multiples of what the filesystem takes; it raises `EINVAL` where
        they are not, or where it has no such way. The file is then as if this had not been called, but for its bytes.
        """
        if machine.DIRECT is None:
            raise _missing()
        fcntl.fcntl(fd, fcntl.F_SETFL, machine.DIRECT)  # a new file has no other status flags
        try:
            rest = list(buffers)
            offset = 0
            while rest:
                written = os.pwritev(fd, rest, offset)
                offset += written
                while rest and written >= len(rest[0]):
                    written -= len(rest.pop(0))
                if written:
                    rest[0] = rest[0][written:]
        except OSError:
            fcntl.fcntl(fd, fcntl.F_SETFL, 0)
            raise

    def truncate(self, fd: int, size_bytes: int) -> None:
        """Cut a file to its length."""
        os.ftruncate(fd, size_bytes)

    def sync(self, fd: int) -> None:
        """Bring a file or a directory to stable storage."""
        os.fsync(fd)

    def link_unnamed(self, fd: int, path: Path) -> None:
        """Give an unnamed file its name; raises `FileExistsError` instead of replacing."""
        # CPython calls linkat() with AT_SYMLINK_FOLLOW only when a dir_fd is given; both paths are
        # absolute, so that the descriptor (here the file itself) is never looked at.
        source = f"/proc/self/fd/{fd}"
        os.link(source, path, src_dir_fd=fd, dst_dir_fd=fd, follow_symlinks=True)

    def link(self, source: Path, path: Path) -> None:
        """Give a file a second name; raises `FileExistsError` instead of replacing."""
        try:
            os.link(source, path)
        except OSError as error:
            if error.errno in _NO_LINKS:
                text = "this filesystem does not support hard links; use ext4, XFS or btrfs"
                raise OSError(error.errno, text) from error
            raise

    def rename(self, source: Path, path: Path) -> None:
        """Move a file, replacing what has the name."""
        os.rename(source, path)  # noqa: PTH104 -- one call, no Path object for its result

    def unlink(self, path: Path) -> None:
        """Remove a name."""
        os.unlink(path)  # noqa: PTH108 -- as its neighbours

    def make_directory(self, path: Path) -> None:
        """Create a directory that only its owner may enter."""
        os.mkdir(path, _DIRECTORY_MODE)  # noqa: PTH102 -- as its neighbours

    def close(self, fd: int) -> None:
        """Close a descriptor."""
        os.close(fd)


def _missing() -> OSError:
    return OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))


SYSTEM: Final = System()
