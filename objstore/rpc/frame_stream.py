"""Frame I/O on a pair of asyncio streams: a socket between processes, or TLS between nodes."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from objstore.rpc.frames import FRAME_BYTES_MAX, Frame, FrameDecoder, encode_frame

__all__ = ["FrameStream"]

_READ_BYTES: Final = 256 * 1024
_CONGESTED_BYTES: Final = 64 * 1024
"""As many bytes wait for the other side before callers wait, too: asyncio's own high-water mark."""


class FrameStream:
    """Frames on a pair of asyncio streams.

    Frames that are sent in one turn of the event loop leave together: answers to a group commit come in groups, and so do
    the requests that they set off.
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
        """Tell whether the other side is behind with reading: wait for `room` before sending more."""
        return self.unsent_bytes > _CONGESTED_BYTES

    async def receive(self) -> list[Frame]:
        """Return the next whole frames, none at the end of the stream; raise `OSError` or `CorruptRecord`."""
        while data := await self._reader.read(_READ_BYTES):
            if frames := self._decoder.feed(data):
                return frames
        return []

    def send(self, frame: Frame) -> None:
        """Put a frame on its way; dropped where the stream is closed. Raises `CorruptRecord` for one that is too large."""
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
        """Wait until the other side takes what was sent before; return at once where it does."""
        with suppress(ConnectionError):  # whoever reads the stream finds out and tells
            await self._writer.drain()

    def close(self) -> None:
        """End the stream after what was sent."""
        self._flush()
        self._writer.close()

    async def end(self) -> None:
        """End the stream after what was sent, and wait until it is closed."""
        self.close()
        with suppress(OSError):
            await self._writer.wait_closed()
