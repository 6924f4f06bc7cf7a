"""The scrub's decisions: the schedule, the throttle, which replica has diverged, and which files may be discarded."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.integrity.scrub.calls import CatalogFile, PartitionSummary, RowSlice
from objstore.integrity.scrub.nodes import Survey
from objstore.integrity.scrub.replacement import replaceable
from objstore.integrity.scrub.replicas import diverged
from objstore.integrity.scrub.state import PassRecord, ScrubState
from objstore.integrity.scrub.throttle import pause_after

DAY_S = 86_400
DAY_MS = 1000 * DAY_S


@pytest.mark.parametrize(
    ("result", "due_day"), [("complete", 114), ("cancelled", 103), ("incomplete", 103)]
)
def test_only_a_complete_pass_postpones_the_next_by_the_interval(result, due_day):
    state = ScrubState()
    state.start(100 * DAY_MS)
    assert state.due(101 * DAY_MS, 14 * DAY_S) is None
    state.finish(102 * DAY_MS, result)
    assert state.due(102 * DAY_MS, 14 * DAY_S) == due_day * DAY_MS
    assert state.last_complete == 102 * DAY_MS * (result == "complete")
    assert state.due(DAY_MS, 14 * DAY_S) == DAY_MS, "the pass ran while the clock was ahead"
    assert state.is_overdue(130 * DAY_MS, 14 * DAY_S) == (result != "complete")
    assert not state.is_overdue(999 * DAY_MS, 0)


def test_the_pause_keeps_both_the_duty_cycle_and_the_rate():
    assert pause_after(0.1, 0, rate_bytes=100, is_busy=True) == pytest.approx(1.9)
    assert pause_after(0.1, 0, rate_bytes=100, is_busy=False) == pytest.approx(0.1)
    assert pause_after(0.1, 300, rate_bytes=100, is_busy=True) == pytest.approx(2.9)
    assert pause_after(3600, 0, rate_bytes=100, is_busy=True) < 100


@pytest.mark.parametrize(
    ("replicas", "expected"),
    [
        ("x5 x5 x5", ""),
        ("x5 y5 x5", "b"),
        ("x5 y5 x6", "b"),
        ("x5 y4 x5", ""),
        ("x5 y6 z7", ""),
        ("x5 y5", "ab"),
    ],
)
def test_only_replicas_at_the_same_index_can_diverge(replicas, expected):
    slices = {
        drive: RowSlice(digest=digest.encode(), applied=int(applied))
        for drive, (digest, applied) in zip("abc", replicas.split(), strict=False)
    }
    assert diverged(slices) == list(expected)


@pytest.mark.parametrize(
    ("fields", "applied", "expected"),
    [
        ({"damaged": {"a": [1], "b": [1]}}, "555", "ab"),
        ({"damaged": {"a": [1], "b": [1], "c": [1]}}, "555", ""),
        ({"damaged": {"a": [-1], "b": [-1], "c": [-1]}}, "555", "ab"),
        ({"damaged": {"a": [1], "b": [1]}, "unverified": ["c"]}, "555", ""),
        ({"damaged": {"a": [1], "b": [1]}}, "550", ""),
        ({"damaged": {"a": [2]}, "lost_partitions": [1]}, "555", ""),
    ],
)
def test_the_last_intact_replica_of_a_partition_is_never_discarded(fields, applied, expected):
    files = {
        drive: CatalogFile(path=drive, partitions={1: PartitionSummary(int(index), True, 0, 0)})
        for drive, index in zip("abc", applied, strict=True)
    }
    survey = Survey(files, SimpleNamespace(homes=lambda _partition: tuple("abc")), {})
    assert replaceable(survey, PassRecord(1, 0, **fields)) == list(expected)
