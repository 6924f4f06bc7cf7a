"""The in-memory log, compared with brute-force reference implementations."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from objstore.consensus import Entry, Membership, ReplicaImage
from objstore.consensus.log import ReplicaLog
from objstore.model.errors import InvariantError


def entries(*epochs, first=1):
    return [Entry(epoch, i, b"xy") for i, epoch in enumerate(epochs, first)]


def log_of(*epochs, compacted=(0, 0)):
    return ReplicaLog(
        compacted_index=compacted[0],
        compacted_epoch=compacted[1],
        entries=entries(*epochs, first=compacted[0] + 1),
    )


def test_last_index_and_epoch_of_an_empty_log_are_those_of_the_last_compacted_entry():
    log = log_of(compacted=(7, 3))
    assert (log.last_index, log.last_epoch) == (7, 3)
    assert [log.epoch_at(index) for index in (6, 7, 8)] == [None, 3, None]


def test_append_with_a_gap_raises():
    """Rule 4."""
    with pytest.raises(InvariantError, match="contiguous"):
        log_of(1).append(entries(1, first=3))


def test_entries_loaded_from_disk_are_not_persisted_again():
    log = log_of(1, 1)
    assert not log.has_unemitted
    log.append(entries(2, first=3))
    assert log.has_unemitted
    assert log.emit() == (0, entries(2, first=3))
    assert log.emit() == (0, [])


def test_several_log_truncations_cause_one_disk_truncation_at_the_lowest_index():
    """The rows from there on must be deleted before new ones are written."""
    log = log_of(1, 1, 1)
    log.truncate_from(3)
    log.append(entries(2, first=3))
    log.truncate_from(2)
    assert log.has_unemitted
    assert log.emit() == (2, [])
    assert not log.has_unemitted


def test_truncation_of_unpersisted_entries_needs_no_disk_write():
    log = log_of(1)
    log.append(entries(2, 2, first=2))
    log.truncate_from(3)
    assert log.emit() == (0, entries(2, first=2))


def test_access_to_compacted_entries_raises():
    log = log_of(1, 1, 2)
    log.compact_to(2)
    log.compact_to(2)
    assert (log.compacted_index, log.size_bytes) == (2, 2)
    with pytest.raises(InvariantError, match="compacted"):
        log.between(1, 3)
    with pytest.raises(InvariantError, match="beyond the end"):
        log.between(2, 4)
    with pytest.raises(InvariantError, match="cannot be truncated"):
        log.truncate_from(2)
    with pytest.raises(InvariantError, match="not in the log"):
        log.compact_to(1)


def test_compaction_of_unpersisted_entries_raises():
    """They are not on disk yet and would be lost."""
    log = log_of(1)
    log.append(entries(2, first=2))
    with pytest.raises(InvariantError, match="handed out"):
        log.compact_to(2)


def test_restore_from_an_image_discards_all_entries():
    log = log_of(1, 1)
    log.append(entries(1, first=3))
    log.restore(ReplicaImage(9, 4, Membership()))
    assert (log.last_index, log.last_epoch, log.size_bytes) == (9, 4, 0)
    assert not log.has_unemitted


def test_conflict_search_returns_none_if_it_reaches_compacted_entries():
    """The follower then needs an image; a guessed index would be probed forever."""
    log = log_of(5, 5, compacted=(3, 4))
    assert log.find_conflict(index=9, epoch=4) == (3, 4)
    assert log.find_conflict(index=9, epoch=3) is None
    assert log.find_conflict(index=2, epoch=9) is None


epochs_lists = st.lists(st.integers(1, 4), max_size=12).map(sorted)


@given(epochs_lists, st.integers(0, 14), st.integers(0, 5))
@settings(max_examples=200, deadline=None)
def test_search_for_the_last_entry_that_two_logs_may_share_matches_a_linear_search(
    epochs, index, epoch
):
    """The hint is the last entry that the two logs could share (rule 4)."""
    fitting = [(i, e) for i, e in enumerate([0, *epochs]) if i <= index and e <= epoch]
    assert log_of(*epochs).find_conflict(index=index, epoch=epoch) == fitting[-1]


@given(
    st.lists(st.integers(0, 30), max_size=12),
    st.integers(0, 12),
    st.integers(0, 8),
    st.integers(0, 90),
)
@settings(max_examples=200, deadline=None)
def test_compaction_keeps_as_many_entries_as_the_count_and_byte_limits_allow(
    sizes, applied, entries_max, bytes_max
):
    applied = min(applied, len(sizes))
    log = ReplicaLog(
        compacted_index=0,
        compacted_epoch=0,
        entries=[Entry(1, i, b"x" * size) for i, size in enumerate(sizes, 1)],
    )
    point = log.retention_point(upto=applied, entries_max=entries_max, bytes_max=bytes_max)
    fitting = [
        p
        for p in range(applied + 1)
        if applied - p <= entries_max and (sum(sizes[p:]) <= bytes_max or p == applied)
    ]
    assert point == fitting[0]


@given(st.lists(st.integers(0, 30), min_size=1, max_size=9), st.integers(0, 5), st.integers(0, 60))
@settings(max_examples=200, deadline=None)
def test_entry_batch_respects_count_and_byte_limits_but_includes_an_oversized_first_entry(
    sizes, entries_max, bytes_max
):
    """It is empty only if the entry limit is 0."""
    log = ReplicaLog(
        compacted_index=0,
        compacted_epoch=0,
        entries=[Entry(1, i, b"x" * size) for i, size in enumerate(sizes, 1)],
    )
    batch = log.batch_after(0, entries_max=entries_max, bytes_max=bytes_max)
    fitting = [
        n for n in range(1, len(sizes) + 1) if n <= entries_max and sum(sizes[:n]) <= bytes_max
    ]
    assert len(batch) == max(fitting, default=min(1, entries_max))
