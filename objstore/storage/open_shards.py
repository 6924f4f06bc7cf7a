"""Verified reads of shard files, and a cache of open files with their decoded headers and checksum tables.

Reading a few chunks costs less than finding, opening and validating their file. Shards are immutable, so a descriptor can be
reused while its file is unchanged: link count, size and modification time are compared before each use. A file that was removed,
truncated or overwritten is dropped and looked up by name again. A shard that was moved to the trash stays readable, whether or
not its file is cached.

A descriptor is closed only when no reference to it remains, so never while a thread reads from it. The cache holds at most two
generations of `GENERATION_MAX` entries, and evicts those that went unused for a generation. `evict_idle` starts a new
generation. The drive must call it periodically, because a file that another process removed occupies space until its
descriptor is closed. Thread-safe.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from threading import Lock
from typing import Final

from objstore.model.errors import CorruptShard
from objstore.model.limits import KIB, MIB
from objstore.operating_system import machine
from objstore.storage.aligned import ALIGNMENT_BYTES, BUFFERS
from objstore.storage.format import (
    CHUNK_BYTES,
    PREFIX_BYTES,
    ShardHeader,
    ShardId,
    ShardPrefix,
    check_chunks,
    check_identity,
    decode_prefix,
)

__all__ = [
    "GENERATION_MAX",
    "OpenShard",
    "OpenShards",
    "read_once",
    "read_prefix",
    "read_whole",
    "verify_all",
    "verify_file",
]

GENERATION_MAX: Final = 256
"""The default capacity of each of the two generations in a drive's cache of open shard files.

When the recent generation is full, the older one is evicted and the recent one takes its place.
"""
_VERIFY_BYTES: Final = MIB
_GAP_BYTES_MAX: Final = 512 * KIB
"""A shard file's header and a requested range are fetched in one read if at most this many bytes lie between them.

Reading a gap of up to this size costs less than reading the header and the range separately.
"""


def read_once(fd: int, shard_id: ShardId, start: int, stop: int) -> memoryview:
    """Read and verify a range of a shard's payload with as few system calls as possible. Works with direct I/O.

    Raises `OSError`, `CorruptShard` or `UnknownFormat`.
    """
    begin, end = _file_range(start, stop)
    first = 0 if begin <= PREFIX_BYTES + _GAP_BYTES_MAX else begin
    # One more page reveals the end of the file, which saves a system call.
    size = end + ALIGNMENT_BYTES - first
    data = _pread(fd, size, first)
    prefix = decode_prefix(_pread(fd, PREFIX_BYTES, 0) if first else data)
    has_end = 0 < len(data) < size
    check_identity(prefix, shard_id, first + len(data) if has_end else os.fstat(fd).st_size)
    return _verified(prefix, data[begin - first : end - first], start, stop)


def read_whole(fd: int, shard_id: ShardId, file_bytes: int) -> tuple[ShardHeader, memoryview]:
    """Read and verify a shard file of the expected size in one request. Works with direct I/O."""
    data = _read_aligned(fd, file_bytes + 1, 0)
    prefix = decode_prefix(data)
    if len(data) != file_bytes:
        raise CorruptShard("shard file does not have the expected length", shard=shard_id.name)
    check_identity(prefix, shard_id, file_bytes)
    check_chunks(prefix, first_chunk=0, data=data[PREFIX_BYTES:])
    return prefix.header.named(shard_id), data[PREFIX_BYTES:].toreadonly()


def _read_aligned(fd: int, size: int, offset: int) -> memoryview:
    """Read up to `size` bytes into an aligned buffer, as direct I/O requires."""
    buffer = BUFFERS.take(-(-size // ALIGNMENT_BYTES) * ALIGNMENT_BYTES)
    return buffer[: min(size, machine.read_into(fd, buffer, offset))]


def read_prefix(fd: int, shard_id: ShardId) -> ShardPrefix:
    """Read and verify the header and checksum table of a shard file."""
    prefix = decode_prefix(machine.read_at(fd, PREFIX_BYTES, 0))
    check_identity(prefix, shard_id, os.fstat(fd).st_size)
    return prefix


def verify_file(path: Path, shard_id: ShardId) -> int:
    """Verify every byte of a shard file at any path, and return its payload size. Raises `OSError` or `Corrupt`."""
    fd = machine.open_file(path, os.O_RDONLY)
    try:
        return verify_all(fd, shard_id).payload_bytes
    finally:
        os.close(fd)


def verify_all(fd: int, shard_id: ShardId) -> ShardHeader:
    """Verify every byte of an open shard file. Works with direct I/O."""
    prefix = decode_prefix(_read_aligned(fd, PREFIX_BYTES, 0))
    check_identity(prefix, shard_id, os.fstat(fd).st_size)
    payload_bytes = prefix.header.payload_bytes
    for start in range(0, payload_bytes, _VERIFY_BYTES):
        size = min(_VERIFY_BYTES, payload_bytes - start)
        data = _read_aligned(fd, size, PREFIX_BYTES + start)
        if len(data) < size:
            raise CorruptShard("shard file is truncated", size=PREFIX_BYTES + start + len(data))
        check_chunks(prefix, first_chunk=start // CHUNK_BYTES, data=data)
    return prefix.header.named(shard_id)


class OpenShard:
    """An open shard file that is read through the page cache. The file is closed when this object is garbage-collected."""

    __slots__ = ("_fd", "_prefix", "_stamp")

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._prefix: ShardPrefix | None = None
        self._stamp = (0, 0)

    def __del__(self) -> None:
        os.close(self._fd)

    @property
    def is_current(self) -> bool:
        """Whether the file has been neither deleted nor modified since its header was read. Raises `OSError`."""
        status = os.fstat(self._fd)
        return status.st_nlink > 0 and (status.st_size, status.st_mtime_ns) == self._stamp

    def read(self, shard_id: ShardId, start: int, stop: int, flags: int = 0) -> memoryview:
        """Read and verify a range of the shard's payload, passing `flags` to `machine.read_into`.

        Raises `OSError`, `CorruptShard` or `UnknownFormat`.
        """
        prefix = self._prefix or self._read_prefix(shard_id)
        begin, end = _file_range(start, stop)
        return _verified(prefix, _pread(self._fd, end - begin, begin, flags), start, stop)

    def read_cached(self, shard_id: ShardId, start: int, stop: int) -> memoryview:
        """Read a range of the shard from the page cache, without waiting for the drive.

        If only part of the range is cached, this raises `CorruptShard`, because the short read looks like a truncated file.
        """
        if machine.READ_AT_ONCE is None:
            raise machine.unsupported()
        return self.read(shard_id, start, stop, machine.READ_AT_ONCE)

    def _read_prefix(self, shard_id: ShardId) -> ShardPrefix:
        prefix = decode_prefix(machine.read_at(self._fd, PREFIX_BYTES, 0))
        status = os.fstat(self._fd)
        check_identity(prefix, shard_id, status.st_size)
        self._prefix = prefix
        self._stamp = (status.st_size, status.st_mtime_ns)
        return prefix


def _file_range(start: int, stop: int) -> tuple[int, int]:
    """Convert a range of a shard's payload to start and end offsets in the shard file.

    The range is widened to whole 64 KiB chunks, because each checksum covers one chunk. The result spans at least one chunk.
    """
    begin = PREFIX_BYTES + start - start % CHUNK_BYTES
    return begin, max(PREFIX_BYTES + stop + -stop % CHUNK_BYTES, begin + CHUNK_BYTES)


def _pread(fd: int, size: int, offset: int, flags: int = 0) -> memoryview:
    buffer = BUFFERS.take(size)
    return buffer[: machine.read_into(fd, buffer, offset, flags)]


def _verified(prefix: ShardPrefix, chunks: memoryview, start: int, stop: int) -> memoryview:
    first_chunk, skipped = divmod(start, CHUNK_BYTES)
    end = skipped + stop - start
    if stop > prefix.header.payload_bytes or end > len(chunks):
        raise CorruptShard(
            "shard is shorter than the requested range",
            shard=prefix.header.shard_id.name,
            stop=stop,
        )
    check_chunks(prefix, first_chunk=first_chunk, data=chunks)
    return chunks[skipped:end].toreadonly()


class OpenShards:
    """The cache of open shard files of one drive."""

    def __init__(self, generation_max: int = GENERATION_MAX) -> None:
        self._generation_max = generation_max
        self._recent: dict[ShardId, OpenShard] = {}
        self._older: dict[ShardId, OpenShard] = {}
        self._lock = Lock()

    def __len__(self) -> int:
        return len(self._recent) + len(self._older)

    def get(self, shard_id: ShardId) -> OpenShard | None:
        """Return a shard's cached open file, or None if there is none or the file has changed."""
        with self._lock:
            found = self._recent.get(shard_id)
            if found is None:
                found = self._older.pop(shard_id, None)
                if found is None:
                    return None
                self._recent[shard_id] = found
        try:
            if found.is_current:
                return found
        except OSError:
            pass
        self.drop((shard_id,))
        return None

    def add(self, shard_id: ShardId, opened: OpenShard) -> None:
        """Add an open shard file to the cache. The caller must already have read and verified the file's header."""
        evicted: dict[ShardId, OpenShard] = {}
        with self._lock:
            self._recent[shard_id] = opened
            if len(self._recent) >= self._generation_max:
                evicted = self._rotate()
        evicted.clear()

    def drop(self, shard_ids: Iterable[ShardId]) -> None:
        dropped = []
        with self._lock:
            for shard_id in shard_ids:
                dropped.append(self._recent.pop(shard_id, None))
                dropped.append(self._older.pop(shard_id, None))
        dropped.clear()  # closes the files outside the lock

    def evict_idle(self) -> None:
        """Close the cached shard files that have not been used since the previous eviction. This call may block."""
        with self._lock:
            evicted = self._rotate()
        evicted.clear()

    def evict_all(self) -> None:
        self.evict_idle()
        self.evict_idle()

    def _rotate(self) -> dict[ShardId, OpenShard]:
        evicted, self._older, self._recent = self._older, self._recent, {}
        return evicted
