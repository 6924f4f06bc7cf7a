"""Supervised tasks end before their caller continues, and their failures are never lost."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from objstore import tasks
from objstore.tasks import background, gather, shielded
from tests.kit.fakes.virtual_time import run_in_virtual_time


async def forever():
    await asyncio.Event().wait()


async def fail():
    raise KeyError


def test_an_error_of_the_block_is_not_wrapped():
    async def scenario():
        async with background(forever):
            raise KeyError

    with pytest.raises(KeyError):
        asyncio.run(scenario())


def test_a_failing_loop_cancels_the_block():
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


def test_gather_results_keep_the_order_of_the_calls():
    async def scenario():
        turns = [asyncio.Event() for _ in range(4)]
        turns[3].set()

        async def work(number):
            await turns[number].wait()
            turns[number - 1].set()
            return number

        return await gather(map(work, range(4))), await gather([])

    assert asyncio.run(scenario()) == ([0, 1, 2, 3], [])


def test_gather_first_error_ends_the_others():
    async def scenario():
        with pytest.raises(KeyError):
            await gather([forever(), fail(), fail()])
        return len(asyncio.all_tasks()), asyncio.current_task().cancelling()

    assert asyncio.run(scenario()) == (1, 0)


def test_gather_without_cancel_on_error_finishes_the_others():
    finished = []

    async def slow():
        await asyncio.sleep(0.01)
        finished.append(True)

    with pytest.raises(KeyError):
        asyncio.run(gather([fail(), slow()], cancel_on_error=False))
    assert finished


def test_shielded_cleanup_in_a_gathered_loop_survives_repeated_cancellation(monkeypatch):
    monkeypatch.setattr(tasks, "_CANCEL_AGAIN_S", 0.0)
    finished = []

    async def clean_up():
        await asyncio.sleep(0.02)
        finished.append(True)

    async def loop():
        try:
            await forever()
        finally:
            await shielded(clean_up())

    async def scenario():
        async with background(lambda: gather([loop(), loop()])):
            await asyncio.sleep(0.01)
        return len(asyncio.all_tasks())

    assert asyncio.run(scenario()) == 1
    assert finished == [True, True]


def test_shielded_timeout_cancels_the_work_without_an_error():
    async def scenario():
        await shielded(forever(), timeout_s=0.01)
        return len(asyncio.all_tasks())

    assert asyncio.run(scenario()) == 1


def test_shielded_error_is_raised():
    with pytest.raises(KeyError):
        asyncio.run(shielded(fail()))


def test_shielded_delays_the_timeout_of_its_caller():
    async def scenario():
        async with asyncio.timeout(0):
            await shielded(asyncio.sleep(0.01))

    with pytest.raises(TimeoutError):
        asyncio.run(scenario())


def test_periodic_loops_wake_together_whenever_they_started():
    async def wakeups(start_s, period_s):
        await asyncio.sleep(start_s)
        times = []
        for _ in range(2):
            await asyncio.sleep(tasks.until_tick(period_s))
            times.append(round(asyncio.get_running_loop().time(), 6))
        return times

    loops = wakeups(0.13, 0.5), wakeups(0.41, 1.0), wakeups(0.4995, 0.5)
    assert run_in_virtual_time(gather(loops)) == [[0.5, 1.0], [1.0, 2.0], [1.0, 1.5]]
