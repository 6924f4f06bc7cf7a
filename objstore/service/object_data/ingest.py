"""Ingest of request bodies: stores the data inline or on the drives and computes its digests.

A body is digested as the client sent it, and then compressed and encrypted, so nothing below this module sees plaintext.

Data on the drives is durable before any command refers to it. If the body is invalid or the command is rejected, the data is
deleted. After an *unknown* outcome it is kept, because the commit may have happened.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from types import TracebackType
from typing import Final

import msgspec

from objstore.compression.frames import FRAME_BYTES
from objstore.compression.streams import CompressingReader
from objstore.encryption.cipher import DataKey, new_salt
from objstore.encryption.streams import EncryptingReader
from objstore.model.encryption import stored_size
from objstore.model.errors import ObjstoreError, SlowDown, StorageFull, Unavailable
from objstore.model.limits import KIB, MIB
from objstore.model.names import DataId, DriveId
from objstore.model.objects import BucketRecord, Extent, ExtentBody, InlineBody
from objstore.model.stored_form import Compression
from objstore.replication.body_reader import BodyReader, PieceReader, pieces_of, with_head
from objstore.replication.store import DataStore
from objstore.runtime.tasks import shielded
from objstore.s3.objects.storage_class import REDUCED, STANDARD
from objstore.scheduling.ticket import CURRENT
from objstore.service.object_data.compression_policy import CompressionPolicy
from objstore.service.object_data.spool import SpoolFile, SpoolingReader
from objstore.service.ports import BodyDigests, BodySource

__all__ = ["DISCARD_S", "Ingest", "Ingested", "is_rejection"]

_NEVER_TAKEN: Final = (SlowDown, StorageFull)
"""The `Unavailable` errors with a known outcome: the command was rejected before anything was stored."""
_ENCRYPTING_BYTES: Final = 384 * KIB
_COMPRESSING_BYTES: Final = 2 * FRAME_BYTES
"""The least that such uploads hold beside their blocks."""
_OVERHEAD_RATIO_MAX: Final = 3
"""Bounds the space per byte of a ring's scheme for short bodies, relative to that for longer ones. Four copies to 8+3 is 2.91."""
DISCARD_S: Final = 5.0
"""How long a rejected request waits for the deletion of its data before it leaves that to the sweep."""


def is_rejection(error: BaseException | None) -> bool:
    """Return whether the error of a commit proves that it did not happen."""
    is_unknown = isinstance(error, Unavailable) and not isinstance(error, _NEVER_TAKEN)
    return isinstance(error, ObjstoreError) and not is_unknown


class Ingested(msgspec.Struct, frozen=True, gc=False):
    """A stored body, with the digests of its plaintext. `salt` is set only for an encrypted part."""

    body: InlineBody | ExtentBody
    digests: BodyDigests
    etag: str
    salt: bytes
    compression: Compression | None


class Ingest:
    """Stores request bodies inline or on the drives."""

    def __init__(
        self,
        data: DataStore,
        compression: CompressionPolicy,
        spools: SpoolFile,
        *,
        inline_bytes_max: int,
        default_class: str = STANDARD,
    ) -> None:
        self.default_class = default_class
        """The storage class of a request that names none."""
        self.data = data
        self.spools = spools
        self.compression = compression
        self.inline_bytes_max = inline_bytes_max

    def taken(
        self,
        bucket: BucketRecord,
        source: BodySource,
        data_id: DataId,
        part: int = 0,
        *,
        storage_class: str = STANDARD,
        key: DataKey | None = None,
    ) -> _Ingestion:
        """Return an async context manager that stores a body, for a block that commits it.

        The data is deleted if the commit is rejected. It is kept after success, and after `Unavailable` or a cancellation, whose
        outcome is unknown.
        """
        return _Ingestion(self, bucket, source, data_id, part, storage_class == REDUCED, key)

    def padded(self, length: int, original: int, *, is_reduced: bool, is_encrypted: bool) -> int:
        """Return the length from `length` to `original` that takes the least space on the drives.

        Short bodies get a scheme with more overhead. With 4+2, 500 KiB become three copies, which exceed the shards of 600 KiB.
        After a transition or with more drives, the difference can be greater, and the length must be safe then too.
        """
        data, thresholds = self.data, self.data.scheme_thresholds

        def stored(size: int) -> int:
            return stored_size(size) if is_encrypted else size

        own_threshold = max((one for one in thresholds if one <= stored(original)), default=0)
        if stored(length) >= max(thresholds):
            return length
        lengths = [length, *(min(one, original) for one in thresholds if one > length)]
        always_safe = original // _OVERHEAD_RATIO_MAX
        safe = [one for one in lengths if stored(one) >= own_threshold or one <= always_safe]
        return min(safe, key=lambda one: data.physical_bytes(stored(one), is_reduced=is_reduced))

    async def discard(self, extent: Extent) -> None:
        """Delete unreferenced data, even if the caller has been cancelled."""
        await shielded(self.data.discard(extent), timeout_s=DISCARD_S)


class _Ingestion(msgspec.Struct):
    """The context manager of one body. An inline body that has already arrived never suspends it."""

    ingest: Ingest
    bucket: BucketRecord
    source: BodySource
    data_id: DataId
    part: int
    is_reduced: bool
    key: DataKey | None
    written: tuple[Extent, Mapping[DriveId, DriveId]] | None = None
    """The extent, and the drives that were in service when it became durable."""

    async def __aenter__(self) -> Ingested:
        source, key, limit = self.source, self.key, self.ingest.inline_bytes_max
        stored: BodySource | CompressingReader | EncryptingReader = source
        salt, encoder = b"", None
        is_compressed = await self.ingest.compression.covers(
            self.bucket, is_encrypted=key is not None
        )
        if key is not None or (is_compressed and (source.size or MIB) > limit):
            memory = _ENCRYPTING_BYTES * (key is not None) + _COMPRESSING_BYTES * is_compressed
            await CURRENT.get().reserve(min(2 * (source.size or MIB), memory))
        if is_compressed:
            stored = self._compressing()
            encoder = stored.encoder
        if key is not None:
            salt = new_salt() if self.part else b""
            is_batched = CURRENT.get().try_reserve(min(source.size or MIB, MIB))
            cipher = key.chunks(self.part, salt)
            stored = EncryptingReader(stored.read, source.size, cipher, is_batched=is_batched)
        size = stored.size
        head = await stored.read(limit + 1) if size is None or size <= limit else None
        body: InlineBody | ExtentBody
        # Only a small original is inline, so that decoding a catalog row takes little time and memory.
        if head is not None and max(len(head), encoder.original_bytes if encoder else 0) <= limit:
            body, digests = InlineBody(bytes(head)), await source.finish()
        else:
            rest = stored if head is None else PieceReader(None, pieces_of([head]), stored)
            body, digests = await self._write(await self._measured(rest) if encoder else rest)
        etag = digests.md5.hex() if key is None else key.etag(digests.md5)
        return Ingested(body, digests, etag, salt, encoder.compression if encoder else None)

    def _compressing(self) -> CompressingReader:
        padding = partial(
            self.ingest.padded, is_reduced=self.is_reduced, is_encrypted=self.key is not None
        )
        return CompressingReader(self.source, padding)

    async def _measured(self, body: BodyReader) -> BodyReader:
        """Read enough of a compressed body to know its scheme, if that depends on how much it shrinks."""
        data, size = self.ingest.data, body.size
        schemes = partial(data.schemes_to_try, is_reduced=self.is_reduced)
        if size is None or all(
            schemes(min(one, size)) == schemes(1) for one in data.scheme_thresholds
        ):
            return body
        head_bytes = min(size, data.copied_bytes_max + FRAME_BYTES)
        CURRENT.get().count_held(min(size, _COMPRESSING_BYTES) + head_bytes)
        return (await with_head(body, head_bytes))[0]

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self.written is None:
            return
        extent, lives = self.written
        if is_rejection(error):
            await self.ingest.discard(extent)
        elif error is None or isinstance(error, Unavailable):
            self.ingest.data.report_replaced(extent, lives)

    async def _write(self, body: BodyReader) -> tuple[ExtentBody, BodyDigests]:
        data = self.ingest.data
        reader = SpoolingReader(body, self.ingest.spools, self.source.release_buffers)
        extent = await data.write(
            self.data_id, self.part, reader, is_reduced=self.is_reduced, prefetch=reader.prefetch
        )
        self.written = extent, data.lives()
        try:
            return ExtentBody(extent), await self.source.finish()
        except BaseException:
            await self.ingest.discard(extent)
            raise
