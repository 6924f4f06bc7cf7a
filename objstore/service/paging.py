"""Schedules the page of a listing, whose cost is known only afterwards."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

from objstore.model.limits import KIB
from objstore.scheduling.costs import ROW_S, ROWS_PER_REQUEST
from objstore.scheduling.ticket import CURRENT

__all__ = ["last_key", "scheduled_page"]

P = TypeVar("P")

_SHORT_ROWS: Final = 32
_ROW_BYTES: Final = 1 * KIB
"""One entry with a short key, as a row and as XML."""
_KEY_TIMES: Final = 4
"""A key is held as it is, and URL-encoded in the response."""


async def scheduled_page(
    read: Callable[[int], Awaitable[P]], limit: int, keys: Callable[[P], tuple[int, bytes]]
) -> P:
    """Return `read(limit)`. `keys` gives the number of entries in a page, and a typical key.

    Most listings ask for 1,000 entries and find a few. So a listing tries a short page before it waits behind large requests.
    """
    if limit <= _SHORT_ROWS:
        return await read(limit)
    ticket = CURRENT.get()
    if ticket.has_large_ahead:
        page = await read(_SHORT_ROWS)
        if keys(page)[0] < _SHORT_ROWS:
            return page
    await ticket.begin_large(limit * ROW_S)
    await ticket.reserve(limit * _ROW_BYTES)
    page = await read(limit)
    count, key = keys(page)
    ticket.charge((count - limit) * ROW_S)
    await ticket.reserve(count * (_ROW_BYTES + _KEY_TIMES * len(key)))
    await ticket.obey(count // ROWS_PER_REQUEST)
    return page


def last_key(rows: Sequence[Sequence[object]], prefixes: Sequence[bytes]) -> tuple[int, bytes]:
    """Describe a page whose rows begin with their key."""
    last = rows[-1][0] if rows else b"".join(prefixes[-1:])
    return len(rows) + len(prefixes), last if isinstance(last, bytes) else b""
