"""Streaming encryption of bodies and decryption of ranges, in constant memory.

The cipher writes directly into the buffer that goes to the drives or to the client. It runs on the event loop, in batches that
take less than a millisecond. A thread would compete with the loop for the GIL after every chunk. Drive threads read
ahead meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Final

from objstore.encryption.cipher import ChunkCipher
from objstore.model.checksums.digests import Buffer
from objstore.model.encryption import (
    CHUNK_BYTES,
    STORED_CHUNK_BYTES,
    TAG_BYTES,
    chunks_count,
    stored_size,
)
from objstore.model.errors import UnreadableData
from objstore.model.limits import KIB
from objstore.storage.aligned import BUFFERS

__all__ = ["EncryptingReader", "RangeDecryptor"]

_BATCH_BYTES: Final = 8 * CHUNK_BYTES
_EMPTY: Final = memoryview(b"")
_DECRYPT_BYTES: Final = 16 * STORED_CHUNK_BYTES
"""Ciphertext per step of a download, which takes 0.6 ms. Smaller steps cost more CPU time, and larger ones no less."""
_POOLED_BYTES_MIN: Final = 32 * KIB
"""For less than this, a pooled buffer costs more than it saves."""


class EncryptingReader:
    """The ciphertext of a body. It reads one batch ahead, because only the end of the body identifies the final chunk."""

    def __init__(
        self,
        read: Callable[[int], Awaitable[Buffer]],
        size: int | None,
        cipher: ChunkCipher,
        *,
        is_batched: bool = True,
    ) -> None:
        """`read(n)` returns n bytes of plaintext, or fewer at the end. `size` is the announced size of the plaintext."""
        self.size = None if size is None else stored_size(size)
        self._read = read
        self._batch_bytes = _BATCH_BYTES if is_batched else CHUNK_BYTES
        self._cipher = cipher
        self._batch = _EMPTY
        self._next_batch: Buffer | None = None
        self._index = 0
        self._is_ended = False
        self._overflow = _EMPTY
        """The rest of a stored chunk that did not fit into the caller's buffer."""

    async def read(self, size: int) -> Buffer:
        """Return `size` bytes, or fewer at the end."""
        buffer = memoryview(bytearray(size if self.size is None else min(size, self.size)))
        return buffer[: await self.read_into(buffer)]

    async def read_into(self, buffer: memoryview) -> int:
        """Fill a buffer and return the number of bytes, which is smaller only at the end."""
        filled = self._take_overflow(buffer)
        while filled < len(buffer) and not self._is_ended:
            if not self._batch:
                await self._advance()
            chunk, self._batch = self._batch[:CHUNK_BYTES], self._batch[CHUNK_BYTES:]
            self._is_ended = not self._batch and not self._next_batch
            end = filled + len(chunk) + TAG_BYTES
            if end <= len(buffer):
                self._encrypt(chunk, buffer[filled:end])
                filled = end
            else:
                self._overflow = memoryview(bytearray(end - filled))
                self._encrypt(chunk, self._overflow)
                filled += self._take_overflow(buffer[filled:])
        return filled

    async def _advance(self) -> None:
        size = self._batch_bytes
        batch = await self._read(size) if self._next_batch is None else self._next_batch
        self._next_batch = await self._read(size) if len(batch) == size else b""
        self._batch = memoryview(batch)

    def _encrypt(self, chunk: memoryview, target: memoryview) -> None:
        self._cipher.encrypt(self._index, chunk, target, is_final=self._is_ended)
        self._index += 1

    def _take_overflow(self, buffer: memoryview) -> int:
        head, self._overflow = self._overflow[: len(buffer)], self._overflow[len(buffer) :]
        buffer[: len(head)] = head
        return len(head)


class RangeDecryptor:
    """Decrypts one range of a part, from the `stored_length` bytes of its ciphertext that begin at `stored_start`."""

    def __init__(self, cipher: ChunkCipher, size: int, start: int, length: int) -> None:
        """`size` is that of the whole part. All three numbers refer to the plaintext."""
        self._cipher = cipher
        self._final_index = chunks_count(size) - 1
        self._index, self._skipped = divmod(start, CHUNK_BYTES)
        self._wanted = length
        stop = min(chunks_count(start + length) * STORED_CHUNK_BYTES, stored_size(size))
        self.stored_start = self._index * STORED_CHUNK_BYTES
        self.stored_length = stop - self.stored_start
        self._left = self.stored_length
        """Stored bytes that are not decrypted yet, including `_partial`."""
        self._partial = bytearray()
        """The beginning of a chunk that the previous piece ended in."""

    def decrypt(self, stored: Buffer) -> Buffer:
        """Return the range, given all of its stored bytes. Raises `UnreadableData`."""
        plain = self._feed(memoryview(stored))
        self._finish()
        return plain

    async def stream(self, stored: AsyncGenerator[Buffer, None]) -> AsyncGenerator[Buffer, None]:
        """Yield the range, given its stored bytes in pieces of any size. Only authenticated bytes are yielded."""
        async with aclosing(stored):
            async for piece in stored:
                rest = memoryview(piece)
                while rest:
                    # A chunk that spans two pieces is completed on its own, so that nothing else is copied.
                    step = -len(self._partial) % STORED_CHUNK_BYTES or _DECRYPT_BYTES
                    if plain := self._feed(rest[:step]):
                        yield plain
                    if rest := rest[step:]:
                        await asyncio.sleep(0)  # a fast client never suspends this task
                del piece, rest  # returns the buffer before the next one is taken
        self._finish()

    def _feed(self, piece: memoryview) -> memoryview:
        """Return the wanted plaintext of the chunks that a piece completes."""
        stored = self._complete_chunks(piece)
        if not stored:
            return _EMPTY
        count = -(-len(stored) // STORED_CHUNK_BYTES)
        size = len(stored) - count * TAG_BYTES
        plain = BUFFERS.take(size) if size >= _POOLED_BYTES_MIN else memoryview(bytearray(size))
        self._cipher.decrypt(self._index, stored, plain, self._final_index)
        self._index += count
        plain, self._skipped = plain[self._skipped :][: self._wanted], 0
        self._wanted -= len(plain)
        return plain

    def _complete_chunks(self, piece: memoryview) -> memoryview:
        """Return the whole chunks that are now available, and keep the rest for the next piece."""
        if self._partial:
            self._partial += piece
            if len(self._partial) < min(STORED_CHUNK_BYTES, self._left):
                return _EMPTY
            piece = memoryview(self._partial)
        size = len(piece)
        if size > self._left:
            raise UnreadableData("encrypted data is longer than its metadata states")
        if size < self._left:
            size -= size % STORED_CHUNK_BYTES
        self._partial = bytearray(piece[size:])
        self._left -= size
        return piece[:size]

    def _finish(self) -> None:
        if self._left:
            raise UnreadableData("encrypted data is shorter than its metadata states")
