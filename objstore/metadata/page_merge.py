"""Merging of listing pages from several sources: the nodes of a cluster, or the catalog files of a node. Pure.

Each source serves some partitions of a bucket. A key is in one partition, so pages overlap only in common prefixes. The merged
entries are complete up to the *horizon*, the smallest key at which a source was truncated.

Hashing spreads keys randomly over the partitions, so each source is asked for its expected share of the page's entries plus three
standard deviations. If the horizon comes before the end of the page, the sources that were truncated too early are asked again
for everything that may be missing. Two rounds are always enough unless the bucket changes in between.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import chain
from math import ceil, sqrt
from operator import attrgetter, itemgetter
from typing import Any, Final, Generic, NamedTuple, TypeVar

from objstore.metadata.catalog import ListPage, UploadsPage, VersionsPage

__all__ = [
    "CURRENT_PAGES",
    "UPLOAD_PAGES",
    "VERSION_PAGES",
    "PageKind",
    "PageRequest",
    "merged_page",
]

P = TypeVar("P")

_Marker = tuple[bytes, Any]
"""A position in a listing: an object key or common prefix, and optionally a version ID or upload ID."""


class PageRequest(NamedTuple):
    """A request for a listing page from one source (a node or a catalog file), which is identified by its index."""

    source: int
    after: Any
    limit: int


class _Entries(NamedTuple):
    rows: Sequence[Any]
    common_prefixes: Sequence[bytes]
    end: _Marker | None
    """The marker of the last entry if the listing page is truncated, otherwise None."""


@dataclass(frozen=True)
class PageKind(Generic[P]):
    """The functions that adapt page merging to one kind of listing: objects, versions or multipart uploads."""

    entries_of: Callable[[P], _Entries]
    page_of: Callable[[_Entries, _Marker | None], P]
    """Builds a listing page from the merged entries and the marker of the last entry."""
    key_of: Callable[[Any], bytes]
    id_of: Callable[[Any], Any]
    resume_at: Callable[[_Marker], Any]
    """Converts the last marker of a truncated listing page to the `after` argument of the request that continues it.

    Returns None if continuing could repeat entries. The page is then read again from its start with a higher limit.
    """


CURRENT_PAGES: Final = PageKind[ListPage](
    entries_of=lambda page: _Entries(
        page.rows,
        page.common_prefixes,
        None if page.next_after is None else (page.next_after, None),
    ),
    page_of=lambda found, _: ListPage(
        found.rows, found.common_prefixes, None if found.end is None else found.end[0]
    ),
    key_of=itemgetter(0),
    id_of=lambda _: None,
    resume_at=itemgetter(0),
)
VERSION_PAGES: Final = PageKind[VersionsPage](
    entries_of=lambda page: _Entries(page.rows, page.common_prefixes, page.next_marker),
    page_of=lambda found, _: VersionsPage(*found),
    key_of=itemgetter(0),
    id_of=itemgetter(8),
    # If the marker's version is deleted in between, continuing would repeat the newer versions of its key.
    resume_at=lambda end: end if end[1] is None else None,
)
UPLOAD_PAGES: Final = PageKind[UploadsPage](
    entries_of=lambda page: _Entries(
        page.uploads, page.common_prefixes, page.last_marker if page.is_truncated else None
    ),
    page_of=lambda found, last: UploadsPage(
        found.rows, found.common_prefixes, found.end is not None, last
    ),
    key_of=attrgetter("key"),
    id_of=attrgetter("upload_id"),
    resume_at=lambda end: end,
)


async def merged_page(
    kind: PageKind[P],
    weights: Sequence[int],
    fetch: Callable[[Sequence[PageRequest]], Awaitable[Sequence[P]]],
    after: object,
    limit: int,
) -> P:
    """Merge the listings of several sources (nodes or catalog files) into one page.

    `weights` has the number of partitions that each source serves. `fetch` reads the requested pages from the sources.
    """
    if len(weights) == 1:
        return (await fetch([PageRequest(0, after, limit)]))[0]
    total = sum(weights)
    requests = [
        PageRequest(source, after, _share(limit, weight / total))
        for source, weight in enumerate(weights)
    ]
    parts = [kind.entries_of(page) for page in await fetch(requests)]
    while True:
        rows = sorted(chain.from_iterable(part.rows for part in parts), key=kind.key_of)
        prefixes = sorted(dict.fromkeys(chain.from_iterable(p.common_prefixes for p in parts)))
        keys = sorted(chain(map(kind.key_of, rows), prefixes))
        requests = _follow_ups(kind, parts, keys, after, limit)
        if not requests:
            break
        for request, page in zip(requests, await fetch(requests), strict=True):
            more, before = kind.entries_of(page), parts[request.source]
            if request.after != after:
                more = more._replace(
                    rows=[*before.rows, *more.rows],
                    common_prefixes=[*before.common_prefixes, *more.common_prefixes],
                )
            parts[request.source] = more
    is_truncated = len(keys) > limit or any(part.end is not None for part in parts)
    count = min(limit, len(keys))
    if count <= 0:
        return kind.page_of(_Entries([], [], None), None)
    last_key = keys[count - 1]
    prefixes = prefixes[: bisect_right(prefixes, last_key)]
    rows = rows[: count - len(prefixes)]
    last = (last_key, None if prefixes[-1:] == [last_key] else kind.id_of(rows[-1]))
    return kind.page_of(_Entries(rows, prefixes, last if is_truncated else None), last)


def _share(limit: int, fraction: float) -> int:
    expected = limit * fraction
    return min(limit, ceil(expected + 3 * sqrt(expected * (1 - fraction))) + 1)


def _follow_ups(
    kind: PageKind[P], parts: Sequence[_Entries], keys: Sequence[bytes], after: object, limit: int
) -> list[PageRequest]:
    """Return further listing requests for the nodes or catalog files that returned too few rows to fill the merged page."""
    requests = []
    for source, part in enumerate(parts):
        if part.end is not None and (missing := limit - bisect_right(keys, part.end[0])) > 0:
            marker = kind.resume_at(part.end)
            requests.append(
                PageRequest(source, after, limit)
                if marker is None
                else PageRequest(source, marker, missing)
            )
    return requests
