"""Partition membership: voters, which form majorities, and learners, which only receive entries.

A `ReplicaId` identifies one incarnation of a drive's catalog file. A drive whose file was lost, restored from a copy or
re-created gets a new ID, because it may have forgotten its votes and must not vote again under the old ID. The new replica counts
toward no majority until it has been added as a learner, has caught up and has been promoted.

Every membership entry carries the full membership, never a delta. Consecutive memberships differ by one replica, so their
majorities overlap (`DESIGN.md` rule 7).
"""

from __future__ import annotations

from enum import Enum
from typing import NewType

import msgspec

from objstore.model.versioned import RecordCodec

__all__ = [
    "NO_MEMBERSHIP",
    "NO_REPLICA",
    "ChangeKind",
    "Membership",
    "MembershipChange",
    "ReplicaId",
    "decode_membership",
    "encode_membership",
]

ReplicaId = NewType("ReplicaId", str)
"""The ID of a replica. A replica that was wiped or restored from a copy gets a new ID, since it may have lost its past votes."""

NO_REPLICA = ReplicaId("")
"""The empty replica ID, for example while the leader is unknown."""


class Membership(msgspec.Struct, frozen=True, array_like=True):
    """The voters and learners of a partition, each sorted by replica ID."""

    voters: tuple[ReplicaId, ...] = ()
    learners: tuple[ReplicaId, ...] = ()

    @property
    def members(self) -> tuple[ReplicaId, ...]:
        return self.voters + self.learners

    def is_voter(self, replica: ReplicaId) -> bool:
        return replica in self.voters

    def is_learner(self, replica: ReplicaId) -> bool:
        return replica in self.learners

    def peers_of(self, replica: ReplicaId) -> tuple[ReplicaId, ...]:
        return tuple(member for member in self.members if member != replica)


NO_MEMBERSHIP = Membership()
"""The empty membership, held by a replica that has no stored state yet. Such a replica never votes for a leader."""


class ChangeKind(Enum):
    """The kinds of membership change."""

    ADD_LEARNER = "add_learner"
    PROMOTE = "promote"
    DEMOTE = "demote"
    REMOVE = "remove"


class MembershipChange(msgspec.Struct, frozen=True):
    """A membership change that affects a single replica."""

    kind: ChangeKind
    replica: ReplicaId

    def applied_to(self, membership: Membership) -> Membership | None:
        """Return the membership after this change, or None if the change is invalid, such as removing the last voter."""
        return _STEPS[self.kind](membership, self.replica)


def _add_learner(membership: Membership, replica: ReplicaId) -> Membership | None:
    if replica in membership.members:
        return None
    return Membership(membership.voters, tuple(sorted((*membership.learners, replica))))


def _promote(membership: Membership, replica: ReplicaId) -> Membership | None:
    if not membership.is_learner(replica):
        return None
    return Membership(
        tuple(sorted((*membership.voters, replica))),
        tuple(learner for learner in membership.learners if learner != replica),
    )


def _demote(membership: Membership, replica: ReplicaId) -> Membership | None:
    without = _remove(membership, replica) if membership.is_voter(replica) else None
    return without and _add_learner(without, replica)


def _remove(membership: Membership, replica: ReplicaId) -> Membership | None:
    if replica not in membership.members or membership.voters == (replica,):
        return None
    return Membership(
        tuple(voter for voter in membership.voters if voter != replica),
        tuple(learner for learner in membership.learners if learner != replica),
    )


_STEPS = {
    ChangeKind.ADD_LEARNER: _add_learner,
    ChangeKind.PROMOTE: _promote,
    ChangeKind.DEMOTE: _demote,
    ChangeKind.REMOVE: _remove,
}

_CODEC = RecordCodec(Membership, version=1)


def encode_membership(membership: Membership) -> bytes:
    return _CODEC.encode(membership)


def decode_membership(payload: object) -> Membership:
    """Decode the payload of a membership entry. Raises `CorruptRecord` or `UnknownFormat`."""
    return _CODEC.decode(payload if isinstance(payload, bytes) else b"")
