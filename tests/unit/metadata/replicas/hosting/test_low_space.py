"""Drives count as full together only if probes show that they were full at the same time."""

from __future__ import annotations

from objstore.metadata.replicas.hosting.low_space import LowDrives


def found(low):
    return {frozenset(replicas) for replicas in low.simultaneous()}


def test_drives_that_were_full_one_after_another_are_not_reported_as_full_simultaneously():
    """Otherwise uploads are rejected although a majority always had space."""
    low = LowDrives()
    low.note("a", 1.0, lacks_room=True)
    low.note("a", 1.5, lacks_room=True)
    low.note("b", 1.7, lacks_room=True)  # "a" was given room at 1.6, and nobody has looked yet
    assert low.replicas == {"a", "b"}
    assert found(low) == {frozenset("a"), frozenset("b")}
    low.note("a", 2.0, lacks_room=False)
    assert found(low) == {frozenset("b")}


def test_drives_that_are_still_full_at_the_next_probe_are_reported_as_full_simultaneously():
    low = LowDrives()
    for at, replica in ((1.0, "a"), (1.2, "b"), (1.5, "a"), (1.7, "b")):
        low.note(replica, at, lacks_room=True)
    assert frozenset("ab") in found(low)
