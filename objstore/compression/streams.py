"""Streaming compression of bodies and decompression of ranges, in constant memory.

Threads compress batches of frames while the next ones arrive. Incompressible data is read directly into the caller's buffer and
only sampled there, so it costs no copy. Decompression runs on the event loop, in steps of one frame.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from concurrent.futures import Executor
from contextlib import aclosing
from functools import partial
from typing import Final, Protocol, TypeAlias

from objstore.compression.frames import (
    FRAME_BYTES,
    Encoder,
    Padding,
    compress_frame,
    decompress_frame,
    frame_lengths,
    index_bytes,
    is_promising,
)
from objstore.model.digests import Buffer
from objstore.model.errors import UnreadableData
from objstore.model.stored_form import Compression
from objstore.scheduling.costs import COMPRESSED_BYTE_S, DECOMPRESSED_BYTE_S, SMALL_BYTES_MAX
from objstore.scheduling.ticket import CURRENT
from objstore.storage.aligned import BUFFERS
from objstore.threads import ThreadCall

__all__ = ["WORKING_BYTES", "CompressingReader", "decompressed"]

WORKING_BYTES: Final = 4 * FRAME_BYTES
"""The memory that a stream needs in either direction."""
_BATCH_BYTES: Final = 4 * FRAME_BYTES
_SPARE_BYTES: Final = 6 * _BATCH_BYTES
"""With this much more memory, an upload has two batches in flight instead of one frame."""

_Batch: TypeAlias = list[tuple[Buffer, Buffer]]
"""Frames, each with the result of `compress_frame`."""


class _Source(Protocol):
    """See `objstore.service.ports.BodySource`."""

    @property
    def size(self) -> int | None: ...

    async def read(self, size: int) -> Buffer: ...

    async def read_into(self, buffer: memoryview) -> int: ...

    async def release_buffers(self) -> None: ...


class CompressingReader:
    """The compressed form of a body. Its `size` is that of the original, which is an upper bound."""

    def __init__(self, source: _Source, pool: Executor, padding: Padding) -> None:
        self.size = size = source.size
        self.encoder = Encoder(size, padding)
        self.unread = 2**62 if size is None else size
        """An upper bound for the bytes that the source has left."""
        self._source = source
        self._pool = pool
        self._has_spare = self.unread > FRAME_BYTES and CURRENT.get().try_reserve(
            min(self.unread, _SPARE_BYTES)
        )
        self._is_compressing = self._is_finished = False
        self._running: deque[asyncio.Future[_Batch]] = deque()
        self._ready: deque[Buffer] = deque()

    async def read(self, size: int) -> Buffer:
        """Return `size` bytes, or fewer at the end. A small body is compressed at once, without a thread."""
        if self.size != self.unread or self.unread > min(size, SMALL_BYTES_MAX):
            buffer = BUFFERS.take(size)
            return buffer[: await self.read_into(buffer)]
        frame = await self._source.read(size)
        self.unread, self._is_finished = 0, True
        stored = self.encoder.add(frame, compress_frame(frame) if is_promising(frame) else frame)
        return frame if stored is frame else bytes(stored) + self.encoder.finish()

    async def read_into(self, buffer: memoryview) -> int:
        """Fill a buffer and return the number of bytes, which is smaller only at the end."""
        filled, ready, running = 0, self._ready, self._running
        while filled < len(buffer):
            running_max = 2 if self._has_spare and self._is_compressing else 1
            if ready:
                piece = memoryview(ready.popleft())
                count = min(len(piece), len(buffer) - filled)
                buffer[filled : filled + count] = piece[:count]
                filled += count
                if count < len(piece):
                    ready.appendleft(piece[count:])
            elif self.unread and len(running) < running_max:
                filled += await self._read_batch(buffer[filled:])
            elif running:
                ready.extend(self.encoder.add(*pair) for pair in await running.popleft())
            elif self._is_finished:
                break
            else:
                ready.append(self.encoder.finish())
                self._is_finished = True
        return filled

    async def _read_batch(self, room: memoryview) -> int:
        """Read the next frames. Return their length if they are now in `room` and stay as they are, and otherwise 0."""
        wanted = min(self.unread, _BATCH_BYTES if self._has_spare else FRAME_BYTES)
        fitting = wanted if wanted <= len(room) else len(room) - len(room) % FRAME_BYTES
        is_in_place = fitting > 0 and not self._is_compressing
        batch = (
            room[:fitting]
            if is_in_place
            else BUFFERS.take(wanted if self._is_compressing else min(wanted, FRAME_BYTES))
        )
        count = await self._source.read_into(batch)
        self.unread = self.unread - count if count == len(batch) else 0
        frames = _split(batch[:count])
        chosen = list(map(is_promising, frames))
        self._is_compressing = any(chosen)
        if not (self._is_compressing or self._running):
            stored = [self.encoder.add(frame, frame) for frame in frames]
            self._ready.extend(() if is_in_place else stored)
            return count if is_in_place else 0
        await CURRENT.get().turn(count * COMPRESSED_BYTE_S)
        if is_in_place:
            frames = list(map(bytes, frames))
        call = ThreadCall(partial(_compress_batch, frames, chosen))
        self._pool.submit(call.run)
        self._running.append(call.future)
        if is_in_place or not self._has_spare:
            await self._source.release_buffers()
        return 0


def _split(batch: memoryview) -> list[Buffer]:
    return [batch[at : at + FRAME_BYTES] for at in range(0, len(batch), FRAME_BYTES)]


def _compress_batch(frames: Sequence[Buffer], chosen: Sequence[bool]) -> _Batch:
    pairs = zip(frames, chosen, strict=True)
    return [(frame, compress_frame(frame) if is_chosen else frame) for frame, is_chosen in pairs]


async def decompressed(
    read: Callable[[int, int], AsyncGenerator[Buffer, None]],
    compression: Compression,
    size: int,
    start: int,
    length: int,
) -> AsyncGenerator[Buffer, None]:
    """Yield a range of a body with `size` original bytes. `read(start, length)` streams a range of its compressed form.

    It reads the index, and then only the frames that the range touches. Raises `UnreadableData`.
    """
    ticket, step, stop = CURRENT.get(), compression.frame_bytes, start + length
    await ticket.reserve(WORKING_BYTES)
    is_short = compression.size <= FRAME_BYTES  # One read then gets the frames too.
    tail_bytes = compression.size if is_short else index_bytes(compression, size)
    tail = b"".join([piece async for piece in read(compression.size - tail_bytes, tail_bytes)])
    lengths = frame_lengths(tail, compression, size)
    first = start // step
    offset, lengths = sum(lengths[:first]), lengths[first : -(-stop // step)]
    rest = memoryview(tail)[offset if is_short else tail_bytes :]
    async with aclosing(read(offset, sum(lengths))) as pieces:
        for at, stored_bytes in zip(range(first * step, stop, step), lengths, strict=True):
            if at > start:
                await asyncio.sleep(0)  # A fast client never suspends this task.
            await ticket.turn(step * DECOMPRESSED_BYTE_S)
            stored, rest = rest[:stored_bytes], rest[stored_bytes:]
            while missing := stored_bytes - len(stored):
                if (piece := await anext(pieces, None)) is None:
                    raise UnreadableData("compressed data is shorter than its index states")
                rest = memoryview(piece)
                stored, rest = memoryview(b"".join((stored, rest[:missing]))), rest[missing:]
            original = decompress_frame(stored, min(step, size - at))
            yield memoryview(original)[max(0, start - at) : stop - at]
