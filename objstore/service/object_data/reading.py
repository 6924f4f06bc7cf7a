"""Object data reads: maps a byte range of a version to its parts, and streams, decrypts and decompresses them.

The parts of a multipart object are located by their size runs (`PartsBody`), so a range in the middle of 10,000 parts loads only
the rows of the parts that it covers.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from typing import assert_never

from msgspec import Struct

from objstore.compression.frames import FrameRange
from objstore.compression.streams import WORKING_BYTES, decompressed
from objstore.encryption.cipher import ChunkCipher, DataKey
from objstore.encryption.streams import RangeDecryptor
from objstore.metadata.catalog import Catalog
from objstore.model.errors import InvalidPart, InvariantError, Unavailable, UnreadableData
from objstore.model.limits import MIB
from objstore.model.names import ObjectKey, UploadId
from objstore.model.objects import (
    Body,
    BucketRecord,
    ExtentBody,
    InlineBody,
    ObjectVersion,
    Part,
    PartsBody,
)
from objstore.model.stored_form import StoredForm
from objstore.replication.store import DOWNLOAD_BYTES, DataStore
from objstore.scheduling.costs import (
    DECOMPRESSED_BYTE_S,
    READ_BYTE_S,
    ROW_S,
    SMALL_BYTES_MAX,
)
from objstore.scheduling.ticket import CURRENT
from objstore.service.object_data.download import Authorize, open_download
from objstore.service.ports import Buffer

__all__ = ["ObjectReader", "PartSlice", "one_piece", "part_span", "slices"]

_PARTS_PER_LOOKUP = 64
_PART_BYTES = 1024
"""The memory of the record of a part."""


class PartSlice(Struct, frozen=True):
    """The bytes [start, start + length) of one part."""

    number: int
    start: int
    length: int


def slices(body: PartsBody, start: int, length: int) -> Iterator[PartSlice]:
    """Yield the part slices that a byte range covers, in order. Empty parts are skipped."""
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
    """Reads the verified original bytes of stored versions. `key` is the data key of the version if it is encrypted."""

    def __init__(self, catalog: Catalog, data: DataStore) -> None:
        self._catalog = catalog
        self._data = data

    async def admit(self, version: ObjectVersion, length: int) -> bool:
        """Wait until a request may read so many bytes. See `Ticket.begin`."""
        if length <= SMALL_BYTES_MAX:
            return False
        parts_count = 0 if version.body.upload_id is None else version.body.parts_count
        records_bytes = _PART_BYTES * parts_count * length // version.size
        return await CURRENT.get().begin(
            min(length, MIB) * READ_BYTE_S, records_bytes, is_large=True
        )

    async def at_once(
        self, version: ObjectVersion, start: int, length: int, key: DataKey | None
    ) -> Buffer | None:
        """Return the bytes if they are inline or one piece on the drives, else None."""
        body = version.body
        if body.upload_id is not None:
            return None if length else b""
        form = _checked_form(version)
        if (compression := form.compression) is None:
            return await self._decrypted_at_once(body, form, start, length, key)
        if length > SMALL_BYTES_MAX:
            return None
        frames, read = (
            FrameRange(compression, form.size, start, length),
            partial(self._decrypted_at_once, body, form),
        )
        if stored := await read(frames.tail_start, frames.tail_bytes, key):
            offset, count = frames.locate(stored)
            stored = stored[offset:] if frames.is_short else await read(offset, count, key)
            CURRENT.get().charge(min(form.size, compression.frame_bytes) * DECOMPRESSED_BYTE_S)
        return stored and frames.decode_all(stored)

    async def _decrypted_at_once(
        self, body: Body, form: StoredForm, start: int, length: int, key: DataKey | None
    ) -> Buffer | None:
        decryptor = None
        if form.is_encrypted:
            decryptor = RangeDecryptor(_cipher(form, key), form.compressed_size, start, length)
            start, length = decryptor.stored_start, decryptor.stored_length
        stored: Buffer | None
        if body.extent is None:
            data = body.data
            stored = data if length == len(data) else memoryview(data)[start : start + length]
        else:
            stored = await self._data.read_at_once(body.extent, start, length) if length else b""
        return stored if stored is None or decryptor is None else decryptor.decrypt(stored)

    async def open(
        self,
        bucket: BucketRecord,
        version: ObjectVersion,
        start: int,
        length: int,
        key: DataKey | None = None,
        *,
        authorize: Authorize | None = None,
    ) -> AsyncGenerator[Buffer, None]:
        """Return a stream of the bytes. A caller that stops early must close it.

        The first piece is verified before this returns, so that `UnreadableData` can still become an error response.
        """
        body = version.body
        if body.upload_id is None:
            read, is_compressed = partial(self.stream, version, key=key), bool(version.compression)
        else:
            wanted = list(slices(body, start, length))
            parts = await self._find_parts(bucket, version.key, body.upload_id, wanted)
            read = partial(self._parts, body, parts, key)
            is_compressed = any(part.form.compression for part in parts.values())
        memory_bytes = WORKING_BYTES if is_compressed else DOWNLOAD_BYTES
        return await open_download(read, range(start, start + length), memory_bytes, authorize)

    async def _parts(
        self, body: PartsBody, parts: dict[int, Part], key: DataKey | None, start: int, length: int
    ) -> AsyncGenerator[Buffer, None]:
        for span in slices(body, start, length):
            stream = self.stream(parts[span.number], span.start, span.length, key)
            async with aclosing(stream) as pieces:
                async for piece in pieces:
                    yield piece

    def stream(
        self, record: ObjectVersion | Part, start: int, length: int, key: DataKey | None
    ) -> AsyncGenerator[Buffer, None]:
        """Return a stream of a range of one write: a part, or an object without parts."""
        form = _checked_form(record)
        read = partial(self._stored, record.body)
        if form.is_encrypted:
            read = partial(self._decrypted, record.body, form.compressed_size, _cipher(form, key))
        if form.compression is None:
            return read(start, length)
        return decompressed(read, FrameRange(form.compression, form.size, start, length))

    def _decrypted(
        self, body: Body, size: int, cipher: ChunkCipher, start: int, length: int
    ) -> AsyncGenerator[Buffer, None]:
        decryptor = RangeDecryptor(cipher, size, start, length)
        return decryptor.stream(self._stored(body, decryptor.stored_start, decryptor.stored_length))

    def _stored(self, body: Body, start: int, length: int) -> AsyncGenerator[Buffer, None]:
        match body:
            case ExtentBody():
                return self._data.read(body.extent, start, length)
            case InlineBody():
                return one_piece(memoryview(body.data)[start : start + length])
            case PartsBody():
                raise InvariantError("a multipart object has no bytes of its own")
            case _:
                assert_never(body)

    async def _find_parts(
        self,
        bucket: BucketRecord,
        key: ObjectKey,
        upload_id: UploadId,
        wanted: Sequence[PartSlice],
    ) -> dict[int, Part]:
        """Load the records of all needed parts before the first byte is sent.

        An overwrite deletes these records immediately, but the data stays readable for a while.
        """
        found: dict[int, Part] = {}
        for first in range(0, len(wanted), _PARTS_PER_LOOKUP):
            numbers = [part.number for part in wanted[first : first + _PARTS_PER_LOOKUP]]
            try:
                rows = await self._catalog.find_parts(bucket, key, upload_id, numbers)
            except InvalidPart as error:
                raise Unavailable("the object was replaced while its read began") from error
            found.update((part.number, part) for part in rows)
            for number in numbers:
                if number not in found:
                    raise UnreadableData("a part has no record", part_number=number)
            CURRENT.get().charge(len(numbers) * 3 * ROW_S)
            await asyncio.sleep(0)  # yield to other requests: 10,000 parts take 100 ms
        return found


async def one_piece(data: Buffer) -> AsyncGenerator[Buffer, None]:
    yield data


def _checked_form(record: ObjectVersion | Part) -> StoredForm:
    """A copy that has lost a field of its source's record must fail, instead of returning encoded bytes."""
    form, body = record.form, record.body
    if form.stored_size != (len(body.data) if body.extent is None else body.extent.size):
        raise UnreadableData("the length of the object's data does not match its metadata")
    return form


def _cipher(form: StoredForm, key: DataKey | None) -> ChunkCipher:
    if key is None:
        raise InvariantError("an encrypted version is read without its key")
    return key.chunks(form.part, form.salt)
