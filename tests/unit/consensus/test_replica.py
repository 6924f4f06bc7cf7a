"""A replica's state after startup, and its invariants."""

from __future__ import annotations

import pytest

from objstore.consensus import (
    Entry,
    EntryKind,
    Epoch,
    HardState,
    LogConfig,
    LogState,
    Membership,
    PartitionLog,
    ReplicaId,
    ReplicaImage,
    encode_membership,
)
from objstore.consensus.replica import ReplicaState
from objstore.model.errors import InvariantError

A, B, C = ReplicaId("a@1"), ReplicaId("b@1"), ReplicaId("c@1")


def membership_entry(index, *voters):
    return Entry(1, index, encode_membership(Membership(voters)), EntryKind.MEMBERSHIP)


def replica(**state):
    return ReplicaState(LogConfig(replica=A), LogState(**state))


def test_startup_uses_the_latest_membership_in_the_log():
    """That holds even if it is uncommitted. Images carry the applied membership (rule 7)."""
    loaded = replica(
        applied=1,
        membership=Membership((A, B)),
        entries=[Entry(1, 1), membership_entry(2, A, B, C), Entry(1, 3)],
    )
    assert loaded.membership == Membership((A, B, C))
    assert loaded.image_point() == ReplicaImage(1, 1, Membership((A, B)))
    assert loaded.is_replicated


def test_startup_clamps_the_commit_index_between_the_applied_and_last_log_indexes():
    """The stored commit index may be outdated, or lie beyond a lost tail."""
    entries = [Entry(1, 1), Entry(1, 2)]
    assert replica(applied=2, entries=entries).commit_index == 2
    assert replica(hard_state=HardState(commit=9), entries=entries).commit_index == 2


def test_voting_twice_in_the_same_epoch_raises():
    """Rule 1."""
    loaded = replica(hard_state=HardState(Epoch(5), B))
    with pytest.raises(InvariantError, match="only rise"):
        loaded._promise(Epoch(5), C)


def test_commit_beyond_the_log_raises():
    with pytest.raises(InvariantError, match="not in the log"):
        replica()._commit_to(1)


def test_restore_from_an_old_image_raises():
    with pytest.raises(InvariantError, match="take anything back"):
        replica(applied=1, entries=[Entry(1, 1)])._restore(ReplicaImage(1, 1, Membership()))


def test_old_memberships_are_dropped_from_memory_once_a_newer_one_is_applied():
    log = PartitionLog(LogConfig(replica=A), LogState.initial(A))
    log.become_leader(Epoch(1), 0)
    log.advance(log.take_ready())
    for index in range(2, 6):
        log._append((membership_entry(index, A),))
        log.advance(log.take_ready())
    assert len(log._memberships) == 1
