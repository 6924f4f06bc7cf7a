"""The thread pool of drives: results, errors, cancellation and its limit."""

from __future__ import annotations

import asyncio
import threading

import pytest

from objstore.runtime.threads import ThreadCall, Threads


def submit(threads, work, on_end=None):
    call = ThreadCall(work, on_end)
    threads.submit(call)
    return call.future


def test_pool_returns_results_and_errors_from_a_bounded_number_of_threads():
    async def story():
        threads = Threads(2, "test")
        used = await asyncio.gather(*(submit(threads, threading.current_thread) for _ in range(20)))
        assert len(set(used)) <= 2
        with pytest.raises(ZeroDivisionError):
            await submit(threads, lambda: 1 // 0)
        threads.close(cancels=False)
        return set(used)

    for thread in asyncio.run(story()):
        thread.join(60)
        assert not thread.is_alive()


def test_blocked_call_does_not_delay_the_next_one():
    async def story():
        threads, gate = Threads(2, "test"), threading.Event()
        await submit(threads, int)
        blocked = submit(threads, lambda: gate.wait(60))
        await submit(threads, gate.set)
        assert await blocked

    asyncio.run(story())


def test_cancelled_call_is_skipped_but_its_end_callback_runs():
    async def story():
        threads, gate, ran, ended = Threads(1, "test"), threading.Event(), [], []
        submit(threads, gate.wait)
        submit(threads, lambda: ran.append(1), ended.append).cancel()
        gate.set()
        await submit(threads, int)
        assert (len(ran), len(ended)) == (0, 1)

    asyncio.run(story())


@pytest.mark.parametrize("cancels", [False, True])
def test_close_runs_or_cancels_queued_calls(cancels):
    async def story():
        threads, started, gate = Threads(1, "test"), threading.Event(), threading.Event()
        submit(threads, lambda: started.set() or gate.wait())
        started.wait()
        queued = submit(threads, int)
        threads.close(cancels=cancels)
        gate.set()
        await asyncio.wait([queued])
        assert queued.cancelled() == cancels

    asyncio.run(story())


def test_calls_wait_if_no_further_thread_can_start(monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    async def story():
        threads, gate = Threads(4, "test"), threading.Event()
        submit(threads, gate.wait)
        monkeypatch.setattr(threading.Thread, "start", refuse)
        queued = submit(threads, int)
        gate.set()
        assert await queued == 0
        with pytest.raises(RuntimeError):
            submit(Threads(1, "test"), int)

    asyncio.run(story())
