"""A leader's handling of proposals, acknowledgements, reads, membership changes and timeouts, rule by rule."""

from __future__ import annotations

import pytest

from objstore.consensus import (
    ChangeKind,
    Entry,
    Epoch,
    HardState,
    LogConfig,
    LogState,
    Membership,
    MembershipChange,
    PartitionLog,
    ReadState,
    ReplicaId,
    ReplicaImage,
    Role,
)
from objstore.consensus.messages import (
    AppendReply,
    EpochRefused,
    InstallImage,
    PromiseReply,
    StateHash,
)
from objstore.consensus.progress import ProgressState
from objstore.model.errors import InvariantError, NotLeader, OperationAborted, SlowDown
from objstore.model.instant import Instant
from tests.kit.log_access import held_entries

A, B, C, D, E = (ReplicaId(f"{name}@1") for name in "abcde")
NOW = Instant(0)


def run(log):
    ready = log.take_ready()
    log.advance(ready)
    return ready


def leader(*epochs, voters=(A, B, C), learners=(), opened=True, **config):
    """Return a leader of epoch 9 with older entries of the given epochs. Its no-op is committed if `opened`."""
    state = LogState(
        hard_state=HardState(Epoch(5), B, 0),
        membership=Membership(voters, learners),
        entries=[Entry(epoch, i, b"x") for i, epoch in enumerate(epochs, 1)],
    )
    log = PartitionLog(LogConfig(replica=A, **config), state)
    log.become_leader(Epoch(9), NOW)
    run(log)
    for voter in voters[1:]:
        last = epochs[-1] if epochs else 0
        log.receive(PromiseReply(voter, A, Epoch(9), True, last, len(epochs)), NOW)
    run(log)
    if opened:
        for voter in voters[1:]:
            acknowledge(log, voter, log.last_index)
        run(log)
        for voter in voters[1:]:
            acknowledge(log, voter, log.last_index)
    return log


def acknowledge(log, source, index, *, round_=0, epoch=9):
    known = min(index, log.commit_index)
    log.receive(AppendReply(source, A, Epoch(epoch), True, index, 0, round_, known), NOW)


def conflict(log, source, index, epoch, *, round_=0):
    log.receive(AppendReply(source, A, Epoch(9), False, index, epoch, round_, 0), NOW)


def sent(ready, target):
    return [message for message in ready.messages if message.target == target]


def indexes(message):
    return [entry.index for entry in message.entries]


# --- rule 5: commit ---------------------------------------------------------------------------------------


def test_entry_commits_with_a_majority():
    """With two of three copies, every later leader finds it (rule 5)."""
    log = leader()
    log.propose([b"x", b"y"], NOW)
    assert run(log).committed == ()
    acknowledge(log, B, 2)
    assert [entry.index for entry in run(log).committed] == [2]
    acknowledge(log, C, 3)
    assert [entry.index for entry in run(log).committed] == [3]


def test_leader_counts_itself_toward_a_commit_only_after_its_fsync():
    """Rule 4 also applies to the leader."""
    log = leader(voters=(A, B))
    log.propose([b"x"], NOW)
    ready = log.take_ready()
    acknowledge(log, B, 2)
    assert log.commit_index == 1
    log.advance(ready)
    assert log.commit_index == 2


def test_entry_of_an_older_epoch_commits_only_when_an_entry_of_the_current_epoch_commits():
    """Such an entry can still be overwritten by a higher epoch, even if a majority has it (rule 5)."""
    log = leader(4, 4, opened=False)
    acknowledge(log, B, 2)
    assert log.commit_index == 0
    acknowledge(log, B, 3)
    assert log.commit_index == 3
    assert [entry.epoch for entry in run(log).committed] == [4, 4, 9]


def test_learner_acknowledgement_does_not_commit():
    """Rule 7."""
    log = leader(learners=(D,))
    log.propose([b"x"], NOW)
    run(log)
    acknowledge(log, D, 2)
    assert log.commit_index == 1


def test_replies_from_other_epochs_and_non_members_are_ignored():
    """Rule 5."""
    log = leader()
    log.propose([b"x"], NOW)
    run(log)
    acknowledge(log, B, 2, epoch=8)
    acknowledge(log, E, 2)
    assert log.commit_index == 1


def test_acknowledgement_of_an_unsent_entry_raises():
    """The leader must stop instead of committing it."""
    log = leader()
    with pytest.raises(InvariantError, match="never sent"):
        acknowledge(log, B, 7)


# --- replication ------------------------------------------------------------------------------------------


def test_pending_proposals_share_one_append():
    """One message per follower and Ready keeps the cost per entry low."""
    log = leader()
    log.propose([b"x"], NOW)
    log.propose([b"y", b"z"], NOW)
    ready = run(log)
    assert [indexes(message) for message in sent(ready, B)] == [[2, 3, 4]]
    assert ready.messages[0].commit == 1


def test_leader_limits_both_entries_per_append_and_unacknowledged_entries_per_follower():
    """A slow follower must not make the leader queue without end."""
    log = leader(message_entries_max=2, window_entries=5)
    log.propose([b"x"] * 10, NOW)
    assert [indexes(message) for message in sent(run(log), B)] == [[2, 3], [4, 5], [6]]
    acknowledge(log, B, 3)
    assert [indexes(message) for message in sent(run(log), B)] == [[7, 8]]


def test_append_respects_the_byte_limit_except_that_an_oversized_entry_is_sent_alone():
    """An oversized entry is sent by itself."""
    log = leader(message_bytes_max=10)
    log.propose([b"x" * 8, b"y" * 8, b"z" * 80], NOW)
    assert [indexes(message) for message in sent(run(log), B)] == [[2], [3], [4]]


def test_rejected_append_is_retried_at_the_index_that_the_follower_suggests():
    """Both sides skip whole epochs, so few round trips are needed (rule 4)."""
    log = leader(1, 1, 4, 4, opened=False)
    conflict(log, C, 3, 2)
    probe = sent(run(log), C)[0]
    assert (probe.previous_epoch, probe.previous_index, indexes(probe)) == (1, 2, [3])
    assert not log.has_ready
    acknowledge(log, C, 3)
    assert [indexes(message) for message in sent(run(log), C)] == [[4, 5]]


def test_late_rejection_does_not_lower_the_followers_acknowledged_index():
    """Messages can be reordered."""
    log = leader()
    conflict(log, B, 0, 0)
    assert log.known_durable(B) == 1
    assert not log.has_ready


def test_restarted_follower_gets_its_lost_entries_again():
    """A failing filesystem can lose synced writes. The match index is reset only after a restart."""
    log = leader()
    log.propose([b"x"], NOW)
    run(log)
    acknowledge(log, B, 2)
    run(log)
    assert log.commit_index == 2
    conflict(log, B, 1, 9)
    assert log.known_durable(B) == 2  # it may be a late reply
    log.peer_restarted(B, NOW)
    (probe,) = sent(run(log), B)
    assert (probe.previous_index, probe.entries) == (2, ())
    conflict(log, B, 1, 9)
    (append,) = sent(run(log), B)
    assert indexes(append) == [2]
    assert log.commit_index == 2


def test_leader_ignores_a_restart_notification_for_a_replica_that_is_not_a_member():
    log = leader()
    log.peer_restarted(D, NOW)
    assert [name for name, _ in log.followers()] == [B, C]


def test_unresponsive_follower_is_probed_after_the_timeout():
    """The last message to it may have been lost."""
    log = leader()
    log.propose([b"x"], NOW)
    run(log)
    due = log.next_deadline()
    assert due == NOW + log.config.resend_ms
    log.handle_timer(due)
    assert [indexes(message) for message in run(log).messages] == [[2], [2]]
    assert log.next_deadline() == due + log.config.resend_ms


def test_lagging_follower_that_responds_is_not_treated_as_unresponsive():
    """It would be probed twice a second, and then get a copy of the whole partition, because the log had moved on."""
    log = leader(retained_bytes=10, retained_entries=2)
    for step in range(20):
        now = Instant(100 * step)
        log.handle_timer(now)
        log.propose([b"x" * 10], now)
        run(log)
        for voter, index in ((B, log.last_index), (C, log.last_index - 5)):
            if index > 0:
                answer = AppendReply(voter, A, Epoch(9), True, index, 0, 0, 0)
                log.receive(answer, Instant(now + 50))
        assert not run(log).images_wanted
    assert dict(log.followers())[C].state is ProgressState.REPLICATE


def test_idle_leader_sends_the_commit_index_once_and_stops_its_timer():
    """A node has hundreds of idle partitions, so there are no heartbeats."""
    log = leader()
    log.propose([b"x"], NOW)
    run(log)
    acknowledge(log, B, 2)
    acknowledge(log, C, 2)
    run(log)
    log.handle_timer(log.next_deadline())
    ready = run(log)
    told = [(message.target, message.commit, message.entries) for message in ready.messages]
    assert told == [(B, 2, ())]  # C has already reported the commit index
    acknowledge(log, B, 2)
    assert log.next_deadline() is None
    assert not log.has_ready


def test_timer_sends_no_commit_index_while_writes_continue():
    log = leader()
    log.propose([b"x"], NOW)
    run(log)
    for voter in (B, C):
        log.receive(AppendReply(voter, A, Epoch(9), True, 2, 0, 0, 1), Instant(NOW + 1))
    run(log)
    log.handle_timer(log.next_deadline())
    assert run(log).messages == []
    log.handle_timer(log.next_deadline())
    assert [(message.target, message.commit) for message in run(log).messages] == [(B, 2), (C, 2)]


def test_appends_beyond_the_quorum_can_wait_unless_a_first_follower_is_behind():
    log = leader(voters=(A, B, C, D, E))
    log.first_followers = (B, C)

    def waiting_targets():
        log.propose([b"x"], NOW)
        return [message.target for message in run(log).messages if message.can_wait]

    assert waiting_targets() == [D, E]
    acknowledge(log, B, 2)
    assert waiting_targets() == []
    acknowledge(log, B, 3)
    acknowledge(log, C, 3)
    assert log.commit_index == 3
    assert waiting_targets() == [D, E]


def test_leader_that_learns_of_a_higher_epoch_steps_down_and_fails_pending_reads():
    """Pending operations have an unknown outcome, which their callers must learn (rule 1, trap T7)."""
    log = leader()
    log.request_read("waiting for a round", NOW)
    run(log)
    log.request_read("waiting for the next", NOW)
    log.receive(EpochRefused(B, A, Epoch(9), B), NOW)
    assert log.role is Role.LEADER
    log.receive(EpochRefused(B, A, Epoch(12), B), NOW)
    ready = run(log)
    assert sorted(ready.reads_dropped) == ["waiting for a round", "waiting for the next"]
    assert ready.soft_state.role is Role.FOLLOWER
    assert log.propose([b"x"], NOW) == NotLeader(leader=B)


# --- rule 6: reads ----------------------------------------------------------------------------------------


def test_read_needs_confirmation_by_a_majority():
    """A deposed leader that gets no responses must not serve reads (rule 6)."""
    log = leader(voters=(A, B, C, D, E))
    log.request_read("r", NOW)
    assert [message.round for message in run(log).messages] == [1, 1, 1, 1]
    acknowledge(log, B, 1, round_=1)
    acknowledge(log, C, 1, round_=0)
    assert not log.has_ready
    conflict(log, D, 0, 0, round_=1)
    assert run(log).reads == [ReadState("r", 1)]


def test_read_is_not_confirmed_by_replies_to_earlier_heartbeats():
    """The leader may have been replaced between that round and the read (rule 6)."""
    log = leader()
    log.request_read("first", NOW)
    run(log)
    log.request_read("second", NOW)
    acknowledge(log, B, 1, round_=1)
    ready = run(log)
    assert ready.reads == [ReadState("first", 1)]
    assert [message.round for message in ready.messages] == [2, 2]


def test_read_waits_until_the_new_leaders_first_entry_is_applied():
    """Until that is committed, the leader does not know what its predecessor acknowledged (rule 3)."""
    log = leader(4, opened=False)
    log.request_read("r", NOW)
    run(log)
    acknowledge(log, B, 1, round_=1)
    assert run(log).reads == [ReadState("r", 2)]
    assert log.applied_index == 0


def test_leadership_check_for_reads_is_repeated_after_a_timeout():
    """Reads must make progress without any writes."""
    log = leader()
    log.request_read("r", NOW)
    run(log)
    log.handle_timer(log.next_deadline())
    assert [message.round for message in run(log).messages] == [1, 1]


def test_read_above_the_pending_limit_returns_slow_down():
    """Trap T17."""
    log = leader(pending_reads_max=2)
    assert log.request_read(1, NOW) is None
    assert log.request_read(2, NOW) is None
    assert log.request_read(3, NOW) == SlowDown()


# --- rule 7: membership and images ---------------------------------------------------------------------


def change(log, kind, replica):
    return log.propose_change(MembershipChange(kind, replica), NOW)


@pytest.mark.parametrize(
    ("kind", "replica", "text"),
    [
        (ChangeKind.PROMOTE, D, "not caught up"),
        (ChangeKind.PROMOTE, E, "not caught up"),
        (ChangeKind.REMOVE, A, "transfer leadership first"),
        (ChangeKind.ADD_LEARNER, B, "is not valid"),
        (ChangeKind.REMOVE, E, "is not valid"),
    ],
)
def test_invalid_membership_change_is_rejected(kind, replica, text):
    """Only a learner that has caught up may vote, and a leader cannot remove itself (rule 7)."""
    refusal = change(leader(learners=(D,)), kind, replica)
    assert isinstance(refusal, OperationAborted)
    assert text in str(refusal)


def test_membership_change_is_rejected_until_the_new_leader_commits_its_first_entry():
    """Two leaders could otherwise create memberships whose majorities do not overlap (rule 7)."""
    refusal = change(leader(opened=False), ChangeKind.REMOVE, C)
    assert "first entry" in str(refusal)


def test_second_concurrent_membership_change_is_rejected():
    """Majorities are guaranteed to overlap only if memberships differ by one replica (rule 7)."""
    log = leader()
    assert change(log, ChangeKind.REMOVE, C) == 2
    assert "another membership change" in str(change(log, ChangeKind.ADD_LEARNER, D))


def test_follower_rejects_membership_changes():
    log = PartitionLog(LogConfig(replica=A), LogState.initial(A, B))
    assert isinstance(change(log, ChangeKind.REMOVE, B), NotLeader)


def test_sole_replica_adds_a_learner_only_after_applying_all_its_entries():
    """A single-replica log accepts any object as payload, and such an entry cannot be sent."""
    log = PartitionLog(LogConfig(replica=A), LogState.initial(A))
    log.become_leader(Epoch(1), NOW)
    run(log)
    log.propose([object()], NOW)
    assert "not applied yet" in str(change(log, ChangeKind.ADD_LEARNER, D))
    run(log)
    assert change(log, ChangeKind.ADD_LEARNER, D) == 3
    run(log)
    assert [entry.index for entry in held_entries(log)] == [3]


def test_removed_replica_does_not_count_toward_a_commit():
    """The new membership also applies to the commit of its own entry (rule 7)."""
    log = leader(voters=(A, B, C, D))
    change(log, ChangeKind.REMOVE, D)
    run(log)
    acknowledge(log, D, 2)
    assert log.commit_index == 1
    acknowledge(log, B, 2)
    assert log.commit_index == 2


def test_pending_reads_are_confirmed_when_the_last_peer_is_removed():
    """No response will arrive, and a log that always has a Ready would hang its driver (rule 6)."""
    log = leader(voters=(A, B))
    log.request_read("asked before the round", NOW)
    run(log)
    log.request_read("asked during the round", NOW)
    change(log, ChangeKind.REMOVE, B)
    ready = run(log)
    assert [read.context for read in ready.reads] == [
        "asked before the round",
        "asked during the round",
    ]
    run(log)
    assert not log.has_ready


def behind_compaction(**config):
    """Return a leader that has compacted the entries that C needs."""
    log = leader(retained_entries=2, **config)
    log.propose([b"x"] * 10, NOW)
    run(log)
    acknowledge(log, B, 11)
    run(log)
    log.handle_timer(log.next_deadline())
    run(log)
    log.propose([b"y"], NOW)
    run(log)
    acknowledge(log, B, 12)
    run(log)
    conflict(log, C, 1, 9)
    return log


def test_follower_behind_the_compaction_point_gets_an_image():
    """The driver creates it, the log sends its metadata, and entries follow (rule 7)."""
    log = behind_compaction()
    ready = run(log)
    assert ready.images_wanted == [C]
    assert not sent(ready, C)
    image = log.image_point("handle")
    log.send_image(C, image, NOW)
    assert run(log).messages == [
        InstallImage(A, C, Epoch(9), ReplicaImage(12, 9, log.membership, "handle"))
    ]
    log.propose([b"z"], NOW)
    assert not sent(run(log), C)
    acknowledge(log, C, 12)
    assert [indexes(message) for message in sent(run(log), C)] == [[13]]


def test_leader_resends_from_the_followers_commit_index_if_their_logs_diverge_before_its_in_memory_entries():
    """Probing at its hint would never succeed, because the follower keeps reporting the end of its tail."""
    log = behind_compaction(has_history=True)
    log.peer_restarted(C, NOW)
    run(log)
    log.receive(AppendReply(C, A, Epoch(9), False, 5, 4, 0, 3), NOW)
    assert [(each.target, each.after) for each in run(log).entries_wanted] == [(C, 3)]


def test_former_leader_does_not_send_an_image_that_it_prepared_before_stepping_down():
    """Its target would otherwise promise the epoch to the wrong replica (rule 1)."""
    log = behind_compaction()
    run(log)
    log.receive(EpochRefused(B, A, Epoch(12), B), NOW)
    log.send_image(C, log.image_point(), NOW)
    ready = run(log)
    assert ready.messages == []
    assert ready.trace[-1].event == "image_dropped"


def test_voter_sends_an_image_to_the_candidate_it_voted_for():
    """The source of a takeover is not a leader (rule 2)."""
    state = LogState(hard_state=HardState(Epoch(5), B, 0), membership=Membership((A, B)))
    log = PartitionLog(LogConfig(replica=A), state)
    log.send_image(B, log.image_point(), NOW)
    assert run(log).messages == [InstallImage(A, B, Epoch(5), ReplicaImage(0, 0, state.membership))]


def test_entries_kept_for_lagging_followers_are_dropped_at_the_byte_limit():
    """Beyond it, a slow follower gets an image, so that the leader does not run out of memory."""
    log = leader(retained_entries=2, inflight_bytes_max=100)
    for _ in range(4):
        log.propose([b"x" * 50], NOW)
        run(log)
        acknowledge(log, B, log.last_index)
        run(log)
    assert held_entries(log)[0].index == 4


def test_failed_or_timed_out_image_is_requested_again():
    log = behind_compaction()
    run(log)
    log.report_image_failed(B, NOW)
    log.report_image_failed(C, NOW)
    assert run(log).images_wanted == [C]
    late = Instant(NOW + log.config.image_ms)
    log.handle_timer(late)
    assert run(log).images_wanted == [C]


def test_leader_keeps_entries_in_memory_that_responsive_followers_still_need():
    """A merely slower follower must not be forced into an image."""
    log = leader(retained_entries=2, voters=(A, B, C))
    log.propose([b"x"] * 20, NOW)
    run(log)
    acknowledge(log, B, 21)
    run(log)
    assert held_entries(log)[0].index == 1
    acknowledge(log, C, 21)
    log.propose([b"y"], NOW)
    run(log)
    assert held_entries(log)[0].index == 20


# --- leadership transfer


def test_leadership_transfer_waits_until_the_target_has_caught_up():
    """The successor then has nothing to fetch, so the pause lasts milliseconds."""
    log = leader()
    log.propose([b"x"], NOW)
    assert log.transfer_leadership(B, NOW) is None
    assert log.propose([b"y"], NOW) == NotLeader("a leadership transfer is in progress", leader=B)
    assert isinstance(change(log, ChangeKind.REMOVE, C), NotLeader)
    assert isinstance(log.transfer_leadership(C, NOW), NotLeader)
    assert run(log).transfer_to == ""
    acknowledge(log, B, 2)
    assert run(log).transfer_to == B
    acknowledge(log, B, 2)
    assert not log.has_ready


def test_unfinished_leadership_transfer_times_out():
    """The control store may be offline, and the old leader then continues."""
    log = leader()
    log.transfer_leadership(B, NOW)
    run(log)
    for _ in range(5):
        log.handle_timer(log.next_deadline() or NOW)
    assert log.propose([b"y"], NOW) == 2
    assert log.transfer_leadership(C, NOW) is None


@pytest.mark.parametrize("target", [A, D, E])
def test_leadership_transfer_to_self_or_a_non_voter_is_rejected(target):
    assert isinstance(leader(learners=(D,)).transfer_leadership(target, NOW), OperationAborted)


def test_follower_rejects_leadership_transfer():
    log = PartitionLog(LogConfig(replica=A), LogState.initial(A, B))
    assert isinstance(log.transfer_leadership(B, NOW), NotLeader)


# --- state digests


def test_leader_sends_its_state_checksum_to_all_followers():
    """Replicas that applied the same entries must have the same state."""
    log = leader()
    log.report_state_hash(10, b"digest")
    assert run(log).messages == [
        StateHash(A, B, Epoch(9), 10, b"digest"),
        StateHash(A, C, Epoch(9), 10, b"digest"),
    ]


def test_leader_detects_that_a_followers_state_checksum_differs():
    log = leader()
    log.report_state_hash(10, b"digest")
    run(log)
    log.receive(StateHash(C, A, Epoch(9), 10, b"other"), NOW)
    assert log.is_diverged
    assert run(log).messages == []


def test_leader_lists_its_followers_sorted_by_replica_id():
    assert [name for name, _ in leader().followers()] == [B, C]
