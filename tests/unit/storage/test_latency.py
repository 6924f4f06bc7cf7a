"""Stall detection for drive operations."""

from __future__ import annotations

from objstore.storage.latency import Flow


def test_drive_without_pending_operations_is_not_stalled():
    flow = Flow()
    assert flow.stalled_s(100.0) == 0.0
    flow.begin(100.0)
    flow.end(101.0)
    assert flow.stalled_s(200.0) == 0.0


def test_stall_time_counts_from_the_first_pending_operation():
    flow = Flow()
    flow.begin(100.0)
    flow.begin(102.0)
    assert flow.stalled_s(103.0) == 3.0


def test_any_completed_operation_resets_the_drives_stall_time():
    """A drive with a long queue is slow, but not hung."""
    flow = Flow()
    for number in range(5):
        flow.begin(100.0 + number)
    flow.end(109.0)
    assert flow.stalled_s(109.5) == 0.5
    assert flow.pending == 4
