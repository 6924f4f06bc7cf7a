"""The history of keys, read from version listings: what each key held at two points in time, and what it holds now.

A version exists from its arrival until it is retired. A local write arrives at its last-modified time, and an imported or
replicated version when it is merged. The state of a key at some time is the newest version that existed then.
Memory does not grow with the number of versions of a key.
"""

from __future__ import annotations

from bisect import insort
from itertools import pairwise
from typing import Any, Final, NamedTuple

from msgspec import Struct

from objstore.metadata.catalog import ANY_TIME_MS, Catalog
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import BucketRecord
from objstore.model.restore_window import RETIRED, parse_retired_id

__all__ = ["HistoryScan", "KeyHistory", "Listed"]

PAGE_ROWS: Final = 500
_NEWEST_MAX: Final = 1000


class Listed(NamedTuple):
    """A listed version or delete marker. The first four fields identify it, and order the versions of a key."""

    last_modified: int
    version_id: VersionId
    etag: str
    arrived: int
    is_delete_marker: bool
    address: tuple[ObjectKey, VersionId]
    """The key and ID of its catalog row, which differ for a retired version."""
    snapshot: int = 0
    """The snapshot in which `address` is valid, or 0 for the live bucket."""


class KeyHistory(Struct):
    """The newest version or delete marker of a key at three times."""

    key: ObjectKey
    target: Listed | None = None
    """At the time to restore."""
    at_start: Listed | None = None
    """When the restore began."""
    current: Listed | None = None
    is_damaged: bool = False
    """Whether the history is unknown, because the record of a version cannot be read."""
    is_prefix: bool = False
    """Whether a longer key starts with this one."""
    newest: list[tuple[Listed, int]] = []
    """Up to 1,000 versions in ascending order, each with the end of its existence. Older ones cannot hide any of them."""

    def deleted_at(self) -> Instant | None:
        """Return when the key last stopped holding an object. None if it holds one now, or if no listed version shows one."""
        changes = {time for version, until in self.newest for time in (version.arrived, until)}
        for time in sorted(changes, reverse=True):
            before = (one for one, until in reversed(self.newest) if one.arrived < time <= until)
            if (version := next(before, None)) and not version.is_delete_marker:
                return None if time == ANY_TIME_MS else Instant(time)
        return None


class HistoryScan:
    """Reads the keys below a prefix in order."""

    def __init__(
        self,
        catalog: Catalog,
        bucket: BucketRecord,
        prefix: bytes,
        at: Instant,
        started: Instant,
        *,
        has_window: bool,
    ) -> None:
        """Without a window, retired versions are only waiting for their deletion, and are not read."""
        self._catalog = catalog
        self._bucket = bucket
        self._prefix = prefix
        self._at = at
        self._started = started
        self._spaces = (b"", RETIRED) if has_window else (b"",)

    async def page(self, after: bytes) -> tuple[list[KeyHistory], bool]:
        """Return the next keys, and whether they are the last ones.

        Retired rows are read second. A version that is retired in between is then seen twice instead of never.
        """
        keys: dict[bytes, KeyHistory] = {}
        ends = [await self._read(keys, space, after) for space in self._spaces]
        end = min((end for end in ends if end is not None), default=None)
        for key, following in pairwise(sorted(keys)):  # `end` is one of the keys.
            keys[key].is_prefix = following.startswith(key)
        return [keys[key] for key in sorted(keys) if end is None or key < end], end is None

    async def _read(
        self, keys: dict[bytes, KeyHistory], space: bytes, after: bytes
    ) -> bytes | None:
        """Add at least one whole key of a key space. Return the first key that may be incomplete, or None at the end."""
        marker: tuple[bytes, VersionId | None] = (after and space + after, None)
        first = None
        while True:
            page = await self._catalog.list_versions(
                self._bucket,
                prefix=space + self._prefix,
                delimiter=b"",
                after=marker,
                limit=PAGE_ROWS,
                with_arrivals=True,
            )
            for row in page.rows:
                key = ObjectKey(row[0][len(space) :])
                self._add(keys.setdefault(key, KeyHistory(key)), row, is_retired=bool(space))
            if page.next_marker is None:
                return None
            first, marker = first or page.rows[0][0], page.next_marker
            if marker[0] != first:
                return marker[0][len(space) :]

    def _add(self, history: KeyHistory, row: tuple[Any, ...], *, is_retired: bool) -> None:
        until, version_id = parse_retired_id(row[8]) if is_retired else (ANY_TIME_MS, row[8])
        version = Listed(row[1], version_id, row[2], row[3], row[10], (row[0], row[8]))
        insort(history.newest, (version, until))
        del history.newest[:-_NEWEST_MAX]
        history.is_damaged |= version.arrived < 0 and self._at < until
        if version.arrived <= self._at < until:
            history.target = _newer(history.target, version)
        if version.arrived <= self._started < until:
            history.at_start = _newer(history.at_start, version)
        if not is_retired:
            history.current = _newer(history.current, version)


def _newer(old: Listed | None, new: Listed) -> Listed:
    """Of two listings of one version, the later one has its present address."""
    return new if old is None or new[:4] >= old[:4] else old
