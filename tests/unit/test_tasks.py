"""Background loops end with their block, and their failures are never lost."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from objstore import tasks
from objstore.tasks import background


async def forever():
    await asyncio.Event().wait()


def test_an_error_of_the_block_is_not_wrapped():
    async def scenario():
        async with background(forever):
            raise KeyError

    with pytest.raises(KeyError):
        asyncio.run(scenario())


def test_a_failing_loop_cancels_the_block():
    async def fail():
        raise KeyError

    async def scenario():
        async with background(fail, forever):
            await forever()

    with pytest.raises(ExceptionGroup) as caught:
        asyncio.run(scenario())
    assert caught.group_contains(KeyError)


def test_a_loop_that_misses_one_cancellation_still_ends(monkeypatch):
    monkeypatch.setattr(tasks, "_CANCEL_AGAIN_S", 0.0)

    async def stubborn():
        with suppress(asyncio.CancelledError):
            await forever()
        await forever()

    async def scenario():
        async with background(stubborn):
            await asyncio.sleep(0)
        return len(asyncio.all_tasks())

    assert asyncio.run(scenario()) == 1
