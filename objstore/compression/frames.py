"""The format of a compressed body (`docs/formats/compression.md`). Nothing here waits or does I/O.

    frames | padding | index

A frame that does not shrink is stored as it is, without a header. So until a frame shrinks, the output equals the
input, and a body in which none does is an ordinary uncompressed one. No decision depends on the beginning of a body.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

import xxhash

from objstore.model.checksums.digests import Buffer
from objstore.model.errors import UnreadableData
from objstore.model.limits import GIB, KIB, MIB
from objstore.model.stored_form import Compression
from objstore.runtime.lazy_imports import HAS_ZSTD, cramjam, zstd

__all__ = [
    "FRAME_BYTES",
    "Encoder",
    "FrameRange",
    "Padding",
    "compress_frame",
    "decompress_whole",
    "is_promising",
]

FRAME_BYTES: Final = 256 * KIB
_FRAME_BYTES_ALLOWED: Final = range(64 * KIB, MIB + 1)
_WINDOW_LOG_MAX: Final = 20
_ZSTD: Final = 1
_LEVEL: Final = 2
_CHECKSUM_BYTES: Final = 8
_ENTRY_BYTES: Final = 4
_RECORD_BYTES: Final = 64
"""An upper bound for what `Compression` adds to a record."""
_PROBE_BYTES: Final = 4 * KIB
_UNKNOWN_BYTES_MAX: Final = 5 * GIB
"""The largest upload that need not announce its size."""

Padding: TypeAlias = Callable[[int, int], int]
"""Given the compressed and the original length of a body, returns the length to store, which lies between them."""

_THREAD: Final = threading.local()


def _compress(data: Buffer) -> bytes:
    """Each thread keeps a compressor, because creating one costs more than a probe."""
    if not HAS_ZSTD:
        return bytes(cramjam.zstd.compress(bytes(data), level=_LEVEL))
    try:
        compressor = _THREAD.compressor
    except AttributeError:
        names = zstd.CompressionParameter  # Long matches decode faster, at about the same size.
        options: dict[int, int] = {names.compression_level: _LEVEL, names.min_match: 7}
        compressor = _THREAD.compressor = zstd.ZstdCompressor(options=options)
    return bytes(compressor.compress(data, compressor.FLUSH_FRAME))


def is_promising(frame: Buffer) -> bool:
    """Return whether a sample from the middle of a frame shrinks. A short frame is not worth sampling."""
    if len(frame) <= 2 * _PROBE_BYTES:
        return len(frame) > 2 * _RECORD_BYTES
    middle = len(frame) // 2
    return len(_compress(frame[middle : middle + _PROBE_BYTES])) < _PROBE_BYTES * 15 // 16


def compress_frame(frame: Buffer) -> Buffer:
    """Return a Zstandard frame and its checksum, or the argument if that would save less than an eighth."""
    compressed = _compress(frame)
    return (
        compressed + xxhash.xxh3_64_digest(compressed)
        if len(compressed) <= len(frame) * 7 // 8
        else frame
    )


class Encoder:
    """Builds the index of one body. The output depends only on the body, and is never longer than it."""

    def __init__(self, size: int | None, padding: Padding) -> None:
        self._size = size
        self._padding = padding
        self._index = bytearray()
        self._saved = 0
        self.original_bytes = 0
        self.compression: Compression | None = None
        """Set by `finish`, unless the output equals the input."""

    def add(self, frame: Buffer, compressed: Buffer) -> Buffer:
        """Return the form of the next frame to store. The first compressed one must pay for the whole index."""
        self.original_bytes += len(frame)
        if compressed is not frame and not self._saved:
            is_last = len(frame) < FRAME_BYTES
            size = self.original_bytes if is_last else self._size or _UNKNOWN_BYTES_MAX
            overhead = -(-size // FRAME_BYTES) * _ENTRY_BYTES + _RECORD_BYTES
            if len(compressed) + overhead > len(frame):
                compressed = frame
        self._saved += len(frame) - len(compressed)
        self._index += len(compressed).to_bytes(_ENTRY_BYTES)
        return compressed

    def finish(self) -> bytes:
        """Return what follows the last frame."""
        if not self._saved:
            return b""
        length = self.original_bytes - self._saved + len(self._index)
        size = self._padding(length, self.original_bytes)
        self.compression = Compression(
            _ZSTD, FRAME_BYTES, size, xxhash.xxh3_64_intdigest(self._index)
        )
        return bytes(size - length) + self._index


class FrameRange:
    """The frames that a range of a body with `size` original bytes touches. All methods raise `UnreadableData`.

    The reader first gets the last `tail_bytes` of the compressed body for `locate`, and then the frames for `decode`.
    """

    def __init__(self, compression: Compression, size: int, start: int, length: int) -> None:
        step = compression.frame_bytes
        if compression.codec != _ZSTD or step not in _FRAME_BYTES_ALLOWED:
            raise UnreadableData("the data has an unknown kind of compression")
        self._index_bytes = -(-size // step) * _ENTRY_BYTES
        if not 0 < self._index_bytes < min(compression.size, step):
            raise UnreadableData("the sizes of compressed data contradict each other")
        self._compression, self._size, self._start, self._stop = (
            compression,
            size,
            start,
            start + length,
        )
        self.numbers = range(start // step, -(-self._stop // step))
        self.is_short = size <= step or compression.size <= min(length, 2 * FRAME_BYTES)
        """Whether the tail is the whole body, which saves a read."""
        self.tail_bytes = compression.size if self.is_short else self._index_bytes
        self.tail_start = compression.size - self.tail_bytes
        self.lengths: Sequence[int] = ()
        """The stored length of each frame of the body."""

    def locate(self, tail: Buffer) -> tuple[int, int]:
        """Read the index, and return the offset and the length of the frames."""
        index, compression, numbers = tail[-self._index_bytes :], self._compression, self.numbers
        if (
            len(tail) == self.tail_bytes
            and xxhash.xxh3_64_intdigest(index) == compression.index_checksum
        ):
            self.lengths = lengths = struct.unpack(f">{len(index) // _ENTRY_BYTES}I", index)
            if (
                sum(lengths) + len(index) <= compression.size
                and max(lengths) <= compression.frame_bytes
            ):
                return sum(lengths[: numbers.start]), sum(lengths[numbers.start : numbers.stop])
        raise UnreadableData("the index of compressed data is damaged")

    def decode(self, number: int, frame: memoryview) -> Buffer:
        """Return the wanted bytes of a frame."""
        at = number * self._compression.frame_bytes
        size = min(self._compression.frame_bytes, self._size - at)
        wanted = min(size, self._stop - at)
        original = (
            frame[:wanted]
            if self.lengths[number] == size
            else memoryview(_decompress(frame, size, wanted))
        )
        if len(original) != wanted:
            raise UnreadableData("a compressed frame is too short")
        return original[max(0, self._start - at) :]

    def decode_all(self, stored: Buffer) -> bytes:
        """Return a short range, given bytes that begin with its frames."""
        rest, found = memoryview(stored), []
        for number in self.numbers:
            found.append(self.decode(number, rest[: self.lengths[number]]))
            rest = rest[self.lengths[number] :]
        return b"".join(found)


def _decompress(stored: memoryview, size: int, wanted: int) -> bytes:
    """Decode only the first bytes of a frame of `size` original bytes. Its header cannot raise the memory limit."""
    frame = stored[:-_CHECKSUM_BYTES]
    if xxhash.xxh3_64_digest(frame) != stored[-_CHECKSUM_BYTES:]:
        raise UnreadableData("a compressed frame does not match its checksum")
    if not HAS_ZSTD:
        return _decompress_with_cramjam(frame, size)[:wanted]
    limits: dict[int, int] = {zstd.DecompressionParameter.window_log_max: _WINDOW_LOG_MAX}
    try:
        content: bytes = zstd.ZstdDecompressor(options=limits).decompress(frame, wanted)
    except zstd.ZstdError as error:
        raise UnreadableData("a compressed frame is invalid", cause=str(error)) from None
    return content


def _decompress_with_cramjam(frame: memoryview, size: int) -> bytes:
    """Decode a whole frame, because cramjam cannot stop early. A frame that is longer than `size` is invalid."""
    original = bytearray(size)
    try:
        return bytes(original[: cramjam.zstd.decompress_into(bytes(frame), original)])
    except cramjam.DecompressionError as error:
        raise UnreadableData("a compressed frame is invalid", cause=str(error)) from None


def decompress_whole(stored: bytes, compression: Compression, size: int) -> bytes:
    """Decode an inline body. Raises `UnreadableData`."""
    frames = FrameRange(compression, size, 0, size)
    frames.locate(stored)
    return frames.decode_all(stored)
