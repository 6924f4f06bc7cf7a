"""Object search: scans a prefix for the newest or largest objects, or for keys that contain a word.

It reads the catalog page by page and keeps only the best matches, so memory depends on the result size and not on the bucket
size. Other requests are served between pages. Each access key runs one search at a time; further ones wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from heapq import heappush, heappushpop
from typing import Annotated, Final, Literal, TypeAlias
from unicodedata import normalize
from urllib.parse import unquote_to_bytes
from weakref import WeakValueDictionary

import msgspec

from objstore.admin.principal import AdminPrincipal, find_bucket
from objstore.metadata.catalog import Catalog
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.s3.outputs import ListRow
from objstore.s3.syntax.dates import iso_date
from objstore.s3.syntax.uris import encode_key
from objstore.service.objects.listing import scan_objects
from objstore.service.registry import BucketRegistry

__all__ = ["Best", "Found", "FoundObject", "ObjectSearch", "SearchAsked", "folded", "key_contains"]

_PAGE_ROWS: Final = 1000
Order: TypeAlias = Literal["name", "newest", "largest"]


class SearchAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of a search."""

    bucket: str
    prefix: str = ""
    contains: str = ""
    """Text to find in the part of the key after the prefix. Case and Unicode normalization are ignored."""
    order: Order = "name"
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 200
    after: Annotated[str, msgspec.Meta(pattern=r"^(?:[0-9]{1,19}:[!-~]+)?$(?!\n)")] = ""
    """The `next` value of the previous page."""


class FoundObject(msgspec.Struct, frozen=True):
    """An object."""

    key: str
    key_encoded: str
    """The URL-encoded key."""
    size: int
    modified: str
    etag: str


class Found(msgspec.Struct, frozen=True):
    """A page of matches, with the totals of all pages."""

    objects: list[FoundObject]
    scanned: int
    found: int
    bytes: int
    """Total size of all matches."""
    next: str | None = None
    """Send as `after` to get the next page. Null on the last page."""


class Best:
    """Keeps the `limit` best rows that rank below the cursor `after`, and the totals of all rows."""

    def __init__(self, order: Order, limit: int, after: str = "") -> None:
        self._weight = _WEIGHTS[order]
        self._limit = limit
        weight, _, key = after.partition(":")
        self._after = (-int(weight), unquote_to_bytes(key)) if after else None
        self._heap: list[tuple[int, int, ListRow]] = []
        self._remaining = 0
        self.found = 0
        self.bytes = 0

    def take(self, rows: Iterable[ListRow]) -> None:
        """Add rows. They must arrive in key order."""
        for row in rows:
            self.found += 1
            self.bytes += row[3]
            if self._after is not None and (-self._weight(row), row[0]) <= self._after:
                continue
            self._remaining += 1
            # Of rows with the same weight the first one wins.
            item = (self._weight(row), -self.found, row)
            if len(self._heap) < self._limit:
                heappush(self._heap, item)
            elif item > self._heap[0]:
                heappushpop(self._heap, item)

    def rows(self) -> list[ListRow]:
        """Return the matches, best first."""
        return [row for _, _, row in sorted(self._heap, reverse=True)]

    def cursor(self) -> str | None:
        """Return the cursor of the next page, or None if there is none."""
        if self._remaining <= self._limit:
            return None
        weight, _, row = self._heap[0]
        return f"{weight}:{encode_key(ObjectKey(row[0]))}"


_WEIGHTS: Final[dict[Order, Callable[[ListRow], int]]] = {
    "name": lambda _: 0,
    "newest": lambda row: row[1],
    "largest": lambda row: row[3],
}


class ObjectSearch:
    """Serves searches."""

    def __init__(self, registry: BucketRegistry, catalog: Catalog) -> None:
        self._registry = registry
        self._catalog = catalog
        self._running: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def search(self, principal: AdminPrincipal, asked: SearchAsked) -> Found:
        """Scan a prefix. Raises `ConsoleError` if the caller may not list it."""
        bucket = await find_bucket(self._registry, asked.bucket)
        principal.require("ListObjectsV2", bucket, query={"list-type": "2", "prefix": asked.prefix})
        prefix, word = asked.prefix.encode(), folded(asked.contains)
        best = Best(asked.order, asked.limit, asked.after)
        scanned = 0
        lock = self._running.setdefault(principal.caller.identity.access_key, asyncio.Lock())
        async with lock:
            async for rows in scan_objects(self._catalog, bucket, prefix, _PAGE_ROWS):
                scanned += len(rows)
                best.take(row for row in rows if key_contains(row[0], len(prefix), word))
        objects = [_shown(row) for row in best.rows()]
        return Found(objects, scanned, best.found, best.bytes, best.cursor())


def folded(text: str) -> str:
    """Return a form of a text that depends neither on case nor on whether its accents are composed."""
    if text.isascii():
        return text.lower()
    return normalize("NFC", normalize("NFD", text).casefold())


def key_contains(key: bytes, start: int, word: str) -> bool:
    """Return whether a key contains a `folded` word at or after the byte offset `start`."""
    return not word or word in folded(key[start:].decode("utf-8", "replace"))


def _shown(row: ListRow) -> FoundObject:
    key = row[0]
    return FoundObject(
        key=key.decode("utf-8", "replace"),
        key_encoded=encode_key(ObjectKey(key)),
        size=row[3],
        modified=iso_date(Instant(row[1])),
        etag=row[2],
    )
