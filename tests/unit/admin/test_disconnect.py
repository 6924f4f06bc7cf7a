"""Work that takes long ends with the interest in it."""

from __future__ import annotations

import asyncio

import pytest

from objstore.admin.api import until_disconnect
from objstore.model.errors import ClientDisconnected


def test_a_search_ends_when_its_page_is_left() -> None:
    """Somebody types, and each letter starts another search through a million names."""
    left = asyncio.Event()
    ended = []

    async def receive():
        await left.wait()
        return {"type": "http.disconnect", "cause": "gone"}

    async def work():
        try:
            left.set()
            await asyncio.Event().wait()
        finally:
            ended.append(1)

    with pytest.raises(ClientDisconnected):
        asyncio.run(until_disconnect(receive, work))
    assert ended == [1]


def test_what_the_work_returns_or_raises_comes_back_as_it_is() -> None:
    """A refusal inside a group of errors would become a 500."""

    async def receive():
        await asyncio.Event().wait()

    async def work():
        return 1

    async def failing():
        raise KeyError("x")

    assert asyncio.run(until_disconnect(receive, work)) == 1
    with pytest.raises(KeyError):
        asyncio.run(until_disconnect(receive, failing))
