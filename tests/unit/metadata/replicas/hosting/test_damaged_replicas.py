"""Leader eligibility after lookups have found damage in replicas."""

from __future__ import annotations

import apsw
import pytest

from objstore.consensus import ReplicaId
from objstore.metadata.replicas.hosting.damaged_replicas import (
    SETTLED_S,
    UNRECOVERABLE_S,
    ReplicaTrust,
    is_damage,
    is_unreadable,
)
from objstore.model.errors import CorruptRecord, DriveUnavailable, UnknownFormat
from objstore.model.names import PartitionId

A, B, C = (ReplicaId(name) for name in "abc")
ALL = {A, B, C}
P, Q = PartitionId(1), PartitionId(2)
ROW = CorruptRecord("row")


def doubt(trust, replica, *, others=ALL, partition=P, cause=ROW, now=0.0):
    return trust.note_unreadable(replica, partition, cause, others=set(others) - {replica}, now=now)


def test_unreadable_replica_leads_only_as_a_last_resort():
    """Its log is intact, so it still votes."""
    trust = ReplicaTrust()
    assert doubt(trust, A)
    assert trust.eligible(P, ALL, ALL) == {B, C}
    assert trust.eligible(P, ALL, {A}, {A, B}) == {B}
    assert trust.eligible(P, ALL, {A}) == {A}
    assert trust.eligible(Q, ALL, ALL) == ALL
    assert trust.votes(A, P)


def test_failovers_for_damaged_rows_pause_once_reads_have_found_damage_on_every_replica():
    """Otherwise a row that was written damaged would cause endless rebuilds."""
    trust = ReplicaTrust()
    assert [doubt(trust, replica) for replica in (A, B, C)] == [True, True, False]
    assert not trust.has_unreadable
    assert trust.eligible(P, ALL, ALL) == ALL
    assert not doubt(trust, A, now=UNRECOVERABLE_S - 1)
    assert list(trust.unreadable_of(A, UNRECOVERABLE_S - 1)) == []
    assert doubt(trust, A, now=UNRECOVERABLE_S)
    assert doubt(trust, A, partition=Q)


def test_replica_with_a_read_error_is_reported_for_replacement_only_after_a_delay():
    """If the row is damaged everywhere, a discarded store could not be rebuilt."""
    trust = ReplicaTrust()
    doubt(trust, A, now=10.0)
    assert list(trust.unreadable_of(A, 10.0 + SETTLED_S - 0.1)) == []
    assert [partition for partition, _ in trust.unreadable_of(A, 10.0 + SETTLED_S)] == [P]
    doubt(trust, A, now=12.0)
    assert [partition for partition, _ in trust.unreadable_of(A, 10.0 + SETTLED_S)] == [P]


def test_damaged_replica_may_lead_only_while_no_other_replica_is_reachable():
    """It serves what it can until another replica returns and takes over."""
    trust = ReplicaTrust()
    assert not doubt(trust, A, others=())
    assert trust.eligible(P, ALL, {A}) == {A}
    assert trust.eligible(P, ALL, {A, C}) == {C}


def test_replica_with_a_read_error_stays_eligible_to_lead_if_the_others_have_stopped_as_damaged():
    trust = ReplicaTrust()
    trust.note_damaged(B, P)
    trust.note_damaged(C, P)
    assert not doubt(trust, A)
    assert trust.eligible(P, ALL, ALL) == {A}
    assert list(trust.damaged_of(B)) == [P]


def test_replacement_of_an_unreadable_replica_is_not_marked_unreadable():
    trust = ReplicaTrust()
    doubt(trust, A)
    trust.forget(A)
    assert trust.eligible(P, ALL, ALL) == ALL


def test_replica_with_an_io_error_on_read_is_reported_as_damaged():
    """A bad sector stays unreadable, but a rebuilt file uses other sectors."""
    trust = ReplicaTrust()
    doubt(trust, A, cause=apsw.IOError("sector"))
    ((partition, fault),) = trust.unreadable_of(A, SETTLED_S)
    assert partition == P
    assert is_damage(fault)


@pytest.mark.parametrize(
    ("fault", "is_damaged", "cannot_be_read"),
    [
        (CorruptRecord("row"), True, True),
        (apsw.CorruptError("page"), True, True),
        (apsw.NotADBError("file"), True, True),
        (UnknownFormat("newer"), False, False),
        (apsw.IOError("drive"), False, True),
        (DriveUnavailable("gone"), False, False),
        (apsw.BusyError("lock"), False, False),
    ],
)
def test_error_is_classified_as_damage_only_if_it_indicates_corruption(
    fault, is_damaged, cannot_be_read
):
    """Such a catalog must not be discarded and rebuilt."""
    assert is_damage(fault) is is_damaged
    assert is_unreadable(fault) is cannot_be_read
