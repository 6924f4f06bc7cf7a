"""The decoder of S2 and Snappy streams, in which MinIO stores compressed objects. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from objstore.importer.minio.frames import frames
from objstore.importer.records import DamageError
from objstore.model.checksums.crcs import crc32c

__all__ = ["decompress"]

_IDENTIFIERS: Final = (b"\xff\x06\0\0S2sTwO", b"\xff\x06\0\0sNaPpY")
_COMPRESSED, _STORED, _SKIPPABLE, _IDENTIFIER = 0, 1, 0x80, 0xFF
_BLOCK_BYTES_MAX: Final = 4 * 1024 * 1024
_REPEAT_BASES: Final = (8, 260, 65540)
"""What a repeat adds to a length of 1, 2 or 3 bytes."""
_DAMAGED: Final = "its compressed data is damaged"


def decompress(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield verified blocks, or raise `DamageError`. A stream has no end mark, so the caller must check the total size."""
    has_started = False
    for frame in frames(chunks, lambda header: 4 + int.from_bytes(header[1:], "little")):
        kind = frame[0]
        if frame in _IDENTIFIERS:
            has_started = True
        elif not has_started or kind == _IDENTIFIER or _STORED < kind < _SKIPPABLE:
            raise DamageError(_DAMAGED)
        elif kind < _SKIPPABLE:
            try:
                block = _decode(frame[8:]) if kind == _COMPRESSED else frame[8:]
            except IndexError as error:
                raise DamageError(_DAMAGED) from error
            crc = crc32c(block)
            masked = ((crc >> 15 | crc << 17) + 0xA282EAD8) % 2**32
            if masked.to_bytes(4, "little") != frame[4:8]:
                raise DamageError(_DAMAGED)
            yield block


def _decode(block: bytes) -> bytes:
    size, at = _decoded_size(block)
    output, written, offset, end = bytearray(), 0, 0, len(block)
    while at < end:
        kind, code = block[at] & 3, block[at] >> 2
        if kind == 0:  # a literal
            start = at + 1
            if code >= 60:
                start += code - 59
                code = int.from_bytes(block[at + 1 : start], "little")
            at, written = start + code + 1, written + code + 1
            output += block[start:at]
            continue
        if kind == 2:
            length, offset, at = code + 1, block[at + 1] | block[at + 2] << 8, at + 3
        elif kind == 3:
            length, offset, at = code + 1, int.from_bytes(block[at + 1 : at + 5], "little"), at + 5
        elif (near := code >> 3 << 8 | block[at + 1]) or code < 5:  # 0 repeats the last offset.
            length, offset, at = (code & 7) + 4, near or offset, at + 2
        else:  # a repeat with more length bytes
            start, at = at + 2, at + code - 2
            length = _REPEAT_BASES[code - 5] + int.from_bytes(block[start:at], "little")
        if not 0 < offset <= written <= size - length:
            raise DamageError(_DAMAGED)
        start, written = written - offset, written + length
        copied = output[start : start + length]
        output += copied if length <= offset else (copied * (length // offset + 1))[:length]
    if at != end or written != size:
        raise DamageError(_DAMAGED)
    return bytes(output)


def _decoded_size(block: bytes) -> tuple[int, int]:
    """Return the varint at the start of a block, and its length."""
    size = 0
    for at, byte in enumerate(block[:5]):
        size |= (byte & 0x7F) << 7 * at
        if byte < 0x80 and size <= _BLOCK_BYTES_MAX:
            return size, at + 1
    raise DamageError(_DAMAGED)
