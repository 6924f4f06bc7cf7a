"""A stream of an object's bytes that gives its memory back while its consumer pauses, and later reads on where it stopped."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from time import monotonic
from typing import Final, TypeAlias

from objstore.model.errors import UnreadableData
from objstore.model.limits import KIB, MIB
from objstore.scheduling.fair_queue import LONG_WAIT_S
from objstore.scheduling.memory import Use
from objstore.scheduling.ticket import CURRENT
from objstore.service.ports import Buffer

__all__ = ["Authorize", "open_download"]

_Read: TypeAlias = Callable[[int, int], AsyncGenerator[Buffer, None]]
"""Given a start and a length, it streams a range of the object."""
Authorize: TypeAlias = Callable[[], Awaitable[None]]
_TURN_BYTES: Final = 4 * MIB
"""A download that never pauses passes its memory on after this many bytes, if others of its tenant wait."""
_COPIED_BYTES: Final = 32 * KIB
"""Without spare memory, the consumer gets copies of this size, because a connection keeps what it has not sent."""


async def open_download(
    read: _Read, wanted: range, memory_bytes: int, authorize: Authorize | None
) -> AsyncGenerator[Buffer, None]:
    """Verify the first piece of a range, and return its stream.

    `memory_bytes` is the least that `read` needs. `authorize` runs if the first piece comes after a long wait.
    """
    stream, since = _Download(read, wanted, memory_bytes).stream(), monotonic()
    await anext(stream)
    if authorize is not None and monotonic() - since > LONG_WAIT_S:
        try:
            await authorize()
        except BaseException:
            await stream.aclose()
            raise
    return stream


class _Download:
    def __init__(self, read: _Read, wanted: range, memory_bytes: int) -> None:
        self._read, self._wanted, self._memory_bytes = read, wanted, memory_bytes
        self._ticket = CURRENT.get()
        self._needed, self._lent = self._ticket.hold(Use.READ), self._ticket.hold(Use.SPARE)
        self._lent_bytes = 0
        """The size of the piece that the consumer has, unless that is a copy."""
        self._pieces: AsyncGenerator[Buffer, None] | None = None
        self._rest: Buffer = b""
        self._turn_end = 0

    async def stream(self) -> AsyncGenerator[Buffer, None]:
        """Yield an empty piece when the first one has been read, and then the bytes."""
        memory, is_first = self._ticket.memory, True
        try:
            while is_first or self._wanted:
                if self._wanted and not self._rest:
                    await self._fill(may_reject=is_first)
                memory.pause(self._reclaim)
                yield b"" if is_first else self._next_piece()
                memory.resume(self._reclaim)
                self._lent.release()
                is_first = False
        finally:
            memory.resume(self._reclaim)
            self._lent.release()
            self._needed.release()
            if self._pieces is not None:
                await self._pieces.aclose()

    async def _fill(self, *, may_reject: bool) -> None:
        if self._pieces and self._wanted.start >= self._turn_end and self._needed.is_contended():
            await self._pieces.aclose()
            self._pieces = None
            self._needed.release()
        if self._pieces is None:
            self._turn_end = self._wanted.start + _TURN_BYTES
            await self._ticket.take(self._needed, self._memory_bytes, may_reject=may_reject)
            self._pieces = self._read(self._wanted.start, len(self._wanted))
        self._rest = await anext(self._pieces, b"")
        if not self._rest:
            raise UnreadableData("object data is shorter than its metadata states")

    def _next_piece(self) -> Buffer:
        piece, self._rest = self._rest, b""
        self._lent_bytes = len(piece)
        if not self._lent.room():
            view, self._lent_bytes = memoryview(piece), 0
            piece, self._rest = bytes(view[:_COPIED_BYTES]), view[_COPIED_BYTES:] or b""
        self._wanted = self._wanted[len(piece) :]
        return piece

    def _reclaim(self) -> None:
        """The event loop closes a generator without references, which then releases its read-ahead."""
        self._pieces, self._rest = None, b""
        self._needed.release()
        self._lent.resize(self._lent_bytes)
