"""Sorts the extents of a job into the order of the disks, in bounded memory.

Filesystems place files roughly in the order in which they were written, which is that of their data IDs. Linked names follow
their origin, whose files they share.

Entries are sorted in chunks, which are appended to one scratch file and merged when they are read. The file lives only as long as
its `SortedExtents`, and a start empties its folder. So it is never synced, and is no stored format.
"""

from __future__ import annotations

import heapq
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, islice, pairwise
from pathlib import Path
from secrets import token_hex
from typing import Final, NamedTuple, Self, TypeAlias

import msgspec

from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.limits import KIB, MIB
from objstore.model.names import PartitionId, origin_of
from objstore.model.objects import Extent
from objstore.model.versioned import RecordCodec
from objstore.operating_system import machine
from objstore.storage import PosixDrive
from objstore.storage.layout import TMP_NAME

__all__ = ["Entry", "ScratchDrives", "SortedExtents", "disk_key"]

CHUNK_BYTES: Final = 6 * MIB
"""The memory for entries, of about 200 bytes each."""
CHUNKS_MAX: Final = 2_048
_BLOCK_BYTES: Final = 8 * KIB
"""The merge holds one block of each chunk."""
_CALL_ENTRIES_MAX: Final = 128
"""Each entry can be the last of its block, and cost a seek."""
_ENTRY_OVERHEAD_BYTES: Final = 48
_FREE_BYTES_MIN: Final = 32 * MIB
"""The file leaves this much space above the drive's reserve, plus as much as it takes."""
_ID_BYTES: Final = 16
_KEY_END: Final = 1 + 2 * (_ID_BYTES + 4)
_RANK_MAX: Final = 255
_LENGTH_BYTES: Final = 4

ScratchDrives: TypeAlias = Callable[[], Sequence[PosixDrive]]
"""Returns the local drives that are in service."""


class _Block(msgspec.Struct, array_like=True):
    entries: list[bytes]


_BLOCK_CODEC: Final = RecordCodec(_Block, version=1)
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(tuple[PartitionId, Reference]).decode


class Entry(NamedTuple):
    """An extent with its owner. Higher ranks come first."""

    partition: PartitionId
    reference: Reference
    rank: int
    is_repeated: bool = False
    """The previous entry has the same extent."""


def disk_key(extent: Extent) -> bytes:
    """Return a unique key that sorts extents as their files lie on the drives. Checkpoints store it."""
    names = origin_of(extent.data_id, extent.part), (extent.data_id, extent.part)
    return b"".join(
        data_id[:_ID_BYTES].ljust(_ID_BYTES, b"\0") + part.to_bytes(4, "big")
        for data_id, part in names
    )


class SortedExtents:
    """A context manager. Add entries, calling `make_room` in between, and then `take` them."""

    def __init__(self, drives: ScratchDrives) -> None:
        self._drives = drives
        self._entries: list[bytes] = []
        self._size_bytes = 0
        self._file: tuple[PosixDrive, Path] | None = None
        self._ends = [0]
        """The offsets between the chunks in the file."""
        self._merged: Iterator[bytes] | None = None
        self._previous = b""
        self.is_full = False
        """The limit is reached, or no drive has room. The caller should stop adding."""
        self.lowest_rank = _RANK_MAX

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Remove the file, without waiting for a drive that may hang."""
        self._entries, self._merged = [], None
        if self._file is not None:
            drive, path = self._file
            with suppress(ObjstoreError):
                removal = drive.run(partial(path.unlink, missing_ok=True))
                removal.add_done_callback(lambda done: done.cancelled() or done.exception())

    def add(self, partition: PartitionId, reference: Reference, rank: int = 0) -> None:
        key = bytes([_RANK_MAX - rank]) + disk_key(reference.extent)
        self._entries.append(entry := key + _encode((partition, reference)))
        self._size_bytes += len(entry) + _ENTRY_OVERHEAD_BYTES
        self.lowest_rank = min(self.lowest_rank, rank)

    async def make_room(self) -> None:
        """Move the entries to the file if they fill the memory. If that fails, keep them and set `is_full`."""
        if self._size_bytes < CHUNK_BYTES or self.is_full:
            return
        self.is_full = True
        with suppress(ObjstoreError, OSError):
            self._file = self._file or await self._choose_file()
            drive, path = self._file
            needed = _FREE_BYTES_MIN + self._ends[-1] + 2 * self._size_bytes
            if len(self._ends) <= CHUNKS_MAX and (await drive.usage()).takes(needed):
                self._entries.sort()
                end = await drive.run(partial(_write_chunk, path, self._ends[-1], self._entries))
                self._ends.append(end)
                self._entries, self._size_bytes, self.is_full = [], 0, False

    async def take(self, count: int) -> list[Entry]:
        """Return the next entries, or none at the end. Raises `DriveUnavailable` or `CorruptRecord` if the file is lost."""
        merged = self._merged = self._merged or await self._merge()
        entries: list[Entry] = []
        while page := await self._read(merged, min(_CALL_ENTRIES_MAX, count - len(entries))):
            for one in page:
                is_repeated, self._previous = one[:_KEY_END] == self._previous, one[:_KEY_END]
                entries.append(Entry(*_decode(one[_KEY_END:]), _RANK_MAX - one[0], is_repeated))
        return entries

    async def _merge(self) -> Iterator[bytes]:
        """Read the first block of each chunk in a call of its own, because a long call counts as a hang of the drive."""
        self._entries.sort()
        chunks = []
        if self._file is not None:
            for start, end in pairwise(self._ends):
                chunk = _chunk(self._file[1], start, end)
                chunks.append(chain(await self._read(chunk, 1), chunk))
        return iter(heapq.merge(self._entries, *chunks))

    async def _read(self, entries: Iterator[bytes], count: int) -> list[bytes]:
        page = islice(entries, count)
        if self._file is None or len(self._ends) == 1:
            return list(page)
        return await self._file[0].run(lambda: list(page))

    async def _choose_file(self) -> tuple[PosixDrive, Path]:
        free = {}
        for drive in self._drives():
            with suppress(ObjstoreError):
                free[drive] = (await drive.usage()).free_bytes
        if not free:
            raise DriveUnavailable("this node has no drive for a scratch file")
        drive = max(free, key=free.__getitem__)
        return drive, drive.directory / TMP_NAME / f"sorted-{token_hex(8)}"


def _write_chunk(path: Path, offset: int, entries: list[bytes]) -> int:
    """Write entries in blocks, each after its length. Return the end of the chunk."""
    flags = os.O_WRONLY | (0 if offset else os.O_CREAT)
    with os.fdopen(machine.open_file(path, flags), "wb") as file:
        file.seek(offset)
        start = size_bytes = 0
        for stop, entry in enumerate(entries, 1):
            size_bytes += len(entry)
            if size_bytes >= _BLOCK_BYTES or stop == len(entries):
                block = _BLOCK_CODEC.encode(_Block(entries[start:stop]))
                file.write(len(block).to_bytes(_LENGTH_BYTES, "big") + block)
                start, size_bytes = stop, 0
        return file.tell()


def _chunk(path: Path, offset: int, end: int) -> Iterator[bytes]:
    """The file is open only during a read, so that its drive can be unmounted."""
    while offset < end:
        try:
            with path.open("rb", buffering=0) as file:
                file.seek(offset)
                length = int.from_bytes(file.read(_LENGTH_BYTES), "big")
                entries = _BLOCK_CODEC.decode(file.read(min(length, end - offset))).entries
        except OSError as error:
            raise DriveUnavailable(
                f"the scratch file {path} cannot be read; the job will read the catalog again",
                reason=error.strerror or str(error),
            ) from error
        offset += _LENGTH_BYTES + length
        yield from entries
