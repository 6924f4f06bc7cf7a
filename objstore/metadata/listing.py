"""Listing pagination: builds S3 listing pages from ordered rows, and groups keys into common prefixes. Independent of SQL.

A *cursor* is any object with `scan(start, upper, limit)`, which returns rows in order from a position. The first column of a row
is its object key. The function `walk`

    1. starts after the marker; a marker inside a common prefix skips that whole prefix (s3 rule 5.2.1),
    2. takes rows, or their common prefix where the delimiter occurs after the prefix (5.1.2), until the page is full,
    3. skips from a common prefix to the first key that can follow it, within the rows already fetched or else by a new scan
       (5.1.4), and fetches small batches while skips are frequent,
    4. marks the page as truncated only if it has seen that more remains (5.1.5).

Keys are ordered by bytes, which for UTF-8 is code point order (5.1.1). Keys are valid UTF-8, so every key sorts before `KEY_END`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Generator, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from msgspec import Struct, field

from objstore.model.limits import SLICE_ROWS_MAX

__all__ = [
    "KEY_END",
    "Cursor",
    "Page",
    "Position",
    "Row",
    "Steps",
    "start_after",
    "successor",
    "walk",
]

KEY_END: Final = b"\xff"
"""A value that sorts after every object key, because the byte 0xFF never occurs in UTF-8."""
STEP_FIRST: Final = 64
STEP_MIN: Final = 4
_REACH_MAX: Final = 8_000
"""The approximate maximum number of rows, including skipped ones, that one database scan examines to list a bucket snapshot."""

Row: TypeAlias = tuple[Any, ...]
"""A database row in a bucket listing. Its first column is the object key."""


class Position(NamedTuple):
    """The position at which a listing scan starts: an object key, and optionally a position within that key's rows.

    If `sub` is set, it identifies a version or an upload of the key, and the scan starts after that one.
    """

    key: bytes
    sub: Any = None


class Cursor(Protocol):
    """A source of database rows for a bucket listing, in the order of their object keys."""

    rows_max: int | None
    """The most rows to request in one scan. None allows a whole page."""

    def scan(self, start: Position, upper: bytes, limit: int) -> Sequence[Row]:
        """Return up to `limit` listing rows, beginning at `start`, whose object keys sort before `upper`."""
        ...

    def horizon(self, key: bytes, upper: bytes, rows: int) -> bytes:
        """Return the key at which a scan from `key` must stop in order to examine only about `rows` rows.

        The result is above `key` and at most `upper`. A cursor that filters out no rows needs no such bound, and returns `upper`.
        """
        ...


class Page(Struct):
    """The entries of one listing page. `last` is its last row or common prefix."""

    rows: list[Row] = field(default_factory=list)
    common_prefixes: list[bytes] = field(default_factory=list)
    is_truncated: bool = False
    last: Row | bytes | None = None

    def count(self) -> int:
        """Return the number of entries in the listing page. A common prefix counts as one."""
        return len(self.rows) + len(self.common_prefixes)


Steps: TypeAlias = Generator[None, None, Page]
"""A generator that builds a listing page. It yields after every database scan, so that other tasks can run."""


def successor(prefix: bytes) -> bytes:
    """Return the smallest key that sorts after all keys with this prefix."""
    trimmed = prefix.rstrip(b"\xff")
    return trimmed[:-1] + bytes([trimmed[-1] + 1]) if trimmed else KEY_END


def start_after(key: bytes, *, prefix: bytes, delimiter: bytes, sub: object = None) -> Position:
    """Return the scan position after a listing marker, which is an object `key` and optionally a version or upload (`sub`)."""
    if not key or key < prefix:
        return Position(prefix)
    common = _common_prefix(key, prefix, delimiter)
    if common is not None:
        return Position(successor(common))
    # The immediate successor of a key in byte order is the key with a zero byte.
    return Position(key, sub) if sub is not None else Position(key + b"\x00")


def walk(cursor: Cursor, start: Position, *, prefix: bytes, delimiter: bytes, limit: int) -> Steps:
    """Build one listing page of at most `limit` entries from a cursor's rows."""
    page = Page()
    upper = successor(prefix) if prefix else KEY_END
    if limit <= 0 or start.key >= upper:
        return page
    if not delimiter:
        rows = yield from _fetch(cursor, start, upper, limit + 1)
        page.is_truncated = len(rows) > limit
        page.rows = rows[:limit]
        page.last = page.rows[-1] if page.rows else None
        return page
    return (
        yield from _walk_grouped(cursor, start, upper, _Grouping(page, prefix, delimiter, limit))
    )


def _fetch(
    cursor: Cursor, start: Position, upper: bytes, limit: int
) -> Generator[None, None, list[Row]]:
    """Return the next `limit` rows with keys below `upper`, or all that remain.

    A cursor over a bucket snapshot may filter out any number of rows, so the work is split into scans of bounded key ranges.
    """
    rows: list[Row] = []
    step = cursor.rows_max or limit
    reach = 2 * min(step, limit)
    while True:
        horizon, wanted = cursor.horizon(start.key, upper, reach), min(step, limit - len(rows))
        found = cursor.scan(start, horizon, wanted)
        rows += found
        if len(rows) == limit:
            return rows
        if len(found) == wanted:
            start = _after(found[-1])
        elif horizon == upper:
            return rows
        else:
            start, reach = Position(horizon), min(4 * reach, _REACH_MAX)
        yield


class _Grouping(Struct):
    """A page that is being built, with the listing parameters that group its rows into common prefixes."""

    page: Page
    prefix: bytes
    delimiter: bytes
    limit: int

    def take(self, rows: Sequence[Row]) -> bytes | None:
        """Add rows to the listing page until it is full, grouping keys into common prefixes.

        If the last row belongs to a common prefix, return the first possible key after that prefix, so that the next scan can
        skip to it. Otherwise return None.
        """
        page = self.page
        index = 0
        while index < len(rows):
            if page.count() == self.limit:
                page.is_truncated = True
                return None
            row = rows[index]
            common = _common_prefix(row[0], self.prefix, self.delimiter)
            if common is None:
                page.rows.append(row)
                page.last = row
                index += 1
                continue
            page.common_prefixes.append(common)
            page.last = common
            resume_key = successor(common)
            index = bisect_left(rows, resume_key, lo=index + 1, key=_key)
            if index == len(rows):
                return resume_key
        return None


def _walk_grouped(cursor: Cursor, start: Position, upper: bytes, grouping: _Grouping) -> Steps:
    page = grouping.page
    step = STEP_FIRST
    while True:
        step = min(step, grouping.limit - page.count() + 1, SLICE_ROWS_MAX)
        rows = yield from _fetch(cursor, start, upper, step)
        resume_key = grouping.take(rows)
        if page.is_truncated or len(rows) < step:
            return page
        if resume_key is None:
            start = _after(rows[-1])
            step *= 4
        elif resume_key >= upper:
            return page
        else:
            start = Position(resume_key)
            step = max(STEP_MIN, step // 4)
        yield


def _after(row: Row) -> Position:
    """Return the scan position just after a listing row. The row's last column orders the versions or uploads of one key."""
    return Position(row[0], row[-1])


def _common_prefix(key: bytes, prefix: bytes, delimiter: bytes) -> bytes | None:
    if not delimiter or not key.startswith(prefix):
        return None
    at = key.find(delimiter, len(prefix))
    return None if at < 0 else key[: at + len(delimiter)]


def _key(row: Row) -> bytes:
    return row[0]  # type: ignore[no-any-return]
