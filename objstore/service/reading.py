"""Object data reads: maps a byte range of a version to its parts and streams them.

The parts of a multipart object are located by their size runs (`PartsBody`), so a range in the middle of 10,000 parts loads only
the rows of the parts that it covers.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import aclosing

from msgspec import Struct

from objstore.metadata.catalog import Catalog
from objstore.model.errors import UnreadableData
from objstore.model.names import ObjectKey, UploadId
from objstore.model.objects import (
    Body,
    BucketRecord,
    ExtentBody,
    InlineBody,
    ObjectVersion,
    PartsBody,
)
from objstore.service.ports import Buffer, DataStore

__all__ = ["ObjectReader", "PartSlice", "part_span", "slices"]

_PARTS_PER_LOOKUP = 64


class PartSlice(Struct, frozen=True):
    """The bytes [start, start + length) of one part."""

    number: int
    start: int
    length: int


def slices(body: PartsBody, start: int, length: int) -> Iterator[PartSlice]:
    """Yield what a range of the object touches, in order; empty parts are passed over."""
    if not length:
        return
    offset = 0
    end = start + length
    for run in body.runs:
        run_bytes = run.count * run.size
        if run.size and offset + run_bytes > start:
            skipped = max(0, (start - offset) // run.size)
            for index in range(skipped, run.count):
                part_start = offset + index * run.size
                if part_start >= end:
                    return
                first = max(0, start - part_start)
                last = min(run.size, end - part_start)
                yield PartSlice(run.first_number + index, first, last - first)
        offset += run_bytes
        if offset >= end:
            return


def part_span(body: PartsBody, position: int) -> tuple[int, int, int]:
    """Return (start, size, number) of the part at a 1-based position (s3 rule 4.2.7); position must exist."""
    offset = 0
    for run in body.runs:
        if position <= run.count:
            return offset + (position - 1) * run.size, run.size, run.first_number + position - 1
        position -= run.count
        offset += run.count * run.size
    raise IndexError(position)


class ObjectReader:
    """Opens verified streams over stored versions."""

    def __init__(self, catalog: Catalog, data: DataStore) -> None:
        self._catalog = catalog
        self._data = data

    def inline(self, version: ObjectVersion, start: int, length: int) -> Buffer | None:
        """Return the bytes when they are at hand already, else None."""
        if length == 0:
            return b""
        if isinstance(version.body, InlineBody):
            data = version.body.data
            return data if length == len(data) else memoryview(data)[start : start + length]
        return None

    async def at_once(self, version: ObjectVersion, start: int, length: int) -> Buffer | None:
        """Read the bytes where they are one piece on the drives, else return None."""
        if isinstance(version.body, ExtentBody):
            return await self._data.read_at_once(version.body.extent, start, length)
        return None

    async def open(
        self, bucket: BucketRecord, version: ObjectVersion, start: int, length: int
    ) -> AsyncGenerator[Buffer, None]:
        """Return a stream of the bytes; the first piece is verified before this returns. Whoever ends early closes it.

        Raises `UnreadableData` where nothing was yielded yet can still become an error answer.
        """
        pieces = self._pieces(bucket, version, start, length)
        first = await anext(pieces, None)
        if first is None:
            raise UnreadableData("object data is shorter than its metadata states")
        return _resumed(first, pieces)

    async def _pieces(
        self, bucket: BucketRecord, version: ObjectVersion, start: int, length: int
    ) -> AsyncGenerator[Buffer, None]:
        body = version.body
        if isinstance(body, PartsBody):
            async with aclosing(self._parts(bucket, version, start, length)) as pieces:
                async for piece in pieces:
                    yield piece
        elif isinstance(body, ExtentBody):
            async with aclosing(self._data.read(body.extent, start, length)) as pieces:
                async for piece in pieces:
                    yield piece
        else:
            yield memoryview(body.data)[start : start + length]

    async def _parts(
        self, bucket: BucketRecord, version: ObjectVersion, start: int, length: int
    ) -> AsyncGenerator[Buffer, None]:
        body = version.body
        if not isinstance(body, PartsBody):
            return
        wanted = list(slices(body, start, length))
        bodies = await self._bodies_of(bucket, version.key, body.upload_id, wanted)
        for part in wanted:
            found = bodies[part.number]
            if isinstance(found, InlineBody):
                yield memoryview(found.data)[part.start : part.start + part.length]
            elif isinstance(found, ExtentBody):
                stream = self._data.read(found.extent, part.start, part.length)
                async with aclosing(stream) as pieces:
                    async for piece in pieces:
                        yield piece

    async def _bodies_of(
        self,
        bucket: BucketRecord,
        key: ObjectKey,
        upload_id: UploadId,
        wanted: Sequence[PartSlice],
    ) -> dict[int, Body]:
        """Return where all parts are, before the first byte leaves.

        Their records go when somebody overwrites the object; their bytes can be read for a while longer.
        """
        found: dict[int, Body] = {}
        for first in range(0, len(wanted), _PARTS_PER_LOOKUP):
            numbers = [part.number for part in wanted[first : first + _PARTS_PER_LOOKUP]]
            rows = await self._catalog.find_parts(bucket, key, upload_id, numbers)
            found.update((part.number, part.body) for part in rows)
            for number in numbers:
                if number not in found:
                    raise UnreadableData("a part has no record", part_number=number)
            await asyncio.sleep(0)  # looking up 10,000 takes a tenth of a second
        return found


async def _resumed(
    first: Buffer, rest: AsyncGenerator[Buffer, None]
) -> AsyncGenerator[Buffer, None]:
    async with aclosing(rest):
        yield first
        async for piece in rest:
            yield piece
