"""The control store proxy, through which a worker process calls the control store of the main process.

The proxy caches the items that it has read until the store's *generation*, a number that changes with every write, has changed.
The main process publishes that number in shared memory before it acknowledges a write, so a cached read is as current as an RPC.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import Final, Protocol

import msgspec

from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.problems import BEHIND, public_error
from objstore.cluster.control.store import STATE_BEHIND, Change, ControlStore, Item
from objstore.rpc.client import Client
from objstore.rpc.method import TEXT, Method
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage, Words

__all__ = ["ControlStoreProxy", "register_control_store"]

STATE_WORD: Final = 0
"""Index of the shared memory word through which the main process tells workers that their control store caches are stale."""
CALL_S: Final = 30.0
WATCH_CALL_S: Final = 24 * 3_600.0
"""Timeout of the long-poll RPC in which a worker process waits for the next control store change."""
MISS_KEY_MAX: Final = 256
"""The longest key for which "not found" is cached. Clients choose the keys, so without a limit they could exhaust memory."""
SLICE_COUNT: Final = 1_000
SLICE_BYTES: Final = 4 * 1024 * 1024


class PublishingStore(ControlStore, Protocol):
    """A control store that reports each of its changes to a callback, so that caches of its items can be invalidated."""

    def publish_to(self, publish: Callable[[int], None]) -> None: ...


class _Put(msgspec.Struct, frozen=True, array_like=True):
    key: str
    value: bytes
    expected_revision: int | None


class _Delete(msgspec.Struct, frozen=True, array_like=True):
    key: str
    expected_revision: int | None


class _WatchFrom(msgspec.Struct, frozen=True, array_like=True):
    prefix: str
    after_revision: int


class _After(msgspec.Struct, frozen=True, array_like=True):
    """A request for one page of a listing, starting after `key`."""

    prefix: str
    key: str
    count: int


REVISION: Final = Method[None, int]("control.revision", CALL_S)
GET: Final = Method[str, Item | None]("control.get", CALL_S, request=TEXT)
SLICE: Final = Method[_After, list[Item]]("control.slice", CALL_S)
NEXT_CHANGE: Final = Method[_WatchFrom, Change]("control.next-change", WATCH_CALL_S)
"""RPC that returns the first change under a key prefix after a revision."""
AWAIT_CHANGE: Final = Method[_WatchFrom, int]("control.await-change", WATCH_CALL_S)
"""An unused RPC. Its name stays reserved because worker processes of earlier releases called it."""
PUT: Final = Method[_Put, int | None]("control.put", CALL_S)
DELETE: Final = Method[_Delete, bool]("control.delete", CALL_S)


class ControlStoreProxy:
    """A `ControlStore` for worker processes, which forwards calls to the main process by RPC."""

    def __init__(self, main: Client, page: Words, *, caches_misses: bool = False) -> None:
        """Create a proxy. `main` is the RPC connection to the main process, and `page` is the memory shared with that process.

        `caches_misses` also caches "not found" results. It must be off if the main process mirrors etcd, because an item can
        exist in etcd before the mirror learns of it.
        """
        self._miss_key_max = MISS_KEY_MAX if caches_misses else -1
        self._main = main
        self._page = page
        self._items = ControlCache[Item | None](self)

    @property
    def generation(self) -> int:
        """A number that changes whenever the control store does, so that caches can be invalidated; 0 disables caching.

        The main process publishes it in shared memory. Raises `Unavailable` if that process has exited.
        """
        state = self._page[STATE_WORD]
        return 0 if state == STATE_BEHIND else state

    def require_current(self) -> None:
        if self._page[STATE_WORD] == STATE_BEHIND:
            raise public_error(BEHIND)

    async def revision(self) -> int:
        return await REVISION.call(self._main, None)

    async def get(self, key: str) -> Item | None:
        items = self._items.entries()
        if key in items:
            return items[key]
        item = await GET.call(self._main, key)
        if item is not None or len(key) <= self._miss_key_max:
            items[key] = item
        return item

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """List page by page, because the whole result may exceed the size limit of an RPC response."""
        found: list[Item] = []
        while not limit or len(found) < limit:
            request = _After(
                prefix, after, min(limit - len(found), SLICE_COUNT) if limit else SLICE_COUNT
            )
            items = await SLICE.call(self._main, request)
            if not items:
                break
            found += items
            after = items[-1].key
        return found

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        return await PUT.call(self._main, _Put(key, value, expected_revision))

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        return await DELETE.call(self._main, _Delete(key, expected_revision))

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        revision = after_revision
        while True:
            change = await NEXT_CHANGE.call(self._main, _WatchFrom(prefix, revision))
            revision = change.revision
            yield change


def register_control_store(router: Router, page: SharedPage, store: PublishingStore) -> None:
    """Register the RPC handlers through which worker processes use the main process's control store.

    Each change of the store is also signaled in the shared memory `page`, so that workers can invalidate their caches.
    """

    async def list_slice(request: _After) -> list[Item]:
        found: list[Item] = []
        size = 0
        for item in await store.list(request.prefix, after=request.key, limit=request.count):
            size += len(item.value)
            if found and size > SLICE_BYTES:
                break
            found.append(item)
        return found

    async def next_change(request: _WatchFrom) -> Change:
        return await anext(store.watch(request.prefix, after_revision=request.after_revision))

    store.publish_to(partial(page.__setitem__, STATE_WORD))
    router.register(PUT, lambda r: store.put(r.key, r.value, expected_revision=r.expected_revision))
    router.register(DELETE, lambda r: store.delete(r.key, expected_revision=r.expected_revision))
    router.register(REVISION, lambda _: store.revision())
    router.register(GET, store.get)
    router.register(SLICE, list_slice)
    router.register(NEXT_CHANGE, next_change)
