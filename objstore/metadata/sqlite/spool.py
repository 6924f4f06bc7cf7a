"""A scratch file that distributes items into numbered runs, so that they can be read in another order than they came.

It is a cache: after any error, items are merely missing. The file has no name, so nothing remains of it after a crash.
"""

from __future__ import annotations

import tempfile
import weakref
import zlib
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from objstore.model.limits import MIB
from objstore.operating_system import machine
from objstore.operating_system.free_space import space_of
from objstore.operating_system.machine.filesystems import is_in_memory

__all__ = ["Spool", "scratch_space"]

_BYTES_MAX: Final = 1024 * MIB
_FREE_SPACE_SHARE: Final = 16


def scratch_space(folder: Path | None) -> tuple[Path | None, int]:
    """Return a folder for a spool and the bytes that it may take. None stands for a temporary folder on a drive."""
    with suppress(OSError):
        candidates = [folder] if folder else [Path(tempfile.gettempdir()), Path("/var/tmp")]  # noqa: S108 - the file has no name
        for one in candidates:
            if not is_in_memory(one) and not (space := space_of(one)).is_read_only:
                return one, min(_BYTES_MAX, space.free_bytes // _FREE_SPACE_SHARE)
    return None, 0


class Spool:
    """Blocks. Its file is created when a run first exceeds `chunk_bytes`, and closed when the spool is released."""

    def __init__(self, folder: Path | None, chunk_bytes: int) -> None:
        self._folder = folder
        self._chunk_bytes = chunk_bytes
        self._file: IO[bytes] | None = None
        self._size = 0
        self._buffers: dict[int, bytearray] = defaultdict(bytearray)
        self._chunks: dict[int, list[tuple[int, int, int]]] = defaultdict(list)
        """The offset, the length and the CRC-32 of each part of a run in the file."""

    def add(self, run: int, item: bytes) -> None:
        buffer = self._buffers[run]
        buffer += item
        if len(buffer) > self._chunk_bytes:
            with suppress(OSError):
                machine.write_at(self._descriptor(), memoryview(buffer), self._size)
                self._chunks[run].append((self._size, len(buffer), zlib.crc32(buffer)))
                self._size += len(buffer)
            del self._buffers[run]

    def read(self, run: int) -> Iterator[bytes]:
        """Yield the items of a run, several at a time."""
        for offset, length, checksum in self._chunks.get(run, ()):
            with suppress(OSError):
                data = machine.read_at(self._descriptor(), length, offset)
                if zlib.crc32(data) == checksum:
                    yield data
        yield bytes(self._buffers.get(run, b""))

    def _descriptor(self) -> int:
        if self._file is None:
            self._file = tempfile.TemporaryFile(buffering=0, dir=self._folder)  # noqa: SIM115 - closed below
            weakref.finalize(self, self._file.close)
        return self._file.fileno()
