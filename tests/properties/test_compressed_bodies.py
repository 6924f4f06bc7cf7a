"""The compressed format: any body and range survive it, its bytes depend only on the body, and damage is an error."""

from __future__ import annotations

import asyncio
import base64
import io
import json
import struct
import tracemalloc
from pathlib import Path
from random import Random

import pytest
import xxhash

from objstore.compression import frames
from objstore.compression.frames import FRAME_BYTES, FrameRange, decompress_whole
from objstore.compression.streams import CompressingReader, decompressed
from objstore.model.errors import UnreadableData
from objstore.model.limits import MIB
from objstore.model.stored_form import Compression
from objstore.runtime.lazy_imports import zstd
from objstore.scheduling.memory import Hold
from objstore.scheduling.ticket import Ticket
from tests.kit.contents import letters, mixed, noise
from tests.tiers import scaled


class Source:
    """It looks at the caller's buffers as late as a request body may hash them."""

    def __init__(self, data, size):
        self.size, self._stream, self._lent, self.hashed = size, io.BytesIO(data), [], bytearray()

    async def read(self, size):
        self._lent.append(self._stream.read(size))
        return self._lent[-1]

    async def read_into(self, buffer):
        self._lent.append(buffer[: self._stream.readinto(buffer)])
        return len(self._lent[-1])

    async def release_buffers(self):
        self.hashed += b"".join(self._lent)
        self._lent = []


async def encode(data, read_bytes=4 * MIB, *, is_announced=True, least=0):
    source, stored = Source(data, len(data) if is_announced else None), bytearray()
    reader = CompressingReader(source, lambda length, original: min(max(length, least), original))
    while piece := await reader.read(read_bytes):
        stored += piece
    await source.release_buffers()
    assert source.hashed == data
    return bytes(stored), reader.encoder.compression


async def decode(stored, compression, size, start, length, *, piece_bytes=MIB, reads=None):
    async def read(first, count):
        if reads is not None:
            reads.append(count)
        for at in range(first, min(first + count, len(stored)), piece_bytes):
            yield stored[at : min(at + piece_bytes, first + count)]

    return b"".join(
        [piece async for piece in decompressed(read, FrameRange(compression, size, start, length))]
    )


@pytest.mark.parametrize("seed", range(scaled(24, 1000)))
def test_any_body_and_range_survive_whatever_the_buffers_and_the_memory(seed, monkeypatch):
    rng = Random(seed)
    size = max(
        1,
        rng.choice([0, 1, 2, 4, 9]) * FRAME_BYTES
        + rng.choice([-1, 0, 1, 200, rng.randrange(FRAME_BYTES)]),
    )
    data, how = (
        mixed(size, seed),
        {"is_announced": rng.random() < 0.7, "least": rng.choice([0, 2 * FRAME_BYTES + 1])},
    )
    stored, compression = asyncio.run(encode(data, **how))
    monkeypatch.setattr(Ticket, "try_reserve", lambda *_: seed % 2 == 0)
    monkeypatch.setattr(Hold, "try_resize", lambda *_: seed % 2 == 0)
    assert asyncio.run(encode(data, rng.choice([65_536, 524_160, MIB + 1]), **how)) == (
        stored,
        compression,
    )
    assert stored == data if compression is None else compression.size == len(stored) <= size
    for start in [0, size - 1, rng.randrange(size)] if compression else ():
        length = rng.choice([size - start, rng.randint(1, size - start)])
        found = decode(
            stored, compression, size, start, length, piece_bytes=rng.choice([9001, MIB])
        )
        assert asyncio.run(found) == data[start : start + length]


def test_incompressible_data_keeps_the_uncompressed_format():
    for data in (noise(MIB + 1), zstd.compress(letters(MIB)), b""):
        assert asyncio.run(encode(data)) == (data, None)


def test_a_range_reads_only_the_index_and_its_frames():
    data, reads = letters(4 * MIB), []
    found = asyncio.run(decode(*asyncio.run(encode(data)), len(data), 3 * MIB, 4096, reads=reads))
    assert found == data[3 * MIB :][:4096]
    assert reads[0] == 16 * 4 < reads[1] == sum(reads[1:]) < FRAME_BYTES / 2


def test_no_changed_or_missing_byte_gives_wrong_data():
    data = letters(600)
    stored, compression = asyncio.run(encode(data))
    for at in range(len(stored)):
        with pytest.raises(UnreadableData):
            asyncio.run(decode(stored[:at], compression, len(data), 0, len(data)))
        for bit in range(8):
            damaged = stored[:at] + bytes([stored[at] ^ 1 << bit]) + stored[at + 1 :]
            with pytest.raises(UnreadableData):
                decompress_whole(damaged, compression, len(data))


@pytest.mark.parametrize("writer_has_zstd", [False, True])
def test_cramjam_and_the_zstd_module_read_each_others_frames(monkeypatch, writer_has_zstd):
    data = letters(FRAME_BYTES)
    monkeypatch.setattr(frames, "HAS_ZSTD", writer_has_zstd)
    frame = frames.compress_frame(data)
    index = len(frame).to_bytes(4)
    compression = Compression(1, FRAME_BYTES, len(frame) + 4, xxhash.xxh3_64_intdigest(index))
    monkeypatch.setattr(frames, "HAS_ZSTD", not writer_has_zstd)
    assert len(frame) < len(data)
    assert decompress_whole(frame + index, compression, len(data)) == data
    monkeypatch.setattr(frames, "HAS_ZSTD", False)
    with pytest.raises(UnreadableData):
        decompress_whole(frame + index, compression, len(data) - 1)


def test_a_frame_cannot_cause_a_large_allocation():
    def decoded(window_log):
        frame = zstd.compress(zeros, options={zstd.CompressionParameter.window_log: window_log})
        index = (len(frame) + 8).to_bytes(4)
        stored = frame + xxhash.xxh3_64_digest(frame) + index
        tracemalloc.start()
        return decompress_whole(
            stored, Compression(1, FRAME_BYTES, len(stored), xxhash.xxh3_64_intdigest(index)), 9000
        )

    zeros = bytes(32 * MIB)
    try:
        assert decoded(18) == bytes(9000)
        assert tracemalloc.get_traced_memory()[1] < MIB
        with pytest.raises(UnreadableData):
            decoded(25)
    finally:
        tracemalloc.stop()


def test_the_stored_sample_follows_the_documented_format():
    sample = json.loads((Path(__file__).parents[1] / "samples/compression-v1.json").read_text())
    stored, compression = base64.b64decode(sample["stored"]), Compression(*sample["compression"])
    expected = b"ab" * (FRAME_BYTES // 2) + b"tail"
    assert asyncio.run(decode(stored, compression, len(expected), 0, len(expected))) == expected
    first, last = struct.unpack(">2I", stored[-8:])
    assert zstd.decompress(stored[: first - 8]) + stored[first : first + last] == expected
    assert xxhash.xxh3_64_intdigest(stored[-8:]) == compression.index_checksum
