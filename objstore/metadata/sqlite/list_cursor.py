"""Reading one listing page from one catalog file."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from objstore.metadata.listing import Cursor, Page, Position, Row, walk
from objstore.metadata.sqlite.reader import CatalogReader

__all__ = ["PartitionsCursor", "Scan", "read_page", "version_rows"]

SCANS_PER_TURN: Final = 8
"""The number of database scans that a listing of cached rows runs before it yields."""

Scan = Callable[[CatalogReader, Sequence[int], Position, bytes, int], Sequence[Row]]


class PartitionsCursor:
    """A listing cursor (`objstore.metadata.listing`) over the bucket partitions that are in one file."""

    def __init__(self, scan: Scan, reader: CatalogReader, numbers: Sequence[int]) -> None:
        self.scan = partial(scan, reader, numbers)
        self.rows_max = reader.scan_rows_max
        self.reader, self.numbers = reader, numbers

    def horizon(self, key: bytes, upper: bytes, rows: int) -> bytes:  # noqa: ARG002 - the `Cursor` interface
        return upper


async def read_page(
    cursor: Cursor, start: Position, prefix: bytes, delimiter: bytes, limit: int
) -> Page:
    """Build a listing page, yielding between scans."""
    steps = walk(cursor, start, prefix=prefix, delimiter=delimiter, limit=limit)
    count = 0
    while True:
        try:
            next(steps)
        except StopIteration as done:
            page: Page = done.value
            return page
        count += 1
        if cursor.rows_max or count % SCANS_PER_TURN == 0:
            await asyncio.sleep(0)


def version_rows(rows: Sequence[Row], inside: bytes | None) -> list[Any]:
    """Convert scanned rows to `VersionRow`s, and flag the first row of each object key as its latest version.

    `inside` is a key whose latest version was on an earlier page, so none of its rows is flagged.
    """
    shaped = []
    previous = inside
    for row in rows:
        key = row[0]
        shaped.append((*row[:9], key != previous, bool(row[9])))
        previous = key
    return shaped
