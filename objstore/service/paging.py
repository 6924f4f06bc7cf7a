"""Schedules the page of a listing, whose cost is known only afterwards."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from objstore.model.limits import KIB
from objstore.scheduling.costs import ROW_S, ROWS_PER_REQUEST
from objstore.scheduling.ticket import CURRENT
from objstore.service.ports import Call

__all__ = ["scheduled_page"]

P = TypeVar("P")

_SHORT_ROWS: Final = 32
_ROW_BYTES: Final = 1 * KIB
"""One entry with a short key, as a row and as XML."""


async def scheduled_page(
    call: Call, read: Callable[[int], Awaitable[P]], limit: int, count: Callable[[P], int]
) -> P:
    """Return `read(limit)`. `count` gives the number of entries in a page.

    Most listings ask for 1,000 entries and find a few. So a listing tries a short page before it waits behind transfers.
    """
    if limit <= _SHORT_ROWS:
        return await read(limit)
    ticket = CURRENT.get()
    if ticket.would_wait_behind_others(limit * ROW_S):
        page = await read(_SHORT_ROWS)
        if count(page) < _SHORT_ROWS:
            return page
    if await ticket.begin(limit * ROW_S, limit * _ROW_BYTES, is_large=True):
        await call.permission.renew()
    page = await read(limit)
    ticket.charge((count(page) - limit) * ROW_S)
    await ticket.throttle(count(page) // ROWS_PER_REQUEST)
    return page
