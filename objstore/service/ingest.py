"""Ingest of request bodies: stores the data inline or on the drives and computes its digests.

An encrypted body is digested as plaintext and stored as ciphertext, so nothing below this module sees plaintext.

Data on the drives is durable before any command refers to it. If the body is invalid or the command is rejected, the data is
deleted. After an *unknown* outcome it is kept, because the commit may have happened.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import TracebackType
from typing import Final

import msgspec

from objstore.encryption.cipher import DataKey, new_salt
from objstore.encryption.streams import EncryptingReader
from objstore.model.errors import ObjstoreError, SlowDown, StorageFull, Unavailable
from objstore.model.limits import MIB
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Extent, ExtentBody, InlineBody
from objstore.replication.body_reader import BodyReader
from objstore.replication.store import DataStore
from objstore.s3.storage_class import REDUCED, STANDARD
from objstore.scheduling.ticket import CURRENT
from objstore.service.ports import BodyDigests, BodySource, Buffer
from objstore.tasks import shielded

__all__ = ["DISCARD_S", "Ingest", "Ingested", "is_rejection"]

_NEVER_TAKEN: Final = (SlowDown, StorageFull)
"""The `Unavailable` errors with a known outcome: the command was rejected before anything was stored."""
_ENCRYPTING_BYTES: Final = 5 * MIB // 4
"""The plaintext that an encrypted upload holds beside its blocks."""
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


class Ingest:
    """Stores request bodies inline or on the drives."""

    def __init__(
        self, data: DataStore, *, inline_bytes_max: int, default_class: str = STANDARD
    ) -> None:
        self.default_class = default_class
        """The storage class of a request that names none."""
        self.data = data
        self.inline_bytes_max = inline_bytes_max

    def taken(
        self,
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
        return _Ingestion(self, source, data_id, part, storage_class == REDUCED, key)

    async def discard(self, extent: Extent) -> None:
        """Delete unreferenced data, even if the caller has been cancelled."""
        await shielded(self.data.discard(extent), timeout_s=DISCARD_S)


class _Ingestion(msgspec.Struct):
    """The context manager of one body. An inline body that has already arrived never suspends it."""

    ingest: Ingest
    source: BodySource
    data_id: DataId
    part: int
    is_reduced: bool
    key: DataKey | None
    written: tuple[Extent, Mapping[DriveId, DriveId]] | None = None
    """The extent, and the drives that were in service when it became durable."""

    async def __aenter__(self) -> Ingested:
        source, key, limit = self.source, self.key, self.ingest.inline_bytes_max
        stored: BodySource | EncryptingReader = source
        salt = b""
        if key is not None:
            salt = new_salt() if self.part else b""
            stored = EncryptingReader(source.read, source.size, key.chunks(self.part, salt))
            await CURRENT.get().reserve(min(2 * (source.size or MIB), _ENCRYPTING_BYTES))
        size = stored.size
        head = await stored.read(limit + 1) if size is None or size <= limit else None
        body: InlineBody | ExtentBody
        if head is not None and len(head) <= limit:
            body, digests = InlineBody(bytes(head)), await source.finish()
        else:
            body, digests = await self._write(stored if head is None else _Continued(head, stored))
        etag = digests.md5.hex() if key is None else key.etag(digests.md5)
        return Ingested(body, digests, etag, salt)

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
        extent = await data.write(self.data_id, self.part, body, is_reduced=self.is_reduced)
        self.written = extent, data.lives()
        try:
            return ExtentBody(extent), await self.source.finish()
        except BaseException:
            await self.ingest.discard(extent)
            raise


class _Continued:
    """A body of unknown size whose first bytes have already been read."""

    size: Final = None

    def __init__(self, head: Buffer, rest: BodyReader) -> None:
        self._head = memoryview(head)
        self._rest = rest

    async def read_into(self, buffer: memoryview) -> int:
        head, self._head = self._head[: len(buffer)], self._head[len(buffer) :]
        count = len(head)
        buffer[:count] = head
        return count + await self._rest.read_into(buffer[count:]) if count < len(buffer) else count
