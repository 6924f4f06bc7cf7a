"""Parsing of the pages of a `WITHOUT ROWID` table (https://sqlite.org/fileformat2.html#b_tree_pages). Pure.

Such a table has rows in its interior pages too: each cell is a whole row, which separates two children.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Any, Final, NamedTuple

__all__ = ["PARSE_ERRORS", "Cell", "Layout", "Row", "children_of", "parse_page"]

PARSE_ERRORS: Final = (ValueError, IndexError, struct.error)

_INTERIOR: Final = 0x02
_ROWID_INTERIOR: Final = 0x05
_LEAF: Final = 0x0A
_FIXED_BYTES: Final = (0, 1, 2, 3, 4, 6, 8, 8, 0, 0)
"""The size of a value of each serial type below 10."""
_ZERO: Final = 8
_FLOAT: Final = 7
_FIRST_BLOB: Final = 12
_MORE: Final = 0x80


class Layout(NamedTuple):
    """What the header of a row says. Many rows have the same."""

    types: tuple[int, ...]
    """The serial type of each column; 0 is NULL."""
    offsets: tuple[int, ...]
    """Where each value starts, and then the size of the row."""


class Row(NamedTuple):
    """A row that begins at `start` in `data`."""

    layout: Layout
    data: bytes
    start: int

    def value(self, column: int) -> Any:
        """Return a value. Text is returned as bytes. Raises `ValueError` for a floating-point number."""
        (types, offsets), data, start = self
        kind, content = types[column], data[start + offsets[column] : start + offsets[column + 1]]
        if kind >= _FIRST_BLOB:
            return content
        if kind == _FLOAT:
            raise ValueError("unexpected type")
        if kind >= _ZERO:
            return kind - _ZERO
        return int.from_bytes(content, "big", signed=True) if kind else None


class Cell(NamedTuple):
    """A row in its page. If `overflow` is not 0, only `local_bytes` are in the page, and the rest begins in that one."""

    layout: Layout
    start: int
    local_bytes: int
    overflow: int


def children_of(data: bytes) -> list[int]:
    """Return the children of a page of any B-tree, in key order. Raises one of `PARSE_ERRORS`."""
    if data[0] not in {_INTERIOR, _ROWID_INTERIOR}:
        return []
    pointers = struct.unpack_from(f">{int.from_bytes(data[3:5], 'big')}H", data, 12)
    return [int.from_bytes(data[at : at + 4], "big") for at in (*pointers, 8)]


def parse_page(data: bytes, columns_count: int) -> tuple[list[Cell], list[int]]:
    """Return the cells of a page and its children, in key order. Raises one of `PARSE_ERRORS` if it is not of such a table."""
    if data[0] not in {_INTERIOR, _LEAF}:
        raise ValueError("not a page of an index B-tree")
    is_leaf, page_bytes = data[0] == _LEAF, len(data)
    count = int.from_bytes(data[3:5], "big")
    local_max = (page_bytes - 12) * 64 // 255 - 23
    cells = []
    for pointer in struct.unpack_from(f">{count}H", data, 8 if is_leaf else 12):
        size, start = _varint(data, pointer if is_leaf else pointer + 4)
        layout = _layout(data[start : start + data[start]])
        local, overflow = size, 0
        if size > local_max:
            least = (page_bytes - 12) * 32 // 255 - 23
            local = least + (size - least) % (page_bytes - 4)
            local = local if local <= local_max else least
            (overflow,) = struct.unpack_from(">I", data, start + local)
        is_whole = start + local <= page_bytes and (local == size or overflow)
        if not is_whole or layout.offsets[-1] != size or len(layout.types) != columns_count:
            raise ValueError("not a row of this table")
        cells.append(Cell(layout, start, local, overflow))
    return cells, children_of(data)


@lru_cache(maxsize=2048)
def _layout(header: bytes) -> Layout:
    if header[0] >= _MORE:
        raise ValueError("the header is too long")
    types, offsets, at = [], [len(header)], 1
    while at < len(header):
        kind, at = _varint(header, at)
        types.append(kind)
        size = (kind - _FIRST_BLOB) // 2 if kind >= _FIRST_BLOB else _FIXED_BYTES[kind]
        offsets.append(offsets[-1] + size)
    return Layout(tuple(types), tuple(offsets))


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """Return a number of up to 56 bits, and the position after it."""
    value = 0
    while (byte := data[at]) >= _MORE:
        value, at = (value | byte - _MORE) << 7, at + 1
        if value >> 56:
            raise ValueError("the number is too large")
    return value | byte, at + 1
