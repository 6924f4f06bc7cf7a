"""`BodyReader`, the source of the bytes of a write, and adapters that prepend buffered bytes to one."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Protocol, TypeAlias

from objstore.storage import BUFFERS, Buffer

__all__ = ["BodyReader", "PieceReader", "Prefetch", "pieces_of", "with_head"]

Prefetch: TypeAlias = Callable[[int], Awaitable[bool]]
"""Waits until so many more bytes of a body have arrived, outside memory. Returns whether it could keep them."""


class BodyReader(Protocol):
    """A stream of bytes to store, such as a request body."""

    @property
    def size(self) -> int | None:
        """The declared size of the body, or None if it is unknown. For a body that is being compressed, it is an upper bound."""
        ...

    async def read_into(self, buffer: memoryview) -> int:
        """Fill `buffer` and return the number of bytes read. A short read means the end of the body."""
        ...


class PieceReader:
    """A `BodyReader` that reads `pieces`, and then `rest`."""

    def __init__(
        self, size: int | None, pieces: AsyncIterator[Buffer], rest: BodyReader | None = None
    ) -> None:
        self.size = size
        self._pieces = pieces
        self._rest = rest
        self._left = memoryview(b"")

    async def read_into(self, buffer: memoryview) -> int:
        filled = 0
        while filled < len(buffer):
            if not self._left:
                piece = await anext(self._pieces, None)
                if piece is None:
                    self._left = memoryview(b"")  # releases the last piece
                    return filled + (
                        await self._rest.read_into(buffer[filled:]) if self._rest else 0
                    )
                self._left = memoryview(piece).cast("B")
            count = min(len(buffer) - filled, len(self._left))
            buffer[filled : filled + count] = self._left[:count]
            self._left = self._left[count:]
            filled += count
        return filled


async def pieces_of(buffers: Iterable[Buffer]) -> AsyncIterator[Buffer]:
    for buffer in buffers:
        yield buffer


async def with_head(source: BodyReader, size: int) -> tuple[BodyReader, int]:
    """Buffer up to `size` bytes of a body of unknown size. Return a reader of the whole body, and the buffered length."""
    head = BUFFERS.take(size) if size else memoryview(b"")
    count = await source.read_into(head) if size else 0
    if count < size:
        return PieceReader(count, pieces_of([head[:count]])), count
    return PieceReader(source.size, pieces_of([head]), source), count
