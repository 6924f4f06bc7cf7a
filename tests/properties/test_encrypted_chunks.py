"""The chunk format of encrypted data: any range of any body decrypts exactly, and any change is detected."""

from __future__ import annotations

import asyncio
import io
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from objstore.encryption.cipher import DataKey
from objstore.encryption.streams import EncryptingReader, RangeDecryptor
from objstore.model.encryption import (
    CHUNK_BYTES,
    STORED_CHUNK_BYTES,
    Encryption,
    EncryptionMode,
    WrappedKey,
    stored_size,
)
from objstore.model.errors import UnreadableData

KEY = DataKey(b"k" * 32, Encryption(EncryptionMode.S3, WrappedKey("", 0, b"")))
DATA = random.Random(1).randbytes(18 * CHUNK_BYTES)
SIZES = st.builds(
    lambda chunks, more: max(0, chunks * CHUNK_BYTES + more),
    st.sampled_from([0, 1, 2, 7, 8, 9, 16, 17]),
    st.sampled_from([-1, 0, 1]) | st.integers(0, CHUNK_BYTES),
)
"""Sizes around the boundaries of chunks and of the reader's batches."""
PIECES = st.sampled_from([STORED_CHUNK_BYTES, 2**20]) | st.integers(5000, 300_000)


async def encrypt(plain, cipher, *, piece=2**20, is_announced=True):
    source = io.BytesIO(plain)

    async def read(size):
        return source.read(size)

    reader = EncryptingReader(read, len(plain) if is_announced else None, cipher)
    assert reader.size == (stored_size(len(plain)) if is_announced else None)
    stored = bytearray()
    while more := await reader.read(piece):
        stored += more
    return bytes(stored)


async def decrypt(stored, decryptor, piece):
    async def pieces():
        wanted = stored[decryptor.stored_start :][: decryptor.stored_length]
        for start in range(0, len(wanted), piece):
            yield wanted[start : start + piece]

    return b"".join([plain async for plain in decryptor.stream(pieces())])


@settings(max_examples=120, deadline=None)
@given(SIZES, PIECES, st.booleans(), st.data())
def test_every_range_decrypts(size, piece, is_announced, data):
    plain, cipher = DATA[:size], KEY.chunks(3, b"salt")
    edges = [at + more for at in range(0, size + 2, CHUNK_BYTES) for more in (-1, 0, 1)]
    offsets = st.sampled_from([at for at in (*edges, size) if 0 <= at <= size]) | st.integers(
        0, size
    )
    start, stop = sorted((data.draw(offsets), data.draw(offsets)))
    if start == stop:
        start, stop = 0, size

    async def story():
        stored = await encrypt(plain, cipher, piece=piece, is_announced=is_announced)
        assert len(stored) == stored_size(size)
        assert stored == await encrypt(plain, cipher)
        decryptor = RangeDecryptor(cipher, size, start, stop - start)
        assert decryptor.stored_length < stop - start + 3 * STORED_CHUNK_BYTES
        assert await decrypt(stored, decryptor, piece) == plain[start:stop]

    asyncio.run(story())


@settings(max_examples=60, deadline=None)
@given(SIZES, PIECES, st.data())
def test_a_flipped_bit_is_detected(size, piece, data):
    stored = bytearray(asyncio.run(encrypt(DATA[:size], KEY.chunks())))
    stored[data.draw(st.integers(0, len(stored) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    with pytest.raises(UnreadableData):
        asyncio.run(decrypt(stored, RangeDecryptor(KEY.chunks(), size, 0, size), piece))


def test_chunks_cannot_be_moved_dropped_or_appended():
    cipher, size = KEY.chunks(1, b"salt"), 3 * CHUNK_BYTES
    stored = asyncio.run(encrypt(DATA[:size], cipher))
    a, b, c = (stored[at : at + STORED_CHUNK_BYTES] for at in range(0, size, STORED_CHUNK_BYTES))
    other_key = DataKey(b"x" * 32, KEY.encryption)
    for changed, claimed_size, used in (
        (b + a + c, size, cipher),
        (a + b, size, cipher),
        (a + b, 2 * CHUNK_BYTES, cipher),
        (stored + c, size, cipher),
        (stored + c, 4 * CHUNK_BYTES, cipher),
        (b"", 0, cipher),
        (stored[-16:], 0, cipher),
        (stored, size, KEY.chunks(2, b"salt")),
        (stored, size, KEY.chunks(1, b"other attempt")),
        (stored, size, other_key.chunks(1, b"salt")),
    ):
        with pytest.raises(UnreadableData):
            RangeDecryptor(used, claimed_size, 0, claimed_size).decrypt(changed)
