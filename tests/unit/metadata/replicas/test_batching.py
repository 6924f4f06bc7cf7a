"""Whom commands wait for before they are committed: clients feel each millisecond of it."""

from __future__ import annotations

from objstore.metadata.replicas.batching import DOUBTS_MAX, ENOUGH, CommitBatching


def test_who_was_answered_together_is_waited_for():
    """Sixteen clients of one commit each would have sixteen; one who is alone waits for nobody."""
    gathering = CommitBatching()
    assert gathering.is_complete(1)
    gathering.note_answered(14, waiting=2)
    assert not gathering.is_complete(15)
    assert gathering.is_complete(16)
    gathering.note_left(16)
    assert gathering.is_complete(1)
    gathering.note_answered(500, waiting=0)
    assert gathering.is_complete(ENOUGH)


def test_who_does_something_else_is_soon_waited_for_no_more():
    """Clients that write now and then would lose some milliseconds with each write."""
    gathering = CommitBatching()
    waits = 0
    for _ in range(1_000):
        gathering.note_answered(4, waiting=0)
        waits += not gathering.is_complete(1)
        gathering.note_left(1)
    assert waits < 1_000 / DOUBTS_MAX + 10
    for _ in range(2 * DOUBTS_MAX):
        gathering.note_answered(4, waiting=0)
        gathering.note_left(4)
    gathering.note_answered(4, waiting=0)
    assert not gathering.is_complete(1), "they write again"
