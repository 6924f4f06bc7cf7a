"""Supervised tasks end before their caller continues, and their failures are never lost."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import inf

import pytest
from structlog.testing import capture_logs

from objstore.runtime import tasks
from objstore.runtime.tasks import (
    SUPERVISOR,
    TaskScope,
    TaskSupervisor,
    background,
    gather,
    shielded,
    supervised,
    supervised_thread,
)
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


def test_a_quiet_loop_runs_after_each_change_and_at_most_once_per_tick():
    async def scenario():
        loop, changes, times = asyncio.get_running_loop(), tasks.Changes(), []
        pacer = tasks.Pacer(changes)
        for at_s in (3.2, 3.25, 3.26):  # The later ones come during a round.
            loop.call_at(at_s, changes.notify)
        for is_quiet in (False, True, True, True):
            await pacer.pause(0.5, is_quiet=is_quiet)
            times.append(round(loop.time(), 6))
            await asyncio.sleep(0.1)
        return times

    assert run_in_virtual_time(scenario()) == [0.5, 3.2, 3.5, tasks.QUIET_S]


def test_waiting_for_an_event_ends_by_timeout_by_cancellation_or_when_it_is_set():
    async def scenario(event):
        assert not await tasks.wait_for_event(event, 1)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(tasks.wait_for_event(event, 5), 1)
        asyncio.get_running_loop().call_later(1, event.set)
        assert await tasks.wait_for_event(event, 5)
        assert await tasks.wait_for_event(event, 0)
        assert "waiters" not in repr(event)

    run_in_virtual_time(scenario(asyncio.Event()))
    run_in_virtual_time(scenario(timed := tasks.TimedEvent()))
    assert not timed._timed


def serving(*fatal):
    """Give the current task the supervisor of a node that has started."""
    supervisor = TaskSupervisor(*fatal)
    supervisor.restarts_max = inf
    SUPERVISOR.set(supervisor)
    return supervisor


async def await_cancelled_future():
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    await future


@pytest.mark.parametrize("ending", [fail, await_cancelled_future, lambda: asyncio.sleep(0)])
def test_a_loop_that_ends_is_restarted_with_backoff_and_reported_until_it_recovers(ending):
    starts = []

    async def loop():
        starts.append(asyncio.get_running_loop().time())
        await (ending() if len(starts) <= 4 else forever())

    async def scenario():
        supervisor = serving()
        async with TaskScope("some_event").add(loop, name="poller"):
            await asyncio.sleep(0.2)
            assert supervisor.problem() == ""
            await asyncio.sleep(5)
            assert "poller" in supervisor.problem()
            await asyncio.sleep(10)
            assert supervisor.problem() == ""
        return supervisor.failures

    with capture_logs() as logs:
        assert run_in_virtual_time(scenario()) == {"poller": 4}
    assert [at - starts[0] for at in starts] == pytest.approx([0, 0.1, 0.3, 0.7, 1.5], abs=0.01)
    assert [(log["event"], log["task"]) for log in logs] == [("some_event", "poller")] * 4


def test_a_slow_loop_that_fails_in_every_round_stays_reported():
    async def loop():
        await asyncio.sleep(30)
        raise KeyError

    async def scenario():
        supervisor = serving()
        async with supervised(loop):
            await asyncio.sleep(100)
            for _ in range(200):
                await asyncio.sleep(1)
                assert supervisor.problem()
        assert supervisor.problem() == ""

    run_in_virtual_time(scenario())


@pytest.mark.parametrize(("fatal", "limit", "runs"), [((KeyError,), None, 1), ((), 2, 3)])
def test_a_failure_that_is_not_restarted_ends_the_block(fatal, limit, runs):
    started = []

    async def loop():
        started.append(True)
        raise KeyError

    async def scenario():
        serving(*fatal)
        with pytest.raises(ExceptionGroup) as caught:
            async with supervised(loop, restarts_max=limit):
                await forever()
        assert caught.group_contains(KeyError)
        assert not asyncio.current_task().cancelling()

    run_in_virtual_time(scenario())
    assert len(started) == runs


def test_a_loop_that_returns_before_the_node_serves_ends_the_block():
    async def scenario():
        async with supervised(lambda: asyncio.sleep(0)):
            await forever()

    with pytest.raises(ExceptionGroup):
        run_in_virtual_time(scenario())


def test_a_failure_just_before_the_end_of_the_block_is_raised():
    async def scenario():
        async with background(fail):
            await asyncio.sleep(0)

    with pytest.raises(ExceptionGroup):
        asyncio.run(scenario())


def test_an_ended_scope_restarts_nothing_until_it_begins():
    async def scenario():
        supervisor = serving()
        async with supervised(fail) as scope:
            await asyncio.sleep(0.05)
            await scope.end()
            await asyncio.sleep(60)
            assert supervisor.failures == {"fail": 1}
            scope.begin()
            await asyncio.sleep(0.05)
        scope.begin()
        await asyncio.sleep(60)
        assert supervisor.failures == {"fail": 2}

    run_in_virtual_time(scenario())


def test_a_dead_thread_is_reported_without_its_directory():
    async def scenario():
        supervisor = serving()
        thread = supervised_thread(lambda: 1 / 0, "writer private-directory")
        thread.start()
        thread.join()
        return supervisor.problem()

    assert ": writer;" in asyncio.run(scenario())
