"""Reads and atomic changes of the catalog object.

Every read asks the store for the object's ETag, so the cache only saves decoding and is never stale. A change is a conditional
write on that ETag, which makes it atomic across processes and nodes.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from objstore.iceberg.errors import CommitStateUnknown, ServiceUnavailable
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.state import STATE_BYTES_MAX, CatalogState, decode_state, encode_state
from objstore.model.errors import (
    ConditionalRequestConflict,
    Conflict,
    Denied,
    InvalidRequest,
    NoSuchKey,
    NotFound,
    PreconditionFailed,
)
from objstore.model.features import ICEBERG_VIEWS
from objstore.model.names import BucketId

__all__ = ["CatalogStore", "Contended"]

ATTEMPTS_MAX: Final = 30
QUEUE_S_MAX: Final = 30.0
_CACHED_WAREHOUSES_MAX: Final = 8
_BACKOFF_MS_MAX: Final = 100


class Contended(ServiceUnavailable):
    """Other writers kept a change from being applied."""


class _Stored(NamedTuple):
    etag: str | None
    state: CatalogState


class CatalogStore:
    """The catalog objects of all warehouses, as one process sees them."""

    def __init__(self) -> None:
        self._cached: dict[BucketId, _Stored] = {}
        self._locks: WeakValueDictionary[BucketId, asyncio.Lock] = WeakValueDictionary()

    async def read(self, files: BucketFiles) -> CatalogState:
        return (await self._read(files)).state

    async def change(
        self, files: BucketFiles, change: Callable[[CatalogState], CatalogState]
    ) -> CatalogState:
        """Apply a function to the current state, again after each lost race, and return the state that it was applied to.

        Every error except `CommitStateUnknown` means that nothing has changed.
        """
        # The writers of one process take turns, because all but one would lose their race.
        lock = self._locks.setdefault(files.bucket.bucket_id, asyncio.Lock())
        try:
            async with asyncio.timeout(QUEUE_S_MAX):
                await lock.acquire()
        except TimeoutError:
            raise Contended("Too many changes of this warehouse are waiting. Try again.") from None
        try:
            for attempt in range(ATTEMPTS_MAX):
                stored = await self._read(files)
                if await self._replace(files, stored.etag, change(stored.state)):
                    return stored.state
                await asyncio.sleep(secrets.randbelow(min(2 << attempt, _BACKOFF_MS_MAX)) / 1000)
        finally:
            lock.release()
        raise Contended("Other writers keep changing this warehouse. Try again.")

    async def _read(self, files: BucketFiles) -> _Stored:
        bucket = files.bucket
        cached = self._cached.get(bucket.bucket_id) or _Stored(
            None, CatalogState.empty(bucket.name)
        )
        try:
            version, data = await files.read_catalog(cached.etag, STATE_BYTES_MAX)
        except NoSuchKey:
            return _Stored(None, CatalogState.empty(bucket.name))
        if data is None:
            return cached
        return self._keep(bucket.bucket_id, _Stored(version.etag, decode_state(data, bucket.name)))

    async def _replace(self, files: BucketFiles, etag: str | None, state: CatalogState) -> bool:
        """Return False if another writer was first."""
        data = encode_state(state, secrets.token_hex(16))
        if state.has_views:
            await files.services.features.require(ICEBERG_VIEWS)
        try:
            etag = await files.write_catalog(data, etag)
        except (PreconditionFailed, ConditionalRequestConflict, NoSuchKey):
            return False
        except (Conflict, Denied, InvalidRequest, NotFound):
            raise  # The store raises these only for a write that it has rejected (invariant 2).
        except Exception as error:
            raise CommitStateUnknown(
                "The store did not confirm the change, which may or may not have been applied. Check before you repeat it."
            ) from error
        self._keep(files.bucket.bucket_id, _Stored(etag, state))
        return True

    def _keep(self, bucket_id: BucketId, stored: _Stored) -> _Stored:
        self._cached.pop(bucket_id, None)
        self._cached[bucket_id] = stored
        if len(self._cached) > _CACHED_WAREHOUSES_MAX:
            del self._cached[next(iter(self._cached))]
        return stored
