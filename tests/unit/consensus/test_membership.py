"""Partition memberships, their changes and their encoding."""

from __future__ import annotations

import pytest

from objstore.consensus import (
    ChangeKind,
    Membership,
    MembershipChange,
    ReplicaId,
    decode_membership,
    encode_membership,
)
from objstore.model.errors import CorruptRecord
from tests.kit.log_access import make_replica_id

A, B, C, D = (ReplicaId(name) for name in "abcd")
START = Membership((A, C), (D,))

ENCODED_VERSION_1 = bytes.fromhex("01113d9d90db30a3fc9292a161a16391a164")
"""A stored sample of version 1, which must always stay readable."""


@pytest.mark.parametrize(
    ("kind", "replica", "result"),
    [
        (ChangeKind.ADD_LEARNER, B, Membership((A, C), (B, D))),
        (ChangeKind.ADD_LEARNER, A, None),
        (ChangeKind.ADD_LEARNER, D, None),
        (ChangeKind.PROMOTE, D, Membership((A, C, D), ())),
        (ChangeKind.PROMOTE, A, None),
        (ChangeKind.PROMOTE, B, None),
        (ChangeKind.REMOVE, C, Membership((A,), (D,))),
        (ChangeKind.REMOVE, D, Membership((A, C), ())),
        (ChangeKind.REMOVE, B, None),
    ],
)
def test_adding_promoting_or_removing_a_replica_gives_the_expected_membership(
    kind, replica, result
):
    assert MembershipChange(kind, replica).applied_to(START) == result


def test_last_voter_cannot_be_removed():
    """A partition without voters could never commit again."""
    assert MembershipChange(ChangeKind.REMOVE, A).applied_to(Membership((A,), (D,))) is None


def test_membership_distinguishes_voters_and_learners():
    assert START.members == (A, C, D)
    assert START.is_voter(A)
    assert not START.is_voter(D)
    assert START.is_learner(D)
    assert START.peers_of(C) == (A, D)


def test_replica_id_combines_the_drive_id_with_a_generation_number():
    """A store that forgot its promises must not vote under its old ID (trap T2)."""
    assert make_replica_id("drive-1", 1) == "drive-1@1"
    assert make_replica_id("drive-1", 1) != make_replica_id("drive-1", 2)


def test_membership_round_trips_and_version_1_sample_decodes():
    """Membership entries are stored and exchanged across releases."""
    assert decode_membership(encode_membership(START)) == START
    assert decode_membership(ENCODED_VERSION_1) == START


@pytest.mark.parametrize("damaged", [b"", b"\x01short", ENCODED_VERSION_1[:-1] + b"x", object()])
def test_corrupt_membership_raises(damaged):
    """It could produce majorities that do not overlap."""
    with pytest.raises(CorruptRecord):
        decode_membership(damaged)
