"""Threads under a limit of processes: enough of them, or a start that says what to raise."""

from __future__ import annotations

import threading
from concurrent.futures import wait

import pytest

from objstore.model.startup import StartupError
from objstore.operating_system.machine import ThreadPool
from objstore.server.process.resource_limits import require_threads


@pytest.fixture
def allow(monkeypatch):
    """Let this process start so many further threads, as a container's limit does."""
    start = threading.Thread.start

    def allow(count):
        def limited(thread):
            nonlocal count
            if not count:
                raise RuntimeError("can't start new thread")
            count -= 1
            start(thread)

        monkeypatch.setattr(threading.Thread, "start", limited)

    return allow


def test_work_waits_for_the_threads_that_there_are(allow):
    """Uploads and downloads failed with 500 where a container allows few processes."""
    allow(1)
    with ThreadPool(4) as pool:
        done, _ = wait([pool.submit(int, number) for number in range(20)])
        assert {future.result() for future in done} == set(range(20))
        allow(0)
        with ThreadPool(1) as empty, pytest.raises(RuntimeError):
            empty.submit(int)


def test_a_start_without_enough_threads_is_refused(allow):
    """It ended in a traceback in the middle of its work."""
    allow(30)
    require_threads(3)
    with pytest.raises(StartupError, match="only 13 threads, and needs 17") as told:
        require_threads(3)
    assert "--pids-limit" in told.value.next_step
