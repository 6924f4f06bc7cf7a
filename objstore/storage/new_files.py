"""Creates, fills and names new shard files, in the fastest way that a drive's filesystem supports. All calls raise `OSError`."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Final

from objstore.storage.aligned import ALIGNMENT_BYTES, BUFFERS, is_aligned
from objstore.storage.format import Buffer
from objstore.storage.layout import TMP_NAME
from objstore.storage.system import System

__all__ = ["NO_DIRECT_IO", "NewFiles"]

NO_DIRECT_IO: Final = (errno.EINVAL, errno.EOPNOTSUPP)
_NO_UNNAMED_FILES: Final = (errno.EOPNOTSUPP, errno.EISDIR, errno.EINVAL, errno.ENOENT)


class NewFiles:
    """The new files of one drive. It remembers which features the filesystem lacks."""

    def __init__(self, directory: Path, system: System) -> None:
        self._root = directory
        self._system = system
        self._uses_unnamed_files = True
        self._writes_directly = True

    def open(self, parent: Path, path: Path) -> tuple[Path | None, int]:
        """Create the file that will become `path`. Return its temporary path, if it has one, and its descriptor."""
        if self._uses_unnamed_files:
            try:
                return None, self._system.open_unnamed(parent)
            except OSError as error:
                if error.errno not in _NO_UNNAMED_FILES or not parent.is_dir():
                    raise
                self._uses_unnamed_files = False
        temporary = self._root / TMP_NAME / path.name
        temporary.unlink(missing_ok=True)
        return temporary, self._system.open_named(temporary)

    def fill(self, fd: int, prefix: bytes, payload: Buffer) -> None:
        """Write a shard file's contents, with direct I/O if the buffer is aligned and the filesystem supports it.

        Direct I/O is preferred because copying a large payload into the page cache costs more than the rest of the write.
        """
        if self._writes_directly and isinstance(payload, memoryview) and is_aligned(payload):
            pieces = _aligned_pieces(prefix, payload)
            try:
                self._system.write_direct(fd, pieces)
            except OSError as error:
                if error.errno not in NO_DIRECT_IO:
                    raise
                self._writes_directly = False
            else:
                if len(payload) % ALIGNMENT_BYTES:
                    self._system.truncate(fd, len(prefix) + len(payload))
                return
        self._system.allocate(fd, len(prefix) + len(payload))
        self._system.write(fd, (prefix, payload))

    def link(self, fd: int, temporary: Path | None, path: Path) -> None:
        if temporary is None:
            self._system.link_unnamed(fd, path)
        else:
            self._system.link(temporary, path)


def _aligned_pieces(prefix: bytes, payload: memoryview) -> list[memoryview]:
    """Return a shard file's contents as aligned buffers. The last one is zero-padded, so the caller must truncate the file."""
    buffer = BUFFERS.take(len(prefix) + ALIGNMENT_BYTES)
    head, last = buffer[: len(prefix)], buffer[len(prefix) :]
    head[:] = prefix
    whole = len(payload) - len(payload) % ALIGNMENT_BYTES
    if whole == len(payload):
        return [head, payload]
    rest = payload[whole:]
    last[:] = bytes(rest).ljust(ALIGNMENT_BYTES, b"\0")
    return [head, payload[:whole], last]
