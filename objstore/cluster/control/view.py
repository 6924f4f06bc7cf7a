"""An in-memory cache of one prefix of the control store, kept current by a watch and retained during an outage.

Requests read a view instead of the store. A lookup is a dictionary access, and it keeps working while the store is down.
`follow` reads the revision, lists the prefix and then watches from that revision. If the history was compacted or the store is
unavailable, it starts again after a backoff.

A view misses no change between the listing and the watch, and never replaces a value with an older one. It can lag, and a
deleted item can reappear until the watch delivers its deletion. Do not use a view where safety requires current data.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from objstore.cluster.control.store import Change, ControlStore, Item
from objstore.model.errors import HistoryForgotten, Unavailable

__all__ = ["RENUMBERED", "ControlView", "Write"]

RETRY_MIN_S: Final = 0.2
RETRY_MAX_S: Final = 5.0
RENUMBERED: Final = -1
"""The revision of a `Write` that stands for a rebuild or repair of etcd. Only a reload shows that a view has it."""


class Write(msgspec.Struct, frozen=True, array_like=True):
    """A committed write to the control store, which `ControlView.wait_for` can wait for."""

    key: str
    revision: int
    """For a put, the item's new revision. For a delete, the revision that the deleted item had, or 0 if that is unknown."""
    is_delete: bool = False


class ControlView:
    """An in-memory cache of the control store items under one key prefix. Use it from one event loop."""

    def __init__(
        self,
        store: ControlStore,
        prefix: str,
        *,
        jitter: random.Random,
        on_change: Callable[[Change], None],
    ) -> None:
        self._store = store
        self._prefix = prefix
        self._jitter = jitter
        self._on_change = on_change
        self._items: dict[str, Item] = {}
        self._learned: set[str] = set()
        """Keys that this process has written or deleted since this cache last began to reload from the control store."""
        self._revision = 0
        self._advanced = asyncio.Event()
        self._reloads_wanted = self._reloads_done = 0
        self._interrupt: asyncio.Timeout | None = None
        self.loaded = asyncio.Event()
        """Set once the view has loaded its items from the control store for the first time."""
        self.is_following = False
        """Whether the view's last attempt to reach the control store succeeded."""

    def get(self, key: str) -> Item | None:
        """Return the cached item with this key, or None."""
        return self._items.get(key)

    def items(self) -> Sequence[Item]:
        """Return all cached items in key order."""
        return [self._items[key] for key in sorted(self._items)]

    def learn(self, change: Change) -> None:
        """Update the cache with a write that this process has just committed, without waiting for the watch to deliver it."""
        # Skip a put that the watch has already delivered, because applying it again could undo a later delete.
        if change.value is None or change.revision > self._revision:
            self._learned.add(change.key)
            self._apply(change)

    async def wait_for(self, write: Write) -> None:
        """Wait until the cache reflects `write`, whose key must have this view's prefix. The caller must apply a timeout."""
        if write.revision == RENUMBERED:
            self._reloads_wanted += 1
            if self._interrupt is not None and not self._interrupt.expired():
                self._interrupt.reschedule(0)
        while self._reloads_done < self._reloads_wanted or not self._has(write):
            await self._advanced.wait()

    def _has(self, write: Write) -> bool:
        item = self._items.get(write.key)
        is_pending = write.is_delete and item is not None and item.revision == write.revision
        return self._revision >= write.revision and not is_pending

    async def follow(self) -> None:
        """Keep the cache current until cancelled. Errors other than `Unavailable` propagate."""
        while True:
            try:
                async with asyncio.timeout(None) as self._interrupt:
                    await self._follow()
            except TimeoutError:
                if self._interrupt is None or not self._interrupt.expired():
                    raise
            finally:
                self._interrupt = None

    async def _follow(self) -> None:
        delay_s = RETRY_MIN_S
        while True:
            try:
                await self._load()
                delay_s = RETRY_MIN_S
                await self._watch()
            except HistoryForgotten:
                delay_s = RETRY_MIN_S
            except Unavailable:
                self.is_following = False
            await asyncio.sleep(delay_s * self._jitter.uniform(0.5, 1.0))
            delay_s = min(2 * delay_s, RETRY_MAX_S)

    async def _load(self) -> None:
        """Reload the cache from the control store, and pass each difference to the view's change callback.

        A reloaded item wins even if its revision is lower than the cached one, because restoring lost etcd data renumbers
        revisions. This is safe because a node's local mirror of etcd never copies a rolled-back etcd.
        """
        self._learned.clear()
        wanted, revision = self._reloads_wanted, await self._store.revision()
        found = {item.key: item for item in await self._store.list(self._prefix)}
        for key, item in self._items.items():
            if key not in self._learned and found.get(key) != item:
                self._items[key] = Item(key, item.value, -1)
        for key in sorted(self._items.keys() - found.keys()):
            self._apply(Change(key, None, revision))
        for item in found.values():
            self._apply(Change(item.key, item.value, item.revision))
        self._reloads_done = wanted
        self._advance(revision)
        self.loaded.set()

    async def _watch(self) -> None:
        async for change in self._store.watch(self._prefix, after_revision=self._revision):
            self._apply(change)
            self._advance(change.revision)

    def _advance(self, revision: int) -> None:
        self._revision = revision
        self.is_following = True
        advanced, self._advanced = self._advanced, asyncio.Event()
        advanced.set()

    def _apply(self, change: Change) -> None:
        """Apply a change to the cache, unless the cache already has that revision of the item or a newer one."""
        known = self._items.get(change.key)
        if known is not None and known.revision >= change.revision:
            return
        if change.value is not None:
            self._items[change.key] = Item(change.key, change.value, change.revision)
        elif self._items.pop(change.key, None) is None:
            return
        try:
            self._on_change(change)
        except Exception:
            # The reload after a restart of `follow` must deliver this change again.
            self._items[change.key] = Item(
                change.key, known.value if known else change.value or b"", -1
            )
            raise
