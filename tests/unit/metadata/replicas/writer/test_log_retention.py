"""Bounded log retention for offline and lagging replicas."""

from __future__ import annotations

from types import SimpleNamespace

import apsw
import pytest

from objstore.consensus import Entry, Epoch, HardState, Membership, Ready, ReplicaId
from objstore.consensus.progress import IMAGE, PROBE
from objstore.metadata.replicas import log
from objstore.metadata.replicas.log import ReplicaLog
from objstore.metadata.replicas.writer import log_retention as history
from objstore.metadata.replicas.writer.log_retention import LogHistory
from objstore.model.names import PartitionId

A, B, C = map(ReplicaId, "abc")
P, NOW = PartitionId(3), 1_000_000


@pytest.fixture
def kept():
    """The log of a partition with ten entries, of which nobody here needs the first eight."""
    tables = ReplicaLog(apsw.Connection(":memory:"))
    tables.create()
    entries = [Entry(1, index, b"x" * 10) for index in range(1, 11)]
    tables.persist(P, Ready(hard_state=HardState(Epoch(1), A, 0), entries=entries))
    replica = SimpleNamespace(
        partition=P,
        compact_to=8,
        added_bytes=100,
        log=SimpleNamespace(membership=Membership((A, B)), followers=list),
    )
    return tables, replica


def first_held(tables):
    """Return the first index behind which the file knows what follows."""
    return next(i for i in range(11) if tables.entries_after(P, i, upto=10)[1])


@pytest.mark.parametrize(
    ("missed", "bytes_max", "expected"),
    [((), 1_000, 8), ((B,), 1_000, 0), ((C,), 1_000, 8), ((B,), 99, 8)],
    ids=["nobody", "a member", "a stranger", "too much"],
)
def test_log_entries_are_retained_for_offline_replicas_up_to_a_size_limit(
    kept, monkeypatch, missed, bytes_max, expected
):
    """Without the limit, a drive that never returns would fill all others."""
    monkeypatch.setattr(history, "RETAINED_BYTES_MAX", bytes_max)
    tables, replica = kept
    kept_log = LogHistory(A, tables)
    kept_log.retained_for = frozenset(missed)
    kept_log.compact(replica, NOW)
    assert first_held(tables) == expected


def test_retained_log_entries_are_deleted_in_batches(kept, monkeypatch):
    """Deleting a gigabyte in one transaction would block all writes."""
    monkeypatch.setattr(log, "SLICE_ENTRIES", 3)
    tables, replica = kept
    kept_log = LogHistory(A, tables)
    kept_log.retained_for = frozenset([B])
    kept_log.compact(replica, NOW)
    assert not kept_log.has_surplus(NOW)
    kept_log.retained_for = frozenset()
    held = []
    while kept_log.has_surplus(NOW):
        kept_log.shorten(NOW)
        held.append(first_held(tables))
    assert held == [3, 6, 8]


@pytest.mark.parametrize(
    ("follower", "image_index", "bytes_max", "expected"),
    [
        ((PROBE, 2, NOW), None, 1_000, 0),
        ((PROBE, 8, NOW), None, 1_000, 8),
        ((PROBE, 2, 1), None, 1_000, 8),
        ((PROBE, 0, 0), None, 1_000, 0),
        ((PROBE, 2, NOW), None, 99, 8),
        ((IMAGE, 0, NOW), None, 1_000, 0),
        ((IMAGE, 0, NOW), 5, 99, 0),
        ((IMAGE, 0, NOW), 8, 1_000, 8),
        ((IMAGE, 0, NOW), 5, 49, 8),
    ],
    ids=[
        "slow",
        "in sync",
        "silent",
        "not heard yet",
        "too much",
        "queued",
        "copying",
        "later round",
        "twice too much",
    ],
)
def test_leader_retains_the_entries_that_a_follower_will_need(
    kept, monkeypatch, follower, image_index, bytes_max, expected
):
    monkeypatch.setattr(history, "RETAINED_BYTES_MAX", bytes_max)
    tables, replica = kept
    progress = SimpleNamespace(state=follower[0], match=follower[1], heard_at=follower[2])
    replica.log.followers = lambda: [(B, progress)]
    kept_log = LogHistory(A, tables)
    if image_index is not None:
        kept_log.image_indexes[P, B] = image_index
    kept_log.compact(replica, NOW)
    assert first_held(tables) == expected


def test_leader_retains_only_recent_entries_for_an_image_from_another_sender(kept):
    tables, replica = kept
    replica.log.followers = lambda: [(B, SimpleNamespace(state=IMAGE, match=0, heard_at=NOW))]
    kept_log = LogHistory(A, tables)
    kept_log.compact(replica, NOW)
    assert not kept_log.has_surplus(NOW + history.RECENT_MS - 1)
    kept_log.shorten(NOW + history.RECENT_MS)
    assert first_held(tables) == 8
