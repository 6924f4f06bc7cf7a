"""The control-store proxy: a worker's view of a replicated control store, served by the main process.

A worker must not read a copy on a drive, which can be stale or lost. It caches the items that it has read, so a repeated
read needs no RPC until the store changes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Final

import msgspec

from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.problems import BEHIND, public_error
from objstore.cluster.control.remote_store import (
    CALL_S,
    STATE_BEHIND,
    STATE_WORD,
    WATCH_CALL_S,
    RemoteChanges,
)
from objstore.cluster.control.store import Change, ControlStore, Item
from objstore.rpc.client import Client
from objstore.rpc.method import TEXT, Method
from objstore.rpc.router import Router
from objstore.rpc.shared_page import Words

__all__ = ["ControlStoreProxy", "register_control_reads"]

SLICE_COUNT: Final = 1_000
SLICE_BYTES: Final = 4 * 1024 * 1024


class _After(msgspec.Struct, frozen=True, array_like=True):
    """Where a listing goes on."""

    prefix: str
    key: str
    count: int


REVISION: Final = Method[None, int]("control.revision", CALL_S)
GET: Final = Method[str, Item | None]("control.get", CALL_S, request=TEXT)
SLICE: Final = Method[_After, list[Item]]("control.slice", CALL_S)
NEXT_CHANGE: Final = Method[tuple[str, int], Change]("control.next-change", WATCH_CALL_S)
"""Returns the first change below a prefix after a revision."""


class ControlStoreProxy(RemoteChanges):
    """`ControlStore` that calls the main process."""

    def __init__(self, main: Client, page: Words) -> None:
        super().__init__(main, page)
        self._items = ControlCache[Item](self)

    def require_current(self) -> None:
        """See `EtcdMirror.require_current`."""
        if self._page[STATE_WORD] == STATE_BEHIND:
            raise public_error(BEHIND)

    async def revision(self) -> int:
        """See `ControlStore`."""
        return await REVISION.call(self._main, None)

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`."""
        items = self._items.entries()
        item = items.get(key)
        if item is None and (item := await GET.call(self._main, key)) is not None:
            items[key] = item
        return item

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """See `ControlStore`; slice by slice, since all of them may be longer than a response."""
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

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """See `ControlStore`; raise `HistoryForgotten` where changes after the revision are gone."""
        revision = after_revision
        while True:
            change = await NEXT_CHANGE.call(self._main, (prefix, revision))
            revision = change.revision
            yield change


def register_control_reads(router: Router, store: ControlStore) -> None:
    """Serve the reads of `ControlStoreProxy` from the store of the main process."""

    async def list_slice(request: _After) -> list[Item]:
        found: list[Item] = []
        size = 0
        for item in await store.list(request.prefix, after=request.key, limit=request.count):
            size += len(item.value)
            if found and size > SLICE_BYTES:
                break
            found.append(item)
        return found

    async def next_change(request: tuple[str, int]) -> Change:
        prefix, revision = request
        return await anext(store.watch(prefix, after_revision=revision))

    router.register(REVISION, lambda _: store.revision())
    router.register(GET, store.get)
    router.register(SLICE, list_slice)
    router.register(NEXT_CHANGE, next_change)
