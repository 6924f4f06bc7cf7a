"""Copying an extent with the current ring and scheme, for the rebalancer and for lifecycle transitions."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from typing import Protocol

from objstore.model.names import DataId, DriveId
from objstore.model.objects import Extent, Scheme
from objstore.replication.store import BodyReader
from objstore.storage import Buffer

__all__ = ["RewritableStore", "copy_extent"]


class RewritableStore(Protocol):
    """The operations of `DataStore` that replace an extent with a copy."""

    def scheme_of(self, size: int, *, is_reduced: bool = False) -> Scheme: ...

    def is_reduced(self, extent: Extent) -> bool: ...

    def read(self, extent: Extent, start: int, length: int) -> AsyncGenerator[Buffer, None]: ...

    async def write(
        self, data_id: DataId, part: int, source: BodyReader, *, is_reduced: bool = False
    ) -> Extent: ...

    def lives(self) -> Mapping[DriveId, DriveId]: ...

    def report_replaced(self, extent: Extent, before: Mapping[DriveId, DriveId]) -> None: ...


async def copy_extent(
    data: RewritableStore, old: Extent, data_id: DataId, *, is_reduced: bool
) -> Extent:
    """Write the stored bytes of an extent again under a new ID, in constant memory."""
    async with aclosing(data.read(old, 0, old.size)) as pieces:
        return await data.write(
            data_id, old.part, _PieceReader(old.size, pieces), is_reduced=is_reduced
        )


class _PieceReader:
    """A `BodyReader` over the pieces of a read."""

    def __init__(self, size: int, pieces: AsyncGenerator[Buffer, None]) -> None:
        self.size = size
        self._pieces = pieces
        self._left = memoryview(b"")

    async def read_into(self, buffer: memoryview) -> int:
        """Fill a buffer and return how many bytes came."""
        filled = 0
        while filled < len(buffer):
            if not self._left:
                piece = await anext(self._pieces, None)
                if piece is None:
                    break
                self._left = memoryview(piece).cast("B")
            count = min(len(buffer) - filled, len(self._left))
            buffer[filled : filled + count] = self._left[:count]
            self._left = self._left[count:]
            filled += count
        return filled
