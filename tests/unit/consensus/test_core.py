"""The public interface of the partition log: the Ready contract, flow control and the single-replica path."""

from __future__ import annotations

import pytest

from objstore.consensus import (
    ChangeKind,
    Entry,
    EntryKind,
    Epoch,
    HardState,
    LogConfig,
    LogState,
    Membership,
    MembershipChange,
    PartitionLog,
    ReadState,
    ReplicaId,
    Role,
    SoftState,
)
from objstore.consensus.messages import AppendRequest
from objstore.model.errors import InvariantError, NotLeader, SlowDown
from objstore.model.instant import Instant
from tests.kit.log_access import held_entries

A, B, C = ReplicaId("a@1"), ReplicaId("b@1"), ReplicaId("c@1")
NOW = Instant(0)


def run(log):
    """Take a Ready and advance past it."""
    ready = log.take_ready()
    log.advance(ready)
    return ready


def alone(**config):
    log = PartitionLog(LogConfig(replica=A, **config), LogState.initial(A))
    assert log.become_leader(Epoch(1), NOW) is None
    return log


def follower():
    """Return one of three followers, before any promise."""
    return PartitionLog(LogConfig(replica=B), LogState.initial(A, B, C))


def append(entries, *, epoch=1, after=(0, 0), commit=0):
    return AppendRequest(A, B, Epoch(epoch), after[1], after[0], commit, 0, tuple(entries))


def test_sole_replica_becomes_leader_without_waiting_for_any_message():
    """The promise, the no-op and its commit share one transaction (rules 1 and 3)."""
    ready = run(alone())
    assert ready.hard_state == HardState(Epoch(1), A, 1)
    assert [entry.kind for entry in ready.committed] == [EntryKind.NO_OP]
    assert ready.soft_state.role is Role.LEADER


def test_sole_replica_persists_and_commits_an_entry_in_one_step():
    """Both lists are the same object, and payloads are not serialized."""
    log = alone()
    run(log)
    payloads = [object(), object()]
    assert log.propose(payloads, NOW) == 2
    ready = run(log)
    assert ready.entries is ready.committed
    assert [entry.payload for entry in ready.committed] == payloads
    assert ready.hard_state is None
    assert log.applied_index == 3


def test_sole_replica_keeps_no_applied_entries_in_memory():
    log = alone()
    for _ in range(3):
        log.propose([b"x"] * 10, NOW)
        run(log)
    assert held_entries(log) == []
    assert log.next_deadline() is None
    assert not log.has_ready


def test_consecutive_proposals_are_persisted_in_one_batch():
    """This is group commit."""
    log = alone()
    run(log)
    log.propose([b"x"], NOW)
    ready = log.take_ready()
    assert log.propose([b"y"], NOW) == 3
    assert log.propose([b"z"], NOW) == 4
    assert not log.has_ready
    log.advance(ready)
    assert [entry.payload for entry in run(log).entries] == [b"y", b"z"]


def test_single_replica_confirms_reads_immediately():
    """The read still waits for the leader's no-op (rules 3 and 6)."""
    log = alone()
    assert log.request_read("early", NOW) is None
    assert run(log).reads == [ReadState("early", 1)]
    log.propose([b"x"], NOW)
    run(log)
    log.request_read("late", NOW)
    assert run(log).reads == [ReadState("late", 2)]


def test_single_replica_restarts_from_its_applied_index():
    """It needs no stored log entries."""
    state = LogState(
        hard_state=HardState(Epoch(4), A, 0),
        applied=70,
        compacted_index=70,
        compacted_epoch=4,
        membership=Membership((A,)),
    )
    log = PartitionLog(LogConfig(replica=A), state)
    assert isinstance(log.become_leader(Epoch(4), NOW), NotLeader)
    assert log.become_leader(Epoch(5), NOW) is None
    assert log.become_leader(Epoch(5), NOW) is None
    ready = run(log)
    assert [(entry.epoch, entry.index) for entry in ready.committed] == [(5, 71)]
    assert log.image_point("data").epoch == 5


@pytest.mark.parametrize("size", [1, 64])
def test_proposal_above_the_entry_limit_returns_slow_down(size):
    """An unbounded queue would turn overload into a crash (trap T17)."""
    log = alone(inflight_entries_max=64)
    run(log)
    taken = sum(isinstance(log.propose([b""] * size, NOW), int) for _ in range(100))
    assert taken * size == 64
    assert isinstance(log.propose([b""], NOW), SlowDown)
    run(log)
    assert isinstance(log.propose([b""], NOW), int)


def test_proposal_above_the_byte_limit_returns_slow_down():
    """A lone batch may exceed the limit, or it could never be written (trap T17)."""
    log = alone(inflight_bytes_max=100)
    run(log)
    assert log.propose([b"x" * 200], NOW) == 2
    assert isinstance(log.propose([b"x"], NOW), SlowDown)
    run(log)
    assert log.propose([b"x" * 60], NOW) == 3
    assert isinstance(log.propose([b"x" * 60], NOW), SlowDown)


def test_taking_a_second_ready_batch_raises_until_the_first_is_acknowledged_with_advance():
    """Two outstanding Readies could be persisted out of order."""
    log = alone()
    ready = log.take_ready()
    with pytest.raises(InvariantError, match="advance over it first"):
        log.take_ready()
    log.advance(ready)
    with pytest.raises(InvariantError, match="only the Ready that is out"):
        log.advance(ready)


def test_next_ready_returns_none_if_there_is_nothing_to_persist_send_or_apply():
    log = alone()
    ready = log.next_ready()
    assert ready is not None
    assert log.next_ready() is None
    log.advance(ready)
    assert not log.has_ready
    assert log.next_ready() is None
    log.propose([b"x"], NOW)
    assert [entry.payload for entry in log.next_ready().entries] == [b"x"]


def test_empty_proposal_raises():
    log = alone()
    with pytest.raises(InvariantError, match="needs a payload"):
        log.propose([], NOW)


def test_follower_rejects_proposals_and_reads_with_a_leader_hint():
    log = follower()
    log.receive(append([]), NOW)
    assert log.propose([b"x"], NOW) == NotLeader(leader=A)
    assert log.request_read("r", NOW) == NotLeader(leader=A)


def test_message_for_another_replica_raises():
    message = AppendRequest(A, C, Epoch(1), 0, 0, 0, 0)
    with pytest.raises(InvariantError, match="not meant for"):
        follower().receive(message, NOW)


def test_number_of_committed_entries_applied_per_batch_is_limited():
    """A follower that catches up must not apply thousands of entries in one transaction."""
    log = PartitionLog(LogConfig(replica=B, apply_entries_max=4), LogState.initial(A, B, C))
    log.receive(append([Entry(1, i, b"x") for i in range(1, 11)], commit=10), NOW)
    portions = []
    while log.has_ready:
        portions.append([entry.index for entry in run(log).committed])
    assert portions == [[1, 2, 3, 4], [5, 6, 7, 8], [9, 10]]


def test_leader_steps_down_when_another_replica_is_assigned_as_leader():
    """An assignment can stop a leader, but never causes a promise."""
    log = alone()
    run(log)
    log.observe_leader(Epoch(1), B)
    assert log.role is Role.LEADER
    log.observe_leader(Epoch(2), B)
    assert log.role is Role.FOLLOWER
    assert log.epoch == 1
    assert log.propose([b"x"], NOW) == NotLeader(leader=B)
    assert run(log).soft_state.leader == B


def test_follower_reports_a_leader_change_to_its_caller_only_if_the_assigned_leader_is_different():
    """Callers are redirected even before the new leader has sent a message."""
    log = follower()
    log.receive(append(()), NOW)
    assert run(log).soft_state == SoftState(Role.FOLLOWER, A, Epoch(1))
    log.observe_leader(Epoch(2), C)
    assert log.has_ready
    assert run(log).soft_state == SoftState(Role.FOLLOWER, C, Epoch(1))
    log.observe_leader(Epoch(3), C)
    assert not log.has_ready
    assert log.take_ready().soft_state is None


def test_timer_call_before_the_deadline_does_nothing():
    log = alone()
    log.handle_timer(Instant(10**9))
    run(log)
    assert not log.has_ready


def test_number_of_applied_entries_kept_in_memory_is_limited():
    """A briefly offline follower catches up from memory, but memory must not grow with the log."""
    log = PartitionLog(
        LogConfig(replica=B, retained_entries=10, retained_bytes=10**6), LogState.initial(A, B, C)
    )
    entries = [Entry(1, i, b"x") for i in range(1, 41)]
    log.receive(append(entries, commit=40), NOW)
    ready = run(log)
    assert ready.compact_to == 0
    assert [entry.index for entry in held_entries(log)] == list(range(31, 41))
    log.receive(append([], after=(1, 40), commit=40), NOW)
    assert run(log).compact_to == 30


def test_total_size_of_applied_entries_kept_in_memory_is_limited():
    log = PartitionLog(
        LogConfig(replica=B, retained_entries=10, retained_bytes=250), LogState.initial(A, B, C)
    )
    log.receive(append([Entry(1, i, b"x" * 100) for i in range(1, 6)], commit=5), NOW)
    run(log)
    assert [entry.index for entry in held_entries(log)] == [4, 5]


def test_inconsistent_initial_state_raises():
    with pytest.raises(InvariantError, match="apply cursor"):
        PartitionLog(LogConfig(replica=A), LogState(applied=1, compacted_index=2))
    with pytest.raises(InvariantError, match="beyond the end"):
        PartitionLog(LogConfig(replica=A), LogState(applied=3, compacted_index=2))


def test_sole_voter_never_tells_a_learner_that_unsynced_entries_are_committed():
    """Appends may be sent before the local fsync. If that fails, no replica may have applied its entries (rule 5)."""
    log = alone()
    run(log)
    assert isinstance(log.propose_change(MembershipChange(ChangeKind.ADD_LEARNER, B), NOW), int)
    readies = [run(log)]
    log.propose([b"x"], NOW)
    readies.append(run(log))
    for ready in readies:
        appends = [message for message in ready.messages if isinstance(message, AppendRequest)]
        assert appends or not ready.messages
        for message in appends:
            assert message.commit < ready.entries[0].index <= ready.committed[-1].index
    assert any(ready.messages for ready in readies)
