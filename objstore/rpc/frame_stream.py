"""Frame I/O on a pair of asyncio streams: a socket between processes, or TLS between nodes."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from objstore.rpc.frames import FRAME_BYTES_MAX, Frame, FrameDecoder, encode_frame

__all__ = ["FrameStream"]

_READ_BYTES: Final = 256 * 1024
_CONGESTED_BYTES: Final = 64 * 1024
"""Senders wait once this many bytes are buffered. It equals asyncio's default high-water mark."""


class FrameStream:
    """Sends and receives frames on a pair of asyncio streams.

    Frames sent in one event loop iteration are written together. The responses to a group commit come in bursts, and so do
    the requests that follow them.
    """

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        *,
        frame_bytes_max: int = FRAME_BYTES_MAX,
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._frame_bytes_max = frame_bytes_max
        self._decoder = FrameDecoder(frame_bytes_max)
        self._loop = asyncio.get_running_loop()
        self._sending: list[bytes | bytearray] = []

    @property
    def unsent_bytes(self) -> int:
        """What earlier loop iterations have sent and the socket has not accepted yet."""
        return self._writer.transport.get_write_buffer_size()

    @property
    def is_congested(self) -> bool:
        """Whether the peer is reading too slowly. If so, await `room` before sending more."""
        return self.unsent_bytes > _CONGESTED_BYTES

    async def receive(self) -> list[Frame]:
        """Return the next whole frames, none at the end of the stream; raise `OSError` or `CorruptRecord`."""
        while data := await self._reader.read(_READ_BYTES):
            if frames := self._decoder.feed(data):
                return frames
        return []

    def send(self, frame: Frame) -> None:
        """Queue a frame, or drop it if the stream is closed. Raises `CorruptRecord` if it is too large."""
        if self._writer.is_closing():
            return
        data = encode_frame(frame, self._frame_bytes_max)
        if not self._sending:
            self._loop.call_soon(self._flush)
        self._sending.append(data)

    def _flush(self) -> None:
        sending, self._sending = self._sending, []
        if sending and not self._writer.is_closing():
            self._writer.write(sending[0] if len(sending) == 1 else b"".join(sending))

    async def room(self) -> None:
        """Wait until the send buffer has drained."""
        with suppress(ConnectionError):  # the stream's reader detects and reports it
            await self._writer.drain()

    def close(self) -> None:
        """Flush the queued frames and close the stream."""
        self._flush()
        self._writer.close()

    async def end(self) -> None:
        """Like `close`, but wait until the stream is closed."""
        self.close()
        with suppress(OSError):
            await self._writer.wait_closed()
