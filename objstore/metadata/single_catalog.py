"""`Catalog` of a store with one or two directories. It attempts each read on the event loop, which is cheaper than a handoff."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Mapping
from functools import partial
from typing import Any, Final, TypeVar

from objstore.metadata.catalog import VersionState
from objstore.metadata.catalog_files import Store
from objstore.metadata.disk_lookups import DiskLookups
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.routing import Read, RoutedCatalog
from objstore.metadata.sqlite.shared_reader import ACCESS, LookupKind
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import BucketRecord
from objstore.sqlite.cached_reads import WouldBlock

__all__ = ["SingleCatalog"]

T = TypeVar("T")

_POINT: Final = LookupKind.POINT


class SingleCatalog(RoutedCatalog):
    """`Catalog` over one unreplicated file. A read that needs the disk is repeated on a thread. Use it from one event loop."""

    def __init__(self, store: Store) -> None:
        self._inner = inner = SqlCatalog([store])
        self._disk = DiskLookups(is_only_copy=True)
        self.submit = inner.submit
        self.submit_all = inner.submit_all
        self.submit_to = inner.submit_to
        self.scan = inner.scan

    async def find(
        self,
        bucket: BucketRecord,
        key: ObjectKey,
        version_id: VersionId | None = None,
        *,
        with_data: bool = True,
    ) -> VersionState:
        """Like `_read`, without the microseconds that `_dispatch` would add to every GET."""
        token = ACCESS.set(_POINT)
        try:
            return await self._inner.find(bucket, key, version_id, with_data=with_data)
        except WouldBlock as blocked:
            call = partial(self._inner.find, bucket, key, version_id, with_data=with_data)
            repeated = self._disk.run(call, _POINT, blocked)
        finally:
            ACCESS.reset(token)
        return await repeated

    def _dispatch(self, read: Read, arguments: Mapping[str, Any]) -> Coroutine[Any, Any, Any]:
        return self._read(partial(getattr(self._inner, read.name), **arguments), read.kind)

    async def _read(self, call: Callable[[], Awaitable[T]], kind: LookupKind) -> T:
        token = ACCESS.set(kind)
        try:
            return await call()
        except WouldBlock as blocked:
            repeated = self._disk.run(call, kind, blocked)
        finally:
            ACCESS.reset(token)
        return await repeated
