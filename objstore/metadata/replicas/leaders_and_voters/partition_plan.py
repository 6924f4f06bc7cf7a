"""Planning for one partition: chooses its leader, and the next change toward its target members. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from typing import Final

from objstore.consensus import ChangeKind, Membership, MembershipChange, ReplicaId
from objstore.consensus.quorum import has_majority
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import PartitionId

__all__ = [
    "VOTERS_MIN",
    "choose_leader",
    "keeps_quorum",
    "matches_target",
    "next_change",
    "to_demote",
    "with_majority_in",
]

VOTERS_MIN: Final = 3


def next_change(  # noqa: PLR0913 - the target, and what is known about the replicas
    membership: Membership,
    wanted: Sequence[ReplicaId],
    leader: ReplicaId,
    *,
    has_caught_up: Callable[[ReplicaId], bool],
    gone: Collection[ReplicaId] = (),
    offline: Collection[ReplicaId] = (),
    demoted: Collection[ReplicaId] = (),
) -> MembershipChange | None:
    """Return the next membership change toward the target voters in `wanted`, or None if no change is needed or possible yet.

    New replicas are added before unwanted ones are removed, so that no step reduces redundancy. There are two exceptions. An
    unwanted learner is removed first, because nothing depends on it. So is an unwanted voter in `gone` (permanently lost),
    because it raises the quorum but cannot vote. The leader is never removed; it must transfer leadership first.

    Unwanted voters in `offline` are removed before the other unwanted ones, because the quorum may need those until then.
    The voters in `demoted` become learners before anything else changes.
    """
    for voter in membership.voters:
        if voter in demoted:
            return MembershipChange(ChangeKind.DEMOTE, voter)
    unwanted = [voter for voter in membership.voters if voter not in wanted and voter != leader]
    removable = [learner for learner in membership.learners if learner not in wanted]
    removable += [voter for voter in unwanted if voter in gone]
    if removable:
        return MembershipChange(ChangeKind.REMOVE, removable[0])
    for learner in membership.learners:
        if has_caught_up(learner) and learner not in demoted:
            return MembershipChange(ChangeKind.PROMOTE, learner)
    for replica in wanted:
        if replica not in membership.members:
            return MembershipChange(ChangeKind.ADD_LEARNER, replica)
    if unwanted and not membership.learners:
        first = next((voter for voter in unwanted if voter in offline), unwanted[0])
        return MembershipChange(ChangeKind.REMOVE, first)
    return None


def to_demote(
    membership: Membership, node_of: Callable[[ReplicaId], Hashable], absent: Collection[Hashable]
) -> tuple[ReplicaId, ...]:
    """Return the replicas that should not vote while the nodes in `absent` are offline.

    If one node has two of five replicas, the other three are a bare majority. As the only voters, they survive a further loss.
    They must be on three nodes, so that every commit still reaches two nodes.
    """
    away = tuple(replica for replica in membership.members if node_of(replica) in absent)
    left = [node_of(voter) for voter in membership.voters if voter not in away]
    is_pair = len(away) == len(left) - 1 and len(set(map(node_of, away))) == 1
    return away if is_pair and len(left) == len(set(left)) == VOTERS_MIN else ()


def keeps_quorum(
    membership: Membership, change: MembershipChange, offline: Collection[ReplicaId]
) -> bool:
    """Return whether a majority of the voters would be online after a membership change. If not, the partition would halt."""
    voters = (change.applied_to(membership) or membership).voters
    return 2 * sum(voter in offline for voter in voters) < len(voters)


def choose_leader(
    voters: Collection[ReplicaId],
    load: Mapping[ReplicaId, int],
    *,
    usable: Collection[ReplicaId],
    wanted: Collection[ReplicaId],
    avoid: ReplicaId,
) -> ReplicaId | None:
    """Choose a partition's leader among the voters that are in `usable`. Return None if there is no such voter.

    Prefer a target member (`wanted`), then a catalog drive, and then the replica that leads the fewest partitions (`load`).
    `avoid` is the previous leader, which failed to respond, so it is chosen only if there is no alternative.
    """
    candidates = [voter for voter in voters if voter in usable]
    if not candidates:
        return None
    return min(
        candidates,
        key=lambda voter: (
            voter == avoid,
            voter not in wanted,
            not is_catalog_drive(voter),
            load.get(voter, 0),
            voter,
        ),
    )


def matches_target(membership: Membership | None, wanted: Sequence[ReplicaId]) -> bool:
    """Return whether the voters are exactly the target members, and there are no learners."""
    return (
        membership is not None and set(membership.voters) == set(wanted) and not membership.learners
    )


def with_majority_in(
    members_of: Mapping[PartitionId, Membership], replicas: Collection[ReplicaId]
) -> frozenset[PartitionId]:
    """Return the partitions in which a majority of the voters is among the given replicas."""
    return frozenset(p for p, each in members_of.items() if has_majority(each.voters, replicas))
