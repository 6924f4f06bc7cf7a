"""Streaming compression of bodies and decompression of ranges, in constant memory.

Threads compress batches of frames while the next ones arrive. Incompressible data is read directly into the caller's buffer and
only sampled there, so it costs no copy. Decompression runs on the event loop, in steps of one frame.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import Final, Protocol, TypeAlias

from objstore.compression.frames import (
    FRAME_BYTES,
    Encoder,
    FrameRange,
    Padding,
    compress_frame,
    is_promising,
)
from objstore.model.checksums.digests import Buffer
from objstore.model.errors import UnreadableData
from objstore.operating_system.machine import ThreadPool, lower_thread_priority
from objstore.runtime.threads import ThreadCall
from objstore.scheduling.costs import COMPRESSED_BYTE_S, DECOMPRESSED_BYTE_S, SMALL_BYTES_MAX
from objstore.scheduling.ticket import CURRENT
from objstore.storage.aligned import BUFFERS

__all__ = ["WORKING_BYTES", "CompressingReader", "decompressed"]

WORKING_BYTES: Final = 4 * FRAME_BYTES
"""The memory that decompression needs."""
_BATCH_BYTES: Final = 4 * FRAME_BYTES
_SPARE_BYTES: Final = 6 * _BATCH_BYTES
"""With this much more memory, an upload has two batches in flight instead of one frame."""
_THREADS: Final = ThreadPool(max(2, os.cpu_count() or 2), "zstd", lower_thread_priority)

_Read: TypeAlias = Callable[[int, int], AsyncGenerator[Buffer, None]]
"""Given a start and a length, it streams a range of the compressed body."""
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

    def __init__(self, source: _Source, padding: Padding) -> None:
        self.size = size = source.size
        self.encoder = Encoder(size, padding)
        self.unread = 2**62 if size is None else size
        """An upper bound for the bytes that the source has left."""
        self._source = source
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
        _THREADS.submit(call.run)
        self._running.append(call.future)
        if is_in_place or not self._has_spare:
            await self._source.release_buffers()
        return 0


def _split(batch: memoryview) -> list[Buffer]:
    return [batch[at : at + FRAME_BYTES] for at in range(0, len(batch), FRAME_BYTES)]


def _compress_batch(frames: Sequence[Buffer], chosen: Sequence[bool]) -> _Batch:
    pairs = zip(frames, chosen, strict=True)
    return [(frame, compress_frame(frame) if is_chosen else frame) for frame, is_chosen in pairs]


async def decompressed(read: _Read, frames: FrameRange) -> AsyncGenerator[Buffer, None]:
    """Yield a range of a body. It reads the index, and then only the frames that the range touches. Raises `UnreadableData`."""
    ticket = CURRENT.get()
    tail = _joined([piece async for piece in read(frames.tail_start, frames.tail_bytes)])
    offset, length = frames.locate(tail)
    rest = tail[offset if frames.is_short else len(tail) :]
    async with aclosing(read(offset, length)) as pieces:
        for number in frames.numbers:
            missing, found = frames.lengths[number], list[Buffer]()
            while missing:
                if not (rest := rest or memoryview(await anext(pieces, b""))):
                    raise UnreadableData("compressed data is shorter than its index states")
                found.append(rest[:missing])
                rest, missing = rest[missing:], missing - len(found[-1])
            if number % 2:
                await asyncio.sleep(0)  # A fast client never suspends this task.
            await ticket.turn(FRAME_BYTES * DECOMPRESSED_BYTE_S)
            # A view of an incompressible frame would keep its whole piece in memory.
            yield frames.decode(number, memoryview(b"".join(found)))


def _joined(pieces: Sequence[Buffer]) -> memoryview:
    return memoryview(pieces[0] if len(pieces) == 1 else b"".join(pieces))
