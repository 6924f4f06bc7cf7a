"""The takeover by an assigned leader, message by message and rule by rule."""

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
    AppendRequest,
    EpochRefused,
    FetchReply,
    FetchRequest,
    InstallImage,
    PromiseReply,
    PromiseRequest,
)
from objstore.model.errors import NotLeader
from objstore.model.instant import Instant

A, B, C, D, E = (ReplicaId(f"{name}@1") for name in "abcde")
NOW = Instant(0)


def entries(*epochs, first=1):
    return [Entry(epoch, i, b"x") for i, epoch in enumerate(epochs, first)]


def candidate(*epochs, voters=(A, B, C), commit=0, epoch=9):
    """Return a newly assigned leader whose own promise is durable."""
    state = LogState(
        hard_state=HardState(Epoch(5), B, commit),
        membership=Membership(voters),
        entries=entries(*epochs),
    )
    log = PartitionLog(LogConfig(replica=A), state)
    assert log.become_leader(Epoch(epoch), NOW) is None
    run(log)
    return log


def run(log):
    ready = log.take_ready()
    log.advance(ready)
    return ready


def promise(source, last_epoch=0, last_index=0, *, granted=True, epoch=9):
    return PromiseReply(source, A, Epoch(epoch), granted, last_epoch, last_index)


def of_kind(ready, kind):
    return [message for message in ready.messages if isinstance(message, kind)]


def test_candidate_persists_its_own_vote_in_the_batch_that_sends_its_vote_requests():
    """It is part of the majority, so its promise must survive a crash (rule 1)."""
    log = PartitionLog(LogConfig(replica=A), LogState.initial(A, B, C))
    log.become_leader(Epoch(1), NOW)
    ready = run(log)
    assert ready.hard_state == HardState(Epoch(1), A, 0)
    assert ready.messages == [PromiseRequest(A, B, Epoch(1)), PromiseRequest(A, C, Epoch(1))]
    assert log.propose([b"x"], NOW) == NotLeader("the new leader is still taking over", leader=A)


def test_candidate_with_a_minority_of_votes_does_not_become_leader():
    """An older leader could still commit (rule 1)."""
    log = candidate(1, voters=(A, B, C, D, E))
    log.receive(promise(B, 1, 1), NOW)
    assert log.role is Role.CANDIDATE
    log.receive(promise(B, 1, 1), NOW)
    assert log.role is Role.CANDIDATE
    log.receive(promise(C, 1, 1), NOW)
    assert log.role is Role.LEADER


@pytest.mark.parametrize(
    "reply", [promise(B, granted=False), promise(B, epoch=8), promise(D), promise(D, 9, 9)]
)
def test_denials_and_replies_from_other_epochs_or_non_voters_do_not_count_as_votes(reply):
    """Rule 1."""
    log = candidate(1)
    log.receive(reply, NOW)
    assert log.role is Role.CANDIDATE


def test_new_leader_appends_a_no_op():
    """Only an entry of its own epoch can commit older ones (rule 3)."""
    log = candidate(1, 1)
    log.receive(promise(B, 1, 2), NOW)
    ready = run(log)
    assert ready.entries == [Entry(Epoch(9), 3, b"", EntryKind.NO_OP)]
    assert [m.previous_index for m in of_kind(ready, AppendRequest)] == [2, 2]
    assert ready.committed == ()


def test_election_prefers_the_log_with_the_higher_last_epoch_over_a_longer_one():
    """Random search needs more than 86,000 schedules to reach this case (rule 2)."""
    log = candidate(1, 2, 2, 2, 2, 2)
    log.receive(promise(B, 3, 2), NOW)
    assert run(log).messages == [FetchRequest(A, B, Epoch(9), 6, 2)]
    log.receive(FetchReply(B, A, Epoch(9), False, 1, 1), NOW)
    assert run(log).messages == [FetchRequest(A, B, Epoch(9), 1, 1)]
    log.receive(FetchReply(B, A, Epoch(9), True, 1, 1, tuple(entries(3, first=2))), NOW)
    ready = run(log)
    assert ready.truncate_from == 2
    assert [(entry.epoch, entry.index) for entry in ready.entries] == [(3, 2), (9, 3)]


def test_election_prefers_the_longer_log_if_the_last_epochs_are_equal():
    """It contains everything that a majority acknowledged in that epoch (rule 2)."""
    log = candidate(1, 2)
    log.receive(promise(B, 2, 4), NOW)
    assert run(log).messages == [FetchRequest(A, B, Epoch(9), 2, 2)]
    log.receive(FetchReply(B, A, Epoch(9), True, 2, 2, tuple(entries(2, first=3))), NOW)
    assert run(log).messages == [FetchRequest(A, B, Epoch(9), 3, 2)]
    log.receive(FetchReply(B, A, Epoch(9), True, 3, 2, tuple(entries(2, first=4))), NOW)
    assert log.role is Role.LEADER


def test_candidate_ignores_fetched_entries_that_do_not_fit_its_log():
    """Rule 4 also applies to the candidate's log."""
    log = candidate(1, 2)
    log.receive(promise(B, 3, 4), NOW)
    run(log)
    log.receive(FetchReply(B, A, Epoch(9), True, 3, 3, tuple(entries(3, first=4))), NOW)
    log.receive(FetchReply(C, A, Epoch(9), True, 2, 2, tuple(entries(3, first=3))), NOW)
    assert log.last_index == 2


def test_candidate_continues_fetching_entries_after_installing_an_image():
    """The candidate may be behind the source's compaction point (rule 7)."""
    log = candidate(1)
    log.receive(promise(B, 3, 20), NOW)
    run(log)
    log.receive(FetchReply(B, A, Epoch(9), False, 1, 1, snapshot_follows=True), NOW)
    assert log.next_deadline() == NOW + log.config.image_ms
    image = ReplicaImage(19, 3, Membership((A, B, C)))
    log.receive(InstallImage(B, A, Epoch(9), image), NOW)
    ready = run(log)
    assert ready.image == image
    assert ready.messages == [FetchRequest(A, B, Epoch(9), 19, 3)]
    log.receive(FetchReply(B, A, Epoch(9), True, 19, 3, tuple(entries(3, first=20))), NOW)
    assert log.role is Role.LEADER
    log.receive(InstallImage(B, A, Epoch(9), ReplicaImage(20, 3, image.membership)), NOW)
    assert log.commit_index == 19


def test_candidate_that_fetches_a_membership_change_needs_a_majority_of_the_new_membership():
    """Otherwise two leaders could each have a majority (rule 7)."""
    log = candidate(1)
    log.receive(promise(B, 3, 2), NOW)
    run(log)
    payload = encode_membership(Membership((A, B, C, D)))
    fetched = (Entry(3, 2, payload, EntryKind.MEMBERSHIP),)
    log.receive(FetchReply(B, A, Epoch(9), True, 1, 1, fetched), NOW)
    assert log.role is Role.CANDIDATE
    asked = of_kind(run(log), PromiseRequest)
    assert [message.target for message in asked] == [C, D]
    log.receive(promise(D, 3, 2), NOW)
    assert log.role is Role.LEADER


def test_candidate_steps_down_if_the_fetched_log_removes_it_as_a_voter():
    """A replica that was removed while it was offline must not lead (rule 7)."""
    log = candidate(1)
    log.receive(promise(B, 3, 2), NOW)
    log.receive(promise(C, 3, 2), NOW)
    run(log)
    payload = encode_membership(Membership((B, C)))
    fetched = (Entry(3, 2, payload, EntryKind.MEMBERSHIP),)
    log.receive(FetchReply(B, A, Epoch(9), True, 1, 1, fetched), NOW)
    assert log.role is Role.FOLLOWER
    assert log.become_leader(Epoch(10), NOW) == NotLeader("only a voter can lead", leader=A)


def test_vote_requests_are_repeated_after_a_timeout():
    log = candidate(1)
    due = log.next_deadline()
    log.handle_timer(Instant(due - 1))
    assert not log.has_ready
    log.handle_timer(due)
    assert [message.target for message in run(log).messages] == [B, C]


def test_candidate_stops_fetching_entries_from_an_unresponsive_voter():
    """Any other majority can complete the takeover."""
    log = candidate(1)
    log.receive(promise(B, 3, 5), NOW)
    run(log)
    log.receive(promise(C, 1, 1), NOW)
    log.handle_timer(log.next_deadline())
    assert log.role is Role.LEADER


def test_candidate_gives_up_when_it_learns_of_a_higher_epoch():
    """Rule 1."""
    log = candidate(1)
    log.receive(EpochRefused(B, A, Epoch(12), C), NOW)
    assert log.role is Role.FOLLOWER
    assert log.leader == C
    assert log.epoch == 9
    assert log.next_deadline() is None


def test_restarted_leader_cannot_reuse_its_epoch():
    """It does not know what it sent in that epoch."""
    state = LogState(hard_state=HardState(Epoch(5), A, 0), membership=Membership((A, B, C)))
    log = PartitionLog(LogConfig(replica=A), state)
    assert log.become_leader(Epoch(5), NOW) == NotLeader("the epoch was already used", leader=A)
    assert log.become_leader(Epoch(4), NOW) == NotLeader("the epoch was already used", leader=A)
    assert log.become_leader(Epoch(6), NOW) is None
    run(log)
    assert log.become_leader(Epoch(6), NOW) is None
    assert not log.has_ready


def test_late_election_replies_do_not_affect_the_leader():
    log = candidate(1)
    log.receive(promise(B, 1, 1), NOW)
    run(log)
    log.receive(promise(C, 1, 1), NOW)
    log.receive(FetchReply(C, A, Epoch(9), True, 1, 1, tuple(entries(3, first=2))), NOW)
    assert log.role is Role.LEADER
    assert not log.has_ready
