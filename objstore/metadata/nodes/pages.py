"""Merging of listing pages from several partitions into one page. Pure.

A key is in one partition, so pages meet in common prefixes only. Together they are whole up to the smallest key at which one
of them was cut off: behind that, others may have keys that it did not reach.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from typing import Any, Final, NamedTuple

from objstore.metadata.catalog import ListPage, UploadsPage, VersionsPage

__all__ = ["merge_lists", "merge_uploads", "merge_versions"]

_VERSION_ID: Final = 8
"""Column of a row of versions."""


class _Entry(NamedTuple):
    key: bytes
    """Or a common prefix."""
    marker: Any
    """Where a page that ends here goes on; None for a common prefix."""
    row: Any
    """None for a common prefix."""


class _Part(NamedTuple):
    entries: Sequence[_Entry]
    end: tuple[bytes, Any] | None
    """Where it was cut off: key and marker."""


class _Merged(NamedTuple):
    rows: list[Any]
    common_prefixes: list[bytes]
    end: tuple[bytes, Any] | None
    """Where the next page goes on; None on the last one."""
    last: tuple[bytes, Any] | None


def merge_lists(pages: Sequence[ListPage], limit: int) -> ListPage:
    """Return one page of current objects."""
    found = _merge(
        [
            _Part(
                _entries(page.rows, page.common_prefixes, _key, lambda _: None),
                None if page.next_after is None else (page.next_after, None),
            )
            for page in pages
        ],
        limit,
    )
    return ListPage(found.rows, found.common_prefixes, None if found.end is None else found.end[0])


def merge_versions(pages: Sequence[VersionsPage], limit: int) -> VersionsPage:
    """Return one page of versions."""
    found = _merge(
        [
            _Part(
                _entries(page.rows, page.common_prefixes, _key, lambda row: row[_VERSION_ID]),
                page.next_marker,
            )
            for page in pages
        ],
        limit,
    )
    return VersionsPage(found.rows, found.common_prefixes, found.end)


def merge_uploads(pages: Sequence[UploadsPage], limit: int) -> UploadsPage:
    """Return one page of open uploads."""
    found = _merge(
        [
            _Part(
                _entries(
                    page.uploads,
                    page.common_prefixes,
                    lambda upload: bytes(upload.key),
                    lambda upload: upload.upload_id,
                ),
                page.last_marker if page.is_truncated else None,
            )
            for page in pages
        ],
        limit,
    )
    return UploadsPage(found.rows, found.common_prefixes, found.end is not None, found.last)


def _entries(
    rows: Sequence[Any],
    common_prefixes: Sequence[bytes],
    key_of: Callable[[Any], bytes],
    marker_of: Callable[[Any], Any],
) -> list[_Entry]:
    found = (_Entry(key_of(row), marker_of(row), row) for row in rows)
    grouped = (_Entry(prefix, None, None) for prefix in common_prefixes)
    return list(merge(found, grouped, key=_key))


def _merge(parts: Sequence[_Part], limit: int) -> _Merged:
    ends = [part.end for part in parts if part.end is not None]
    end = min(ends, key=_key, default=None)
    taken: list[_Entry] = []
    for entry in _in_order(parts):
        if end is not None and entry.key > end[0]:
            break
        if len(taken) == limit:
            end = taken[-1][:2] if taken else None
            break
        taken.append(entry)
    return _Merged(
        [entry.row for entry in taken if entry.row is not None],
        [entry.key for entry in taken if entry.row is None],
        end,
        taken[-1][:2] if taken else None,
    )


def _in_order(parts: Sequence[_Part]) -> Iterator[_Entry]:
    """Yield all entries, each common prefix once."""
    before: _Entry | None = None
    for entry in merge(*(part.entries for part in parts), key=_key):
        if entry.row is not None or before is None or before[::2] != entry[::2]:
            yield entry
        before = entry


def _key(item: Any) -> bytes:
    return item[0]  # type: ignore[no-any-return]
