"""Ingest of request bodies: stores the data inline or on the drives and computes its digests.

An encrypted body is digested as plaintext and stored as ciphertext, so nothing below this module sees plaintext.

Data on the drives is durable before any command refers to it. If the body is invalid or the command is rejected, the data is
deleted. After an *unknown* outcome it is kept, because the commit may have happened.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import anyio

from objstore.encryption.cipher import DataKey, new_salt
from objstore.encryption.streams import EncryptingReader
from objstore.model.errors import ObjstoreError, SlowDown, StorageFull, Unavailable
from objstore.model.names import DataId
from objstore.model.objects import Extent, ExtentBody, InlineBody
from objstore.s3.storage_class import REDUCED, STANDARD
from objstore.service.ports import BodyDigests, BodySource, Buffer, DataSource, DataStore

__all__ = ["Ingest", "Ingested"]

_NEVER_TAKEN: Final = (SlowDown, StorageFull)
"""Unavailable, but with a known outcome: the command was turned away before anything of it was kept."""
_DISCARD_S: Final = 5.0
"""How long a refused request waits for its bytes to be removed before it leaves them to the sweep."""


class Ingested:
    """A stored body, with the digests of its plaintext. `salt` is set only for an encrypted part."""

    __slots__ = ("body", "digests", "etag", "salt")

    def __init__(
        self, body: InlineBody | ExtentBody, digests: BodyDigests, key: DataKey | None, salt: bytes
    ) -> None:
        self.body = body
        self.digests = digests
        self.etag = digests.md5.hex() if key is None else key.etag(digests.md5)
        self.salt = salt


class Ingest:
    """Decides where a body goes and takes it there."""

    def __init__(
        self, data: DataStore, *, inline_bytes_max: int, default_class: str = STANDARD
    ) -> None:
        self.default_class = default_class
        """The storage class of what comes without one."""
        self._data = data
        self._inline_bytes_max = inline_bytes_max

    @asynccontextmanager
    async def taken(
        self,
        source: BodySource,
        data_id: DataId,
        part: int = 0,
        *,
        storage_class: str = STANDARD,
        key: DataKey | None = None,
    ) -> AsyncIterator[Ingested]:
        """Keep a body over a block that commits it.

        It stays for good unless the block is refused: after success, after `Unavailable`, and when the block is
        cancelled, because then nobody knows whether the commit happened.
        """
        stored: BodySource | EncryptingReader = source
        salt = b""
        if key is not None:
            salt = new_salt() if part else b""
            stored = EncryptingReader(source.read, source.size, key.chunks(part, salt))
        body: DataSource = stored
        if stored.size is None or stored.size <= self._inline_bytes_max:
            head = await stored.read(self._inline_bytes_max + 1)
            if len(head) <= self._inline_bytes_max:
                digests = await source.finish()
                yield Ingested(InlineBody(bytes(head)), digests, key, salt)
                return
            body = _Continued(head, stored)
        is_reduced = storage_class == REDUCED
        extent = await self._data.write(data_id, part, body, is_reduced=is_reduced)
        lives = self._data.lives()
        try:
            digests = await source.finish()
        except BaseException:
            await self.discard(extent)
            raise
        try:
            yield Ingested(ExtentBody(extent), digests, key, salt)
        except _NEVER_TAKEN:
            await self.discard(extent)
            raise
        except Unavailable:
            self._data.report_replaced(extent, lives)
            raise
        except ObjstoreError:
            await self.discard(extent)
            raise
        self._data.report_replaced(extent, lives)

    async def discard(self, extent: Extent) -> None:
        """Give up bytes that nothing refers to, also where the caller has been cancelled."""
        with anyio.move_on_after(_DISCARD_S, shield=True):
            await self._data.discard(extent)


class _Continued:
    """A source without a known size, whose first bytes were read already."""

    size: Final = None

    def __init__(self, head: Buffer, rest: DataSource) -> None:
        self._head = memoryview(head)
        self._rest = rest

    async def read_into(self, buffer: memoryview) -> int:
        head, self._head = self._head[: len(buffer)], self._head[len(buffer) :]
        count = len(head)
        buffer[:count] = head
        return count + await self._rest.read_into(buffer[count:]) if count < len(buffer) else count
