"""Opening, reading, writing and renaming files with POSIX semantics. All functions raise `OSError`."""

from __future__ import annotations

import io
import os
import stat
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path, PosixPath, WindowsPath
from typing import IO, Final

from objstore.operating_system.machine import linux_calls
from objstore.operating_system.machine.platforms import unsupported

if sys.platform == "win32":
    from objstore.operating_system.machine import windows
else:
    import fcntl

__all__ = [
    "DIRECT",
    "NO_FOLLOW",
    "NO_WAIT",
    "ONLY_DIRECTORY",
    "ONLY_PATH",
    "READ_AT_ONCE",
    "UNNAMED",
    "ConcretePath",
    "append_always",
    "open_file",
    "read_at",
    "read_into",
    "rename",
    "set_blocking",
    "set_direct",
    "unlink",
    "use_utf8_output",
    "write_at",
    "write_buffers",
    "write_buffers_at",
]


if sys.platform == "win32":
    ConcretePath = WindowsPath
else:
    ConcretePath = PosixPath
"""The class of `Path()`. Before Python 3.12, `Path` itself cannot be subclassed."""

NO_FOLLOW: Final[int] = getattr(os, "O_NOFOLLOW", 0)
"""The flag of `open_file` that rejects a symbolic link."""
NO_WAIT: Final[int] = getattr(os, "O_NONBLOCK", 0)
"""The flag of `open_file` that does not wait for the other end of a named pipe."""
ONLY_DIRECTORY: Final[int] = getattr(os, "O_DIRECTORY", 0)
ONLY_PATH: Final[int] = getattr(os, "O_PATH", 0)
_PYTHON_HAS_READ_FLAGS: Final = hasattr(os, "RWF_NOWAIT")
READ_AT_ONCE: Final[int | None] = (
    linux_calls.RWF_NOWAIT if _PYTHON_HAS_READ_FLAGS or linux_calls.HAS_PREADV2 else None
)
"""The flag of `read_into` that reads only what is in the page cache."""
DIRECT: Final[int | None] = getattr(os, "O_DIRECT", None)
"""The flag of `open_file` that bypasses the page cache."""
UNNAMED: Final[int | None] = (
    getattr(os, "O_TMPFILE", None) if Path("/proc/self/fd").is_dir() else None
)
"""The flag of `open_file` for a file that gets its name later, through /proc."""


def open_file(path: Path | str | bytes, flags: int, mode: int = 0o600) -> int:
    """Open a file or directory like `os.open`. No newline is translated, and an open file can be renamed or deleted."""
    if sys.platform == "win32":
        return windows.open_file(path, flags)
    return os.open(path, flags, mode)


def read_at(descriptor: int, size_bytes: int, offset: int) -> bytes:
    """Read at an offset. Several threads may share the descriptor. Windows also moves the position of the file."""
    if sys.platform == "win32":
        buffer = memoryview(bytearray(size_bytes))
        return bytes(buffer[: windows.read_into(descriptor, buffer, offset)])
    return os.pread(descriptor, size_bytes, offset)


def read_into(descriptor: int, buffer: memoryview, offset: int, flags: int = 0) -> int:
    """Fill a buffer from an offset, and return the number of bytes read."""
    if sys.platform == "win32":
        return windows.read_into(descriptor, buffer, offset)
    if flags and not _PYTHON_HAS_READ_FLAGS:
        return linux_calls.preadv2(descriptor, buffer, offset, flags)
    return os.preadv(descriptor, (buffer,), offset, flags)


def write_at(descriptor: int, data: bytes | memoryview, offset: int) -> int:
    """Write at an offset, and return the number of bytes written."""
    if sys.platform == "win32":
        return windows.write_at(descriptor, bytes(data), offset)
    return os.pwrite(descriptor, data, offset)


def write_buffers(descriptor: int, buffers: Sequence[memoryview]) -> int:
    """Write at the file's position, and return the number of bytes written, which may be fewer than all."""
    if sys.platform == "win32":
        return os.write(descriptor, buffers[0])
    return os.writev(descriptor, buffers)


def write_buffers_at(descriptor: int, buffers: Sequence[memoryview], offset: int) -> int:
    """Like `write_buffers`, at an offset."""
    if sys.platform == "win32":
        return write_at(descriptor, buffers[0], offset)
    return os.pwritev(descriptor, buffers, offset)


def set_direct(descriptor: int, *, is_direct: bool) -> None:
    """Turn direct I/O on or off for a file that has no other status flags."""
    if sys.platform == "win32" or DIRECT is None:
        raise unsupported()
    fcntl.fcntl(descriptor, fcntl.F_SETFL, DIRECT if is_direct else 0)


def set_blocking(descriptor: int, *, is_blocking: bool) -> None:
    """Choose whether a pipe blocks. On Windows, it always does."""
    if sys.platform != "win32":
        os.set_blocking(descriptor, is_blocking)


def append_always(stream: IO[str]) -> None:
    """Make a stream write at the end of its file. A log that was opened with `>` and emptied since would begin with a hole."""
    if sys.platform == "win32":
        return
    with suppress(OSError, ValueError):  # closed, or no file at all
        descriptor = stream.fileno()
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
            fcntl.fcntl(descriptor, fcntl.F_SETFL, flags | os.O_APPEND)


def use_utf8_output() -> None:
    """Write UTF-8 to redirected standard streams. Windows would use a legacy code page, which lacks most letters."""
    if sys.platform == "win32":
        for stream in (sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(encoding="utf-8", errors="backslashreplace")


def rename(source: Path, target: Path) -> None:
    """Rename a file or directory. An existing file is replaced."""
    if sys.platform == "win32":
        windows.rename(source, target)
    else:
        os.rename(source, target)  # noqa: PTH104 - no Path object for its result


def unlink(path: Path | str) -> None:
    if sys.platform == "win32":
        windows.despite_sharing(lambda: Path(path).unlink())
    else:
        os.unlink(path)  # noqa: PTH108 - consistent with `rename`
