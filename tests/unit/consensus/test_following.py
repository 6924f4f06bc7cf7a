"""A follower's handling of each message, rule by rule."""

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
    Role,
    encode_membership,
)
from objstore.consensus.messages import (
    AppendReply,
    AppendRequest,
    EpochRefused,
    FetchReply,
    FetchRequest,
    InstallImage,
    PromiseReply,
    PromiseRequest,
    StateHash,
)
from objstore.model.errors import InvariantError
from objstore.model.instant import Instant

A, B, C = ReplicaId("a@1"), ReplicaId("b@1"), ReplicaId("c@1")
ALL = Membership((A, B, C))
NOW = Instant(0)


def entries(*epochs, first=1):
    return [Entry(epoch, i, f"{epoch}.{i}".encode()) for i, epoch in enumerate(epochs, first)]


def follower(*epochs, promised=0, commit=0, **config):
    state = LogState(
        hard_state=HardState(Epoch(promised), A if promised else ReplicaId(""), commit),
        membership=ALL,
        entries=entries(*epochs),
    )
    return PartitionLog(LogConfig(replica=B, **config), state)


def run(log):
    ready = log.take_ready()
    log.advance(ready)
    return ready


def ask(log, message):
    """Deliver one message and return the Ready that it causes."""
    log.receive(message, NOW)
    return run(log)


def append(new=(), *, epoch=3, after=(0, 0), commit=0, round_=0, source=A):
    return AppendRequest(source, B, Epoch(epoch), after[1], after[0], commit, round_, tuple(new))


def ack(index, *, epoch=3, commit=0, round_=0):
    return AppendReply(B, A, Epoch(epoch), True, index, 0, round_, commit)


def test_vote_is_persisted_in_the_same_batch_that_sends_its_reply():
    """A Ready is persisted before it is sent (rule 1)."""
    ready = ask(follower(1, 1, promised=1), PromiseRequest(C, B, Epoch(2)))
    assert ready.hard_state == HardState(Epoch(2), C, 0)
    assert ready.messages == [PromiseReply(B, C, Epoch(2), True, 1, 2)]


def test_repeated_vote_request_is_granted_without_a_disk_write():
    """Replies get lost, so a repeated request must not stop a takeover."""
    log = follower()
    ask(log, PromiseRequest(C, B, Epoch(2)))
    ready = ask(log, PromiseRequest(C, B, Epoch(2)))
    assert ready.hard_state is None
    assert ready.messages[0].granted


def test_second_candidate_in_the_same_epoch_gets_no_vote():
    """Rule 1 holds even if the control store assigns an epoch twice."""
    log = follower()
    ask(log, PromiseRequest(C, B, Epoch(2)))
    ready = ask(log, PromiseRequest(A, B, Epoch(2)))
    assert not ready.messages[0].granted
    assert ready.hard_state is None
    assert [trace.event for trace in ready.trace] == ["second_leader"]


def test_append_from_a_second_leader_of_the_epoch_is_ignored():
    log = follower(1, promised=3)
    assert ask(log, append(entries(3), source=C)).messages == []
    assert log.last_index == 1


def test_follower_ignores_appends_from_a_leader_it_did_not_vote_for_until_the_next_epoch():
    """Within the epoch, the promise stands whichever candidate won (rule 1)."""
    log = follower(1)
    assert ask(log, PromiseRequest(C, B, Epoch(2))).messages[0].granted
    assert ask(log, append(entries(2, first=2), epoch=2, after=(1, 1))).messages == []
    assert (log.leader, log.last_index) == (C, 1)
    freed = ask(log, append(entries(3, first=2), epoch=3, after=(1, 1)))
    assert freed.hard_state == HardState(Epoch(3), A, 0)
    assert freed.messages == [ack(2)]


def test_replica_without_stored_state_refuses_to_vote():
    """A replica that lost its state must not count toward a majority (trap T2)."""
    ready = ask(PartitionLog(LogConfig(replica=B), LogState()), PromiseRequest(A, B, Epoch(2)))
    assert ready.messages == [PromiseReply(B, A, Epoch(2), False, 0, 0)]
    assert ready.hard_state is None


@pytest.mark.parametrize(
    "message",
    [
        PromiseRequest(C, B, Epoch(2)),
        append(entries(2), epoch=2, source=C),
        FetchRequest(C, B, Epoch(2), 0, 0),
        InstallImage(C, B, Epoch(2), ReplicaImage(9, 2, ALL)),
    ],
    ids=lambda message: type(message).__name__,
)
def test_request_from_a_lower_epoch_is_rejected(message):
    """The reply makes the stale leader step down (rule 1)."""
    log = follower(1, promised=3)
    ready = ask(log, message)
    assert ready.messages == [EpochRefused(B, C, Epoch(3), A)]
    assert not ready.must_persist
    assert log.last_index == 1


def test_follower_ignores_replies_from_old_elections_and_epochs():
    log = follower(1, promised=3)
    log.receive(PromiseReply(C, B, Epoch(2), True, 9, 9), NOW)
    log.receive(FetchReply(C, B, Epoch(2), True, 1, 1, tuple(entries(2, first=2))), NOW)
    log.receive(AppendReply(C, B, Epoch(2), True, 9, 0, 0, 9), NOW)
    log.receive(EpochRefused(C, B, Epoch(9), A), NOW)
    assert not log.has_ready
    assert log.last_index == 1


def test_append_from_a_higher_epoch_makes_the_follower_accept_its_sender_as_leader():
    """Only the assigned leader sends in an epoch (rule 1)."""
    ready = ask(follower(promised=2), append(entries(3)))
    assert ready.hard_state.epoch == 3
    assert ready.messages == [ack(1)]


def test_entries_are_acknowledged_in_the_same_batch_that_persists_them():
    """An acknowledgement implies an fsync (rule 4)."""
    ready = ask(follower(), append(entries(3, 3), round_=7))
    assert ready.entries == entries(3, 3)
    assert ready.messages == [ack(2, round_=7)]
    assert ready.committed == ()


def test_append_that_would_leave_a_log_gap_is_rejected_with_an_index_to_retry_from():
    """Rule 4."""
    ready = ask(follower(1, 1), append(entries(3, first=5), after=(3, 4)))
    assert not ready.entries
    assert ready.messages == [AppendReply(B, A, Epoch(3), False, 2, 1, 0, 0)]


def test_rejected_append_tells_the_leader_to_skip_a_whole_divergent_epoch():
    """A long divergent tail costs one round trip, not one per entry (rule 4)."""
    ready = ask(follower(1, 2, 2, 2, 2), append(after=(1, 4)))
    assert ready.messages == [AppendReply(B, A, Epoch(3), False, 1, 1, 0, 0)]


def test_retry_index_after_a_log_conflict_is_never_below_the_commit_index():
    """Committed entries match those of every later leader."""
    log = follower(2, 2, 2, commit=2)
    run(log)
    ready = ask(log, append(after=(1, 3)))
    assert ready.messages[0].index == 2


def test_conflicting_append_truncates_the_divergent_tail():
    """An entry with another epoch at the same index was never committed (rule 4)."""
    ready = ask(follower(1, 2, 2, 2), append(entries(3, first=2), after=(1, 1)))
    assert ready.truncate_from == 2
    assert ready.entries == entries(3, first=2)
    assert ready.messages == [ack(2)]


def test_duplicate_append_changes_nothing():
    """A late, shorter duplicate must not truncate a longer log."""
    log = follower(3, 3, 3, promised=3)
    ready = ask(log, append(entries(3, 3)))
    assert not ready.must_persist
    assert ready.messages == [ack(2)]
    assert log.last_index == 3


def test_truncation_also_removes_entries_that_are_still_being_persisted():
    """The next Ready must delete them from disk."""
    log = follower()
    log.receive(append(entries(3, 3)), NOW)
    out = log.take_ready()
    log.receive(append(entries(4, first=2), epoch=4, after=(3, 1)), NOW)
    log.advance(out)
    ready = run(log)
    assert ready.truncate_from == 2
    assert ready.entries == entries(4, first=2)


def test_conflict_with_a_committed_entry_raises():
    """The logs have diverged, so the replica must stop."""
    log = follower(1, 2, commit=1)
    run(log)
    with pytest.raises(InvariantError, match="contradicts a committed entry"):
        log.receive(append(entries(3), after=(0, 0)), NOW)
    with pytest.raises(InvariantError, match="must not be truncated"):
        log._truncate_from(1)


def test_follower_commits_only_entries_that_match_the_leader():
    """The leader's commit index says nothing about a tail that it has not compared yet (rule 5)."""
    log = follower(1, 2, 2)
    ready = ask(log, append(after=(1, 1), commit=3))
    assert [entry.index for entry in ready.committed] == [1]
    assert ready.messages == [ack(1, commit=1)]


def test_append_that_repeats_committed_entries_adds_only_the_new_ones():
    """A leader that does not know the follower's commit index repeats old entries."""
    log = follower(1, 1, 1, commit=3)
    run(log)
    ready = ask(log, append(entries(1, 1, 1, 3)))
    assert ready.entries == entries(3, first=4)
    assert ready.messages == [ack(4, commit=3)]
    assert ask(log, append(entries(1))).messages == [ack(3, commit=3)]


def test_image_replaces_log_and_state():
    """Rule 7."""
    log = follower(1, 1)
    ready = ask(log, InstallImage(A, B, Epoch(3), ReplicaImage(9, 2, ALL, "bytes")))
    assert ready.image == ReplicaImage(9, 2, ALL, "bytes")
    assert ready.messages == [ack(9, commit=9)]
    assert (log.last_index, log.applied_index, log.last_epoch) == (9, 9, 2)
    assert log.image_point().index == 9


def test_image_below_the_commit_index_is_ignored():
    log = follower(1, 1, 1, commit=3)
    run(log)
    ready = ask(log, InstallImage(A, B, Epoch(3), ReplicaImage(2, 1, ALL)))
    assert ready.image is None
    assert ready.messages == [ack(3, commit=3)]


def test_image_of_entries_already_in_the_log_only_advances_the_commit_index():
    ready = ask(follower(1, 1, 1), InstallImage(A, B, Epoch(3), ReplicaImage(2, 1, ALL)))
    assert ready.image is None
    assert [entry.index for entry in ready.committed] == [1, 2]


@pytest.mark.parametrize(("index", "epoch"), [(1, 1), (2, 1), (2, 2)])
def test_stale_image_is_acknowledged_with_the_commit_index(index, epoch):
    """State never moves back, and the leader continues from the reported index (rule 7)."""
    log = follower(1, 1, 1, promised=3, commit=2)
    ready = ask(log, InstallImage(A, B, Epoch(3), ReplicaImage(index, epoch, ALL)))
    assert ready.image is None
    assert ready.messages == [ack(2, commit=2)]
    assert log.last_index == 3


def test_image_from_a_second_leader_of_the_epoch_is_ignored():
    log = follower(promised=3)
    ready = ask(log, InstallImage(C, B, Epoch(3), ReplicaImage(2, 1, ALL)))
    assert ready.messages == []
    assert log.last_index == 0


def test_membership_takes_effect_on_append_and_reverts_on_truncation():
    """Rule 7: majorities follow the newest membership in the log, committed or not."""
    fewer = Membership((A, B))
    entry = Entry(1, 2, encode_membership(fewer), EntryKind.MEMBERSHIP)
    log = follower(1)
    ask(log, append([entry], epoch=1, after=(1, 1)))
    assert log.membership == fewer
    ask(log, append(entries(3, first=2), after=(1, 1)))
    assert log.membership == ALL


def test_voter_sends_log_entries_to_the_candidate_it_voted_for():
    """They keep their epochs, and the message size is bounded (rule 2)."""
    log = follower(1, 2, 2, 2, promised=3, message_entries_max=2)
    ready = ask(log, FetchRequest(A, B, Epoch(3), 1, 1))
    assert ready.messages == [FetchReply(B, A, Epoch(3), True, 1, 1, tuple(entries(2, 2, first=2)))]


def test_entry_request_from_a_candidate_with_a_divergent_log_gets_an_index_to_retry_from():
    """The candidate may have a tail that it must truncate (rule 2)."""
    ready = ask(follower(1, 2, promised=3), FetchRequest(A, B, Epoch(3), 2, 1))
    assert ready.messages == [FetchReply(B, A, Epoch(3), False, 1, 1)]


def test_candidate_that_requests_compacted_entries_gets_an_image():
    """Rule 7."""
    state = LogState(
        hard_state=HardState(Epoch(3), A, 0),
        applied=8,
        compacted_index=8,
        compacted_epoch=2,
        membership=ALL,
    )
    ready = ask(PartitionLog(LogConfig(replica=B), state), FetchRequest(A, B, Epoch(3), 2, 1))
    assert ready.images_wanted == [A]
    assert ready.messages[0].snapshot_follows


def test_voter_ignores_a_log_fetch_request_from_a_candidate_that_it_did_not_vote_for():
    log = follower(1, promised=3)
    log.receive(FetchRequest(C, B, Epoch(3), 0, 0), NOW)
    log.receive(FetchRequest(C, B, Epoch(4), 0, 0), NOW)
    assert not log.has_ready


def test_leader_steps_down_after_voting_in_a_higher_epoch():
    log = PartitionLog(LogConfig(replica=B), LogState.initial(B))
    log.become_leader(Epoch(1), NOW)
    run(log)
    ready = ask(log, PromiseRequest(A, B, Epoch(2)))
    assert log.role is Role.FOLLOWER
    assert ready.soft_state.leader == A


def test_follower_replies_to_the_leaders_state_checksum_only_if_its_own_differs():
    """Undetected divergence would surface only when the last good replica is lost."""
    log = follower(promised=3)
    log.report_state_hash(10, b"same")
    log.receive(StateHash(A, B, Epoch(3), 10, b"same"), NOW)
    log.receive(StateHash(A, B, Epoch(3), 20, b"not there yet"), NOW)
    assert not log.has_ready
    ready = ask(log, StateHash(A, B, Epoch(3), 10, b"other"))
    assert log.is_diverged
    assert ready.messages == [StateHash(B, A, Epoch(3), 10, b"same")]
    assert [trace.event for trace in ready.trace] == ["state_diverged"]


def test_differing_state_checksum_from_a_non_leader_gets_no_reply():
    """Otherwise two replicas would reply to each other forever."""
    log = follower(promised=3)
    log.report_state_hash(10, b"same")
    assert ask(log, StateHash(C, B, Epoch(3), 10, b"other")).messages == []
    assert log.is_diverged


def test_replica_keeps_only_its_most_recent_state_checksums():
    log = follower(promised=3)
    for index in range(1, 30):
        log.report_state_hash(index, b"x")
    log.receive(StateHash(A, B, Epoch(3), 1, b"other"), NOW)
    assert not log.is_diverged
