"""Marks for data that was found unreadable: one item of the control store for each origin (`objstore.model.names.origin_of`).

A mark is only a suspicion. It makes copies read the data instead of linking it, and makes the coordinator search the catalog for
all names of the data (`objstore.integrity.scrub.search`). Only that search removes a mark.

During a scrub pass, one more item makes gateways verify data before they link it a second time. Otherwise repeated renames could
keep it behind the position of every walk.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.keys import LINK_GUARD_KEY, LOST_DATA
from objstore.cluster.control.store import ControlStore, Item
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.model.names import DataId, origin_of, stamp_of
from objstore.model.objects import Extent

__all__ = ["LISTED", "NEW", "LostData", "is_linked_since", "mark_key"]

MARKS_MAX: Final = 10_000
NEW: Final = b"new"
"""The names of the data are not known yet."""
LISTED: Final = b"listed"
_STALE: Final = b"stale"
"""The names were listed, but the data may be gone or readable by now."""
_SKEW_MS: Final = 60_000
"""Covers the differences between clocks, and the time from the start of a request to its commit."""
_SAVE_S: Final = 1.0
"""How long a failed read waits for the control store before it returns its error."""


def mark_key(data_id: bytes) -> str:
    return LOST_DATA + origin_of(DataId(data_id), 0)[0].hex()


def is_linked_since(extent: Extent, started: int) -> bool:
    """Return whether an extent may be a name that data has got since a scrub pass started.

    The time of the origin is ignored: data that was written while the clock was ahead looks newer than the pass.
    """
    name = extent.data_id
    return name != origin_of(name, 0)[0] and started <= stamp_of(name) + _SKEW_MS


class LostData:
    """Reads and changes the marks."""

    def __init__(self, control: ControlStore) -> None:
        self._control = control
        self._cache = ControlCache[Mapping[str, Item]](control)
        self._unsaved: set[str] = set()
        """Marks that the control store has not accepted yet. They already protect the copies of this process."""
        self._has_unsaved = asyncio.Event()

    async def marks(self, prefix: str = LOST_DATA) -> Mapping[str, Item]:
        cached = self._cache.entries()
        if prefix not in cached:
            cached[prefix] = {item.key: item for item in await self._control.list(prefix)}
        return cached[prefix]

    async def guard_links(self, guard: tuple[Instant, int] | None) -> None:
        """Publish the start of a pass and the largest size that gateways verify, or the end of the pass."""
        if guard is not None:
            await self._control.put(LINK_GUARD_KEY, b"%d %d" % guard)
        elif await self.marks(LINK_GUARD_KEY):
            await self._control.delete(LINK_GUARD_KEY)

    async def unverified(self, extents: Sequence[Extent]) -> Sequence[Extent]:
        """Return the extents whose shards must be verified before they are linked."""
        for item in (await self.marks(LINK_GUARD_KEY)).values():
            started, bytes_max = map(int, item.value.split())
            if sum(extent.size for extent in extents) <= bytes_max:
                return [extent for extent in extents if is_linked_since(extent, started)]
        return ()

    async def suspects(self, extents: Sequence[Extent]) -> Sequence[Extent]:
        """Return the extents that may be unreadable. If there is no room for further marks, those are all."""
        marks = await self.marks()
        if len(marks) >= MARKS_MAX:
            return extents
        keys = ((mark_key(one.data_id), one) for one in extents if marks or self._unsaved)
        return [one for key, one in keys if key in marks or key in self._unsaved]

    async def mark(self, data_id: bytes) -> None:
        """Mark data as unreadable, unless it has a mark. This never fails."""
        key = mark_key(data_id)
        if len(self._unsaved) < MARKS_MAX:
            self._unsaved.add(key)
            self._has_unsaved.set()
        with suppress(ObjstoreError, TimeoutError):
            async with asyncio.timeout(_SAVE_S):
                await self._save(key)

    async def save_remaining(self) -> None:
        """Retry the marks that `mark` could not save in time, because only a saved mark raises the alarm."""
        while await self._has_unsaved.wait():
            await asyncio.sleep(_SAVE_S)
            with suppress(ObjstoreError):
                while self._unsaved:
                    await self._save(next(iter(self._unsaved)))
                self._has_unsaved.clear()

    async def _save(self, key: str) -> None:
        marks = await self.marks()
        if key not in marks and len(marks) < MARKS_MAX:
            await self._control.put(key, NEW, expected_revision=0)
        self._unsaved.discard(key)

    async def recheck(self, marks: Iterable[Item]) -> None:
        """Request another search for these marks."""
        for mark in marks:
            if mark.value == LISTED:
                await self._control.put(mark.key, _STALE, expected_revision=mark.revision)

    async def settle(self, mark: Item, *, is_lost: bool) -> None:
        """Record the result of a search."""
        if is_lost:
            await self._control.put(mark.key, LISTED, expected_revision=mark.revision)
        else:
            await self._control.delete(mark.key, expected_revision=mark.revision)
