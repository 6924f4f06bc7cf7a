"""Object search: scans a prefix for the newest or largest objects, or for keys that contain a word.

It reads the catalog page by page and keeps only the best matches, so memory depends on the result size and not on the bucket
size. Other requests are served between pages. Each access key runs one search at a time; further ones wait.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from heapq import heappush, heappushpop
from typing import Annotated, Final, Literal, TypeAlias
from weakref import WeakValueDictionary

import anyio
import anyio.lowlevel
import msgspec

from objstore.console.errors import ConsoleError
from objstore.console.principal import AdminPrincipal
from objstore.metadata.catalog import Catalog
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.s3.dates import iso_date
from objstore.s3.outputs import ListRow
from objstore.s3.uris import encode_key
from objstore.service.registry import BucketRegistry

__all__ = ["Best", "Found", "FoundObject", "ObjectSearch", "SearchAsked"]

_PAGE_ROWS: Final = 1000
Order: TypeAlias = Literal["name", "newest", "largest"]


class SearchAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What to look for."""

    bucket: str
    prefix: str = ""
    contains: str = ""
    """In the part of the key behind the prefix; upper and lower case are the same."""
    order: Order = "name"
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 200


class FoundObject(msgspec.Struct, frozen=True):
    """An object."""

    key: str
    key_encoded: str
    """As it stands in an address, which is exact where the key is no text, too."""
    size: int
    modified: str
    etag: str


class Found(msgspec.Struct, frozen=True):
    """The best, and the sum of all."""

    objects: list[FoundObject]
    scanned: int
    found: int
    bytes: int
    """Of all found."""


class Best:
    """Keeps the `limit` best rows of as many as come."""

    def __init__(self, order: Order, limit: int) -> None:
        self._weight = _WEIGHTS[order]
        self._limit = limit
        self._heap: list[tuple[int, int, ListRow]] = []
        self.found = 0
        self.bytes = 0

    def take(self, rows: Iterable[ListRow]) -> None:
        """Look at more rows, which come in the order of their keys."""
        for row in rows:
            self.found += 1
            self.bytes += row[3]
            # Of rows with the same weight the first one wins.
            item = (self._weight(row), -self.found, row)
            if len(self._heap) < self._limit:
                heappush(self._heap, item)
            elif item > self._heap[0]:
                heappushpop(self._heap, item)

    def rows(self) -> list[ListRow]:
        """Return the matches, best first."""
        return [row for _, _, row in sorted(self._heap, reverse=True)]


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
        self._running: WeakValueDictionary[str, anyio.Lock] = WeakValueDictionary()

    async def search(self, principal: AdminPrincipal, asked: SearchAsked) -> Found:
        """Look through a folder. Raises `ConsoleError` for somebody who may not list it."""
        bucket = await self._registry.find(asked.bucket)
        if bucket is None:
            raise ConsoleError(404, "NoSuchBucket", "There is no such bucket.")
        principal.require("ListObjectsV2", bucket, query={"list-type": "2", "prefix": asked.prefix})
        prefix, word = asked.prefix.encode(), asked.contains.casefold()
        best = Best(asked.order, asked.limit)
        scanned, after = 0, b""
        lock = self._running.setdefault(principal.caller.identity.access_key, anyio.Lock())
        async with lock:
            while True:
                page = await self._catalog.list_current(
                    bucket, prefix=prefix, delimiter=b"", after=after, limit=_PAGE_ROWS
                )
                scanned += len(page.rows)
                best.take(row for row in page.rows if _has(row[0], len(prefix), word))
                if page.next_after is None:
                    break
                after = page.next_after
                await anyio.lowlevel.checkpoint()
        return Found([_shown(row) for row in best.rows()], scanned, best.found, best.bytes)


def _has(key: bytes, start: int, word: str) -> bool:
    return not word or word in key[start:].decode("utf-8", "replace").casefold()


def _shown(row: ListRow) -> FoundObject:
    key = row[0]
    return FoundObject(
        key=key.decode("utf-8", "replace"),
        key_encoded=encode_key(ObjectKey(key)),
        size=row[3],
        modified=iso_date(Instant(row[1])),
        etag=row[2],
    )
