"""The compression of one stored object or part. Only its data and the field `compression` change.

    1. compress the data to learn the length and the digest of the result, and stop if that saves no space
    2. compress it again, and store it
    3. read it back, and compare it with the original
    4. switch the record, if it still has the old data

The salt of encrypted data and the origin of the new files both derive from that digest. So linked copies share their files
again, while different bytes never get the same subkey or origin, even if another release compresses differently.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

import xxhash
from msgspec.structs import replace

from objstore.compression.frames import Padding
from objstore.compression.streams import CompressingReader
from objstore.encryption.cipher import DataKey
from objstore.encryption.streams import EncryptingReader
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import CompressInline, ReplaceExtent
from objstore.metadata.state_machine.inline_compression import fingerprint
from objstore.model.errors import UnreadableData
from objstore.model.instant import Clock
from objstore.model.limits import MIB
from objstore.model.objects import BucketRecord, Extent, ExtentBody, InlineBody, ObjectVersion, Part
from objstore.model.stored_form import Compression
from objstore.replication.body_reader import BodyReader, PieceReader
from objstore.replication.extent_copy import planned_copy
from objstore.replication.upload import CopySource, transformed
from objstore.replication.upload_margin import UploadMargin
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.reading import ObjectReader
from objstore.service.ports import Buffer, Ids

__all__ = ["BodyCompressor"]


class _Plan(NamedTuple):
    """The result of the first pass."""

    compression: Compression
    digest: bytes
    piece_checksums: list[int]
    original_checksum: int


class _Pieces(PieceReader):
    """A stream as the source of a compressor or a cipher, with the checksum of what has been read."""

    def __init__(self, size: int, pieces: AsyncGenerator[Buffer, None]) -> None:
        super().__init__(size, pieces)
        self.checksum = xxhash.xxh3_128()

    async def read_into(self, buffer: memoryview) -> int:
        count = await super().read_into(buffer)
        self.checksum.update(buffer[:count])
        return count

    async def read(self, size: int) -> Buffer:
        buffer = memoryview(bytearray(min(size, self.size or size)))
        return buffer[: await self.read_into(buffer)]

    async def release_buffers(self) -> None:
        """The checksum is never behind."""


@dataclass(frozen=True)
class BodyCompressor:
    """The sweep removes what a crash or an error leaves of the new data."""

    catalog: Catalog
    ingest: Ingest
    reader: ObjectReader
    margin: UploadMargin
    ids: Ids
    clock: Clock

    async def compress(
        self, bucket: BucketRecord, version: ObjectVersion, part: Part | None, key: DataKey | None
    ) -> int:
        """Return the bytes saved. Raises `MarginReached`, and the errors of a read or a write."""
        data, old = self.ingest.data, part or version
        extent, lives, is_reduced = old.body.extent, data.lives(), False
        if extent is not None:
            await data.locations.catch_up(extent.ring_version)
            is_reduced = data.is_reduced(extent)
        plan = await self._plan(
            old,
            key,
            partial(self.ingest.padded, is_reduced=is_reduced, is_encrypted=key is not None),
        )
        if plan is None:
            return 0
        new = replace(old, compression=plan.compression)
        size, physical = new.form.stored_size, partial(data.physical_bytes, is_reduced=is_reduced)
        if extent is not None and physical(size) >= physical(extent.size):
            return 0
        async with aclosing(self._second_pass(old, key, plan)) as pieces:
            stored: _Pieces | EncryptingReader = _Pieces(plan.compression.size, pieces)
            if key is not None:
                stored = EncryptingReader(
                    stored.read, stored.size, key.chunks(new.form.part, new.form.salt)
                )
            command: Callable[..., CompressInline | ReplaceExtent]
            body: InlineBody | ExtentBody
            if extent is None:
                body = InlineBody(bytes(await stored.read(size)))
                command = partial(
                    CompressInline, fingerprint=fingerprint(old), part=old.form.part, body=body
                )
            else:
                body = ExtentBody(
                    await self._write(extent, transformed(extent, size, plan.digest), stored)
                )
                command = partial(
                    ReplaceExtent, data_id=extent.data_id, part=extent.part, extent=body.extent
                )
        await self._verify(replace(new, body=body), key, plan)
        header: dict[str, Any] = {
            "op_id": self.ids.op(),
            "at": self.clock.now(),
            "bucket_id": bucket.bucket_id,
        }
        header |= {
            "key": version.key,
            "version_id": version.version_id,
            "upload_id": version.body.upload_id,
        }
        await self.catalog.submit(
            bucket, version.key, command(**header, compression=plan.compression)
        )
        if body.extent is not None:
            data.report_replaced(body.extent, lives)
        return old.size - plan.compression.size

    async def _plan(
        self, old: ObjectVersion | Part, key: DataKey | None, padding: Padding
    ) -> _Plan | None:
        sha256, checksums = hashlib.sha256(), []
        async with aclosing(self.reader.stream(old, 0, old.size, key)) as pieces:
            original = _Pieces(old.size, pieces)
            reader = CompressingReader(original, padding)
            while piece := await reader.read(MIB):
                sha256.update(piece)
                checksums.append(xxhash.xxh3_128_intdigest(piece))
        if (compression := reader.encoder.compression) is None:
            return None
        salt = b"" if key is None else key.salt_for(sha256.digest())
        return _Plan(
            replace(compression, salt=salt),
            salt or sha256.digest(),
            checksums,
            original.checksum.intdigest(),
        )

    async def _second_pass(
        self, old: ObjectVersion | Part, key: DataKey | None, plan: _Plan
    ) -> AsyncGenerator[Buffer, None]:
        """Yield only pieces that the first pass has seen, because the salt is valid for no others."""
        async with aclosing(self.reader.stream(old, 0, old.size, key)) as pieces:
            reader = CompressingReader(_Pieces(old.size, pieces), lambda *_: plan.compression.size)
            for expected in plan.piece_checksums:
                if xxhash.xxh3_128_intdigest(piece := await reader.read(MIB)) != expected:
                    raise UnreadableData("two passes over the data gave different results")
                yield piece

    async def _write(self, old: Extent, source: Extent, stored: BodyReader) -> Extent:
        data, data_id = self.ingest.data, self.ids.data(self.clock.now())
        is_reduced, copy_of = data.is_reduced(old), CopySource(source, data.cluster_id)
        planned = await planned_copy(
            data, source, data_id, data.scheme_of(source.size, is_reduced=is_reduced)
        )
        async with self.margin.rewriting(old, planned):
            return await data.write(
                data_id,
                old.part,
                stored,
                is_reduced=is_reduced,
                copy_of=copy_of,
                may_fall_back=False,
            )

    async def _verify(self, new: ObjectVersion | Part, key: DataKey | None, plan: _Plan) -> None:
        checksum = xxhash.xxh3_128()
        async with aclosing(self.reader.stream(new, 0, new.size, key)) as pieces:
            async for piece in pieces:
                checksum.update(piece)
        if checksum.intdigest() != plan.original_checksum:
            raise UnreadableData("the compressed data does not decode to the original")
