"""The progress of a thread, by the kernel's counters."""

from __future__ import annotations

import os
import threading
from queue import SimpleQueue

import pytest

from objstore.operating_system import machine
from objstore.sqlite.io_progress import ReadWaits, ThreadProgress
from tests.needs import require


@pytest.fixture
def reader(tmp_path):
    """A thread, and a function that lets it do one read."""
    orders, done = SimpleQueue(), SimpleQueue()
    descriptor = machine.open_file(tmp_path / "file", os.O_RDWR | os.O_CREAT)

    def work():
        while orders.get():
            done.put(machine.read_at(descriptor, 1, 0))

    thread = threading.Thread(target=work)
    thread.start()
    yield thread, lambda: (orders.put(True), done.get())
    orders.put(False)
    thread.join()
    os.close(descriptor)


def test_stall_is_counted_from_the_last_read_that_returned(reader, set_timeouts):
    require("proc")
    set_timeouts(stall_s=1.0)
    thread, read = reader
    read()
    progress = ThreadProgress(thread)
    assert [progress.stalled_s(100.0, now) for now in (100.5, 102.0)] == [0.0, 2.0]
    assert progress.excused_s == 0.0
    read()
    assert [progress.stalled_s(100.0, now) for now in (103.0, 105.0)] == [0.0, 2.0]
    assert progress.excused_s == 2.0
    assert progress.stalled_s(None, 106.0) == 0.0


def test_stall_is_the_whole_step_where_the_kernel_has_no_counters(reader, monkeypatch):
    monkeypatch.setattr(machine, "completed_transfers", lambda _thread: None)
    assert ThreadProgress(reader[0]).stalled_s(100.0, 102.0) == 2.0


@pytest.mark.parametrize(("blocks", "is_wait"), [((5, 5), False), ((5, 13), True)])
def test_time_without_the_cpu_is_a_wait_only_if_the_drive_was_read(
    tmp_path, monkeypatch, blocks, is_wait
):
    """A CPU limit of a container would otherwise look like a hard disk."""
    monkeypatch.setattr(machine, "reports_errors_at_sync", lambda _directory: False)
    monkeypatch.setattr(machine, "blocks_read", iter(blocks).__next__)
    waits = ReadWaits(tmp_path)
    waits.start()
    waits.started_at -= 10.0
    assert waits.exceeds(1.0) is is_wait
