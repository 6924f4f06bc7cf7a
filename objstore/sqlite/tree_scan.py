"""A scan of a `WITHOUT ROWID` table in the order of its pages in the file.

With unordered keys, neighboring pages of a table lie anywhere in the file, so a query seeks for each of them. A scan instead
reads the B-tree level by level, and each level in ascending page order. That costs about three sequential passes over the file.
Queries in page order would not do: an eighth of the pages are interior pages, which do not fit a small cache either.

A scan never guesses. For a page that has changed, cannot be read or cannot be parsed, it reports the page's key range as a `Gap`,
which the caller reads with a query. With a `PageWatch`, each row that existed when the scan began is either returned or in a gap.

The table's first two columns must be an integer and a blob. Together, they are called its key here.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, Generic, NamedTuple, TypeAlias, TypeVar

import apsw

from objstore.sqlite.btree_pages import PARSE_ERRORS, Cell, Layout, Row, parse_page
from objstore.sqlite.direct_page_reads import PageFile

__all__ = ["FIRST_KEY", "LAST_KEY", "Found", "Gap", "Key", "Subtree", "TreeScan", "Wanted"]

T = TypeVar("T")

Key: TypeAlias = tuple[int, bytes]
FIRST_KEY: Final[Key] = (-(2**63), b"")
LAST_KEY: Final[Key] = (2**63, b"")

_DEPTH_MAX: Final = 20
"""SQLite's own limit. Only damage can make a tree deeper."""
_REGION_SHIFT: Final = 14
_ROOT: Final = (
    "SELECT rootpage, (SELECT count(*) FROM pragma_table_info(?1)) FROM sqlite_schema WHERE name=?1"
)


class Gap(NamedTuple):
    """A range of keys, including both ends, whose rows the scan may not return."""

    low: Key
    high: Key


class Subtree(NamedTuple):
    """A page, and the range of the keys in and below it."""

    page: int
    low: Key
    high: Key


@dataclass(frozen=True)
class Wanted(Generic[T]):
    """Which rows a scan returns, and in which form."""

    overlaps: Callable[[Key, Key], bool]
    """Whether a range has wanted keys. Rows with other keys can still be returned."""
    selects: Callable[[Layout], bool]
    decode: Callable[[Row], T]
    """If it raises `ValueError`, the row's page is a gap."""


Found: TypeAlias = list[T] | Gap
"""The selected rows of one page, or a gap."""

_Level: TypeAlias = dict[int, "array[int]"]
"""The pages of one level by region of the file. Each number has the page in its upper 32 bits, and its parent in the others."""


class _Page(NamedTuple, Generic[T]):
    rows: list[T]
    children: list[int]
    separators: list[Key]


class TreeScan(Generic[T]):
    """Reads one table. Its generators block, and yield after each page. They may be continued with another connection."""

    def __init__(
        self, connection: apsw.Connection, file: PageFile, table: str, wanted: Wanted[T]
    ) -> None:
        self._file = file
        self._wanted = wanted
        root, self._columns_count = connection.execute(_ROOT, (table,)).get
        self.root = Subtree(root, FIRST_KEY, LAST_KEY)

    def split(
        self, subtrees: Sequence[Subtree], count: int
    ) -> Generator[Found[T], None, list[Subtree]]:
        """Read levels until there are `count` subtrees, and return those in key order. Fewer remain if leaves come first."""
        for _ in range(_DEPTH_MAX):
            if len(subtrees) >= count:
                break
            by_page, below, has_leaves = {one.page: one for one in subtrees}, [], False
            for number, page in self._read(sorted(by_page)):
                _, low, high = by_page[number]
                if page is None:
                    yield Gap(low, high)
                elif page.children:
                    below += self._children(page, low, high)
                    yield page.rows
                else:
                    has_leaves = True
                    break
            if has_leaves:
                break
            subtrees = sorted(below, key=lambda one: one[1:])
        return list(subtrees)

    def scan(self, subtrees: Sequence[Subtree]) -> Iterator[Found[T]]:
        """Read all pages of the subtrees. It takes 8 bytes of memory for each."""
        tops = {one.page: one for one in subtrees}
        levels: list[_Level] = [defaultdict(lambda: array("Q"))]
        for number in tops:
            levels[0][number >> _REGION_SHIFT].append(number << 32)
        reported: set[int] = set()
        while level := levels[-1]:
            below: _Level = defaultdict(lambda: array("Q"))
            for region in sorted(level):
                level[region] = array("Q", sorted(level[region]))
                for number, page in self._read(sorted({entry >> 32 for entry in level[region]})):
                    if page is None or len(levels) > _DEPTH_MAX:
                        yield self._gap(number, levels, tops, reported) or []
                        continue
                    for child, _, _ in self._children(page, FIRST_KEY, LAST_KEY):
                        below[child >> _REGION_SHIFT].append(child << 32 | number)
                    yield page.rows
            levels.append(below)

    def _children(self, page: _Page[T], low: Key, high: Key) -> list[Subtree]:
        if not page.children:
            return []
        bounds = [low, *page.separators, high]
        every = map(Subtree, page.children, bounds, bounds[1:])
        return [one for one in every if self._wanted.overlaps(one.low, one.high)]

    def _gap(
        self, number: int, levels: Sequence[_Level], tops: dict[int, Subtree], reported: set[int]
    ) -> Gap | None:
        """Find the key range of a page in its ancestors. If one has changed too, take its range, unless that was reported."""
        path = [number]
        for level in levels[:0:-1]:
            entries = level[path[-1] >> _REGION_SHIFT]
            path.append(entries[bisect_left(entries, path[-1] << 32)] & 0xFFFF_FFFF)
        if not reported.isdisjoint(path):
            return None
        low: Key | None = None
        high: Key | None = None
        for child, parent in pairwise(path):
            ((_, page),) = self._read([parent])
            if page is None or child not in page.children:
                low = high = None
                reported.add(parent)
                continue
            at = page.children.index(child)
            low = low or (page.separators[at - 1] if at else None)
            high = high or (page.separators[at] if at < len(page.separators) else None)
            if low and high:
                break
        return Gap(low or tops[path[-1]].low, high or tops[path[-1]].high)

    def _read(self, numbers: Sequence[int]) -> Iterator[tuple[int, _Page[T] | None]]:
        for run in self._file.runs(numbers):
            contents = self._file.read(run)
            for number in run:
                try:
                    page = self._parse(number, contents.get(number, b""))
                except PARSE_ERRORS:
                    page = None
                yield number, page

    def _parse(self, number: int, data: bytes) -> _Page[T]:
        cells, children = parse_page(data, self._columns_count)
        if not cells and (children or number != self.root.page):
            raise ValueError("only the root can be empty")
        selected = (cell for cell in cells if self._wanted.selects(cell.layout))
        rows = [self._wanted.decode(self._row(data, cell, -1)) for cell in selected]
        separators = []
        for cell in cells if children else ():
            row = self._row(data, cell, 2)
            owner, key = row.value(0), row.value(1)
            if not (isinstance(owner, int) and isinstance(key, bytes)):
                raise ValueError("not a key of this table")  # noqa: TRY004 - one of `PARSE_ERRORS`
            separators.append((owner, key))
        if separators != sorted(separators):
            raise ValueError("the keys are out of order")
        return _Page(rows, children, separators)

    def _row(self, data: bytes, cell: Cell, columns_count: int) -> Row:
        """Return a row with at least its first columns; -1 stands for all."""
        layout, start, local_bytes, following = cell
        if local_bytes >= (size := layout.offsets[columns_count]):
            return Row(layout, data, start)
        content, seen = data[start : start + local_bytes], set()
        while len(content) < size:
            page = self._file.read([following]).get(following, b"")
            if following in seen or not any(page):  # A page that was freed may have become a hole.
                raise ValueError("an overflow page is missing")
            seen.add(following)
            following, content = int.from_bytes(page[:4], "big"), content + page[4:]
        return Row(layout, content, 0)
