"""The heartbeat file, which stands in for a drive's lock."""

from __future__ import annotations

from contextlib import ExitStack
from queue import SimpleQueue

import pytest

from objstore.drive_management.startup.read_only import is_in_use
from objstore.storage.heartbeat_file import Heartbeat, clear_heartbeat, is_beating
from objstore.storage.layout import HEARTBEAT_NAME, format_drive
from tests.kit.waiting import wait_until


@pytest.fixture
def formatted(tmp_path, identity):
    format_drive(tmp_path, identity)
    return tmp_path


def test_a_running_process_keeps_others_out(formatted, set_timeouts):
    set_timeouts(heartbeat_s=100)
    with ExitStack() as stack:
        stack.callback(Heartbeat(formatted, print).stop)
        assert is_in_use(formatted)
        assert not clear_heartbeat(formatted)
        with pytest.raises(FileExistsError):
            Heartbeat(formatted, print)
    assert not is_in_use(formatted)


def test_the_file_of_a_killed_process_is_removed(formatted, set_timeouts):
    set_timeouts(heartbeat_s=0.1)
    (formatted / HEARTBEAT_NAME).write_text("0123456789abcdef 000000000007\n")
    assert not is_beating(formatted)
    assert clear_heartbeat(formatted)
    assert not (formatted / HEARTBEAT_NAME).exists()


def test_a_process_notices_that_another_has_taken_over(formatted):
    causes = SimpleQueue()
    heartbeat = Heartbeat(formatted, causes.put)
    (other := formatted / "other").write_text("of another process")
    other.replace(formatted / HEARTBEAT_NAME)
    assert "another process" in causes.get()
    heartbeat.stop()
    assert (formatted / HEARTBEAT_NAME).read_text() == "of another process"


def test_a_deleted_file_comes_back(formatted, set_timeouts):
    set_timeouts(heartbeat_s=100)
    causes = []
    heartbeat = Heartbeat(formatted, causes.append)
    (formatted / HEARTBEAT_NAME).unlink()
    wait_until((formatted / HEARTBEAT_NAME).exists)
    heartbeat.stop()
    assert causes == []


def test_a_file_that_is_missing_after_a_pause_counts_as_a_takeover(formatted, set_timeouts):
    """Another process may have opened the drive, changed it and exited."""
    set_timeouts(heartbeat_s=0.0)
    causes = SimpleQueue()
    heartbeat = Heartbeat(formatted, causes.put)
    (formatted / HEARTBEAT_NAME).unlink()
    assert "another process" in causes.get()
    heartbeat.stop()
