"""The format of a compressed body (`docs/formats/compression.md`). Nothing here waits or does I/O.

    frames | padding | index

A frame has no header of ours, and one that does not shrink is stored as it is. So until a frame shrinks, the output equals the
input, and a body in which none does is an ordinary uncompressed one. No decision depends on the beginning of a body.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

import xxhash

from objstore.lazy_imports import zstd
from objstore.model.digests import Buffer
from objstore.model.errors import UnreadableData
from objstore.model.limits import GIB, KIB, MIB
from objstore.model.stored_form import Compression

__all__ = [
    "FRAME_BYTES",
    "Encoder",
    "Padding",
    "compress_frame",
    "decompress_frame",
    "decompress_whole",
    "frame_lengths",
    "index_bytes",
    "is_promising",
]

FRAME_BYTES: Final = 256 * KIB
_FRAME_BYTES_ALLOWED: Final = range(64 * KIB, MIB + 1)
_WINDOW_LOG_MAX: Final = 20
_ZSTD: Final = 1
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
    try:
        compressor = _THREAD.compressor
    except AttributeError:
        names = zstd.CompressionParameter
        options: dict[int, int] = {names.compression_level: 1, names.checksum_flag: 1}
        compressor = _THREAD.compressor = zstd.ZstdCompressor(options=options)
    return bytes(compressor.compress(data, compressor.FLUSH_FRAME))


def is_promising(frame: Buffer) -> bool:
    """Return whether a sample from the middle of a frame shrinks. A short frame is not worth sampling."""
    if len(frame) <= 2 * _PROBE_BYTES:
        return len(frame) > 2 * _RECORD_BYTES
    middle = len(frame) // 2
    return len(_compress(frame[middle : middle + _PROBE_BYTES])) < _PROBE_BYTES * 15 // 16


def compress_frame(frame: Buffer) -> Buffer:
    """Return a Zstandard frame, or the argument if that would save less than an eighth. It releases the GIL."""
    compressed = _compress(frame)
    return compressed if len(compressed) <= len(frame) * 7 // 8 else frame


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


def index_bytes(compression: Compression, size: int) -> int:
    """Return the length of the index of a body with `size` original bytes. Raises `UnreadableData`."""
    if compression.codec != _ZSTD or compression.frame_bytes not in _FRAME_BYTES_ALLOWED:
        raise UnreadableData("the data has an unknown kind of compression")
    length = -(-size // compression.frame_bytes) * _ENTRY_BYTES
    if not 0 < length < min(compression.size, compression.frame_bytes):
        raise UnreadableData("the sizes of compressed data contradict each other")
    return length


def frame_lengths(tail: Buffer, compression: Compression, size: int) -> Sequence[int]:
    """Return the stored length of each frame, given at least the last `index_bytes`. Raises `UnreadableData`."""
    length = index_bytes(compression, size)
    index = tail[-length:]
    if len(index) == length and xxhash.xxh3_64_intdigest(index) == compression.index_checksum:
        lengths = struct.unpack(f">{length // _ENTRY_BYTES}I", index)
        if sum(lengths) + length <= compression.size and max(lengths) <= compression.frame_bytes:
            return lengths
    raise UnreadableData("the index of compressed data is damaged")


def decompress_frame(stored: Buffer, size: int) -> Buffer:
    """Return the `size` original bytes of a frame, or raise `UnreadableData`. Its header cannot raise the memory limit."""
    if len(stored) == size:
        return stored
    decoder = zstd.ZstdDecompressor(
        options={zstd.DecompressionParameter.window_log_max: _WINDOW_LOG_MAX}
    )
    try:
        original = decoder.decompress(stored, size + 1)
    except zstd.ZstdError as error:
        raise UnreadableData("a compressed frame is damaged", cause=str(error)) from None
    if len(original) != size or not decoder.eof or decoder.unused_data:
        raise UnreadableData("a compressed frame has the wrong length")
    return original


def decompress_whole(stored: Buffer, compression: Compression, size: int) -> Buffer:
    """Decode a body of one frame, such as an inline one. Raises `UnreadableData`."""
    length, *others = frame_lengths(stored, compression, size)
    if others or len(stored) != compression.size:
        raise UnreadableData("compressed data has the wrong length")
    return decompress_frame(stored[:length], size)
