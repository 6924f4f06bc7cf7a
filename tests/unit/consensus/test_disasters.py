"""Replicas that were rolled back under the same ID, and the forced membership after the loss of a majority."""

from __future__ import annotations

from objstore.consensus import (
    Entry,
    Epoch,
    HardState,
    LogConfig,
    LogState,
    Membership,
    PartitionLog,
    ReplicaId,
    Role,
)
from objstore.model.instant import Instant
from tests.kit.log_access import held_entries

A, B, C = map(ReplicaId, "abc")
NOW = Instant(0)


def restarted(replica, length, *, epoch=1):
    """Return a replica whose disk has `length` entries of epoch 1, and a promise of `epoch` to A."""
    state = LogState(
        hard_state=HardState(Epoch(epoch), A, 0),
        membership=Membership((A, B, C)),
        entries=[Entry(1, index, b"%d" % index) for index in range(1, length + 1)],
    )
    return PartitionLog(LogConfig(replica=replica, expects_rollback=True), state)


def settle(*logs, held=()):
    """Exchange messages among `logs`. Return those to other replicas, which a later call can deliver as `held`."""
    by_id, queue, undelivered = {log.replica: log for log in logs}, list(held), []
    while queue or any(log.has_ready for log in logs):
        for message in queue:
            if message.target in by_id:
                by_id[message.target].receive(message, NOW)
            else:
                undelivered.append(message)
        queue = []
        for log in logs:
            ready = log.take_ready()
            queue += ready.messages
            log.advance(ready)
    return undelivered


def running():
    """Return three replicas that follow A in epoch 2."""
    logs = [restarted(replica, 1) for replica in (A, B, C)]
    logs[0].become_leader(Epoch(2), NOW)
    settle(*logs)
    return logs


def payloads(log):
    return [entry.payload for entry in held_entries(log)]


def test_leader_resends_entries_to_a_rolled_back_follower():
    a, b, c = running()
    a.propose([b"x"], NOW)
    settle(a, b, c)
    b = restarted(B, 1)
    a.propose([b"y"], NOW)
    settle(a, b, c)
    assert payloads(b) == payloads(a)


def test_candidate_that_lost_log_entries_waits_for_a_slow_voter_that_has_them():
    a, b, c = restarted(A, 1), restarted(B, 1), restarted(C, 3)
    a.become_leader(Epoch(2), NOW)
    held = settle(a, b)
    assert a.role is Role.CANDIDATE
    settle(a, b, c, held=held)
    assert a.role is Role.LEADER
    assert b"3" in payloads(a)


def test_election_with_a_rolled_back_voter_preserves_acknowledged_entries():
    a, b, c = running()
    a.propose([b"acknowledged"], NOW)
    settle(a, c)
    a = restarted(A, 1)
    b.become_leader(Epoch(3), NOW)
    settle(a, b, c, held=settle(a, b))
    assert b.role is Role.LEADER
    assert b"acknowledged" in payloads(b)


def test_election_waits_for_an_offline_voter_only_if_the_reachable_voters_have_restarted():
    a, b = restarted(A, 1), restarted(B, 1)
    a.become_leader(Epoch(2), NOW)
    settle(a, b)
    a.handle_timer(a.next_deadline())
    assert a.role is Role.LEADER

    _, b, c = running()
    b.become_leader(Epoch(3), NOW)
    settle(b, c)
    assert b.role is Role.LEADER


def test_leader_restored_from_an_old_disk_state_cannot_win_the_same_epoch_again():
    """It would write different entries with the same epoch and index."""
    _, b, c = running()
    a = restarted(A, 1)
    a.become_leader(Epoch(2), NOW)
    settle(a, b, c)
    assert (a.role, a.last_epoch) == (Role.FOLLOWER, 1)


def test_replica_forced_to_be_sole_voter_commits_alone_and_rejects_the_old_leader():
    a, b, c = running()
    a.propose([b"kept"], NOW)
    settle(a, b, c)
    for _ in range(2):
        c.force_membership(Epoch(1_000))
    c.become_leader(Epoch(1_001), NOW)
    settle(c)
    assert (c.membership, c.commit_index, c.last_index) == (Membership((C,)), 5, 5)
    a.propose([b"too late"], NOW)
    settle(a, b, c)
    assert (a.role, c.role, c.last_index) == (Role.FOLLOWER, Role.LEADER, 5)
