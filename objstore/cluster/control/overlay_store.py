"""An in-memory write layer over a control store. Read-only commands use it so as not to change a stopped server's files."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence

from objstore.cluster.control.store import Change, ControlStore, Item, check_value
from objstore.model.errors import HistoryForgotten

__all__ = ["OverlayControlStore"]


class OverlayControlStore:
    """A `ControlStore` that keeps its writes in memory, on top of another store. That store must not change meanwhile."""

    def __init__(self, source: ControlStore, revision: int) -> None:
        self._source = source
        self._first_revision = revision
        self._written: dict[str, Item | None] = {}
        self._changes: list[Change] = []
        self._changed = asyncio.Event()
        self._writing = asyncio.Lock()

    @property
    def generation(self) -> int:
        return self._first_revision + len(self._changes)

    async def revision(self) -> int:
        return self.generation

    async def get(self, key: str) -> Item | None:
        return self._written[key] if key in self._written else await self._source.get(key)

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        enough = limit and limit + len(self._written)
        stored = await self._source.list(prefix, after=after, limit=enough)
        items = {item.key: item for item in stored} | self._written
        keys = sorted(key for key in items if key.startswith(prefix) and key > after)
        return [item for key in keys if (item := items[key])][: limit or None]

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        check_value(value)
        async with self._writing:
            item = await self.get(key)
            if expected_revision not in {None, 0 if item is None else item.revision}:
                return None
            return self._change(key, value)

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        async with self._writing:
            item = await self.get(key)
            if item is None or expected_revision not in {None, item.revision}:
                return False
            self._change(key, None)
            return True

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        if after_revision < self._first_revision:
            raise HistoryForgotten(revision=after_revision)
        while True:
            changed = self._changed
            for change in self._changes[after_revision - self._first_revision :]:
                after_revision = change.revision
                if change.key.startswith(prefix):
                    yield change
            await changed.wait()

    def _change(self, key: str, value: bytes | None) -> int:
        revision = self.generation + 1
        self._written[key] = None if value is None else Item(key, value, revision)
        self._changes.append(Change(key, value, revision))
        self._changed.set()
        self._changed = asyncio.Event()
        return revision
