"""Replica planning for a partition: the choice of leader, and the next change toward the wanted membership. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence

from objstore.consensus import ChangeKind, Membership, MembershipChange, ReplicaId
from objstore.model.names import PartitionId

__all__ = [
    "choose_leader",
    "is_aligned",
    "keeps_quorum",
    "next_change",
    "spread_leaders",
    "survives_any",
    "with_majority_in",
]


def next_change(
    membership: Membership,
    wanted: Sequence[ReplicaId],
    leader: ReplicaId,
    *,
    has_caught_up: Callable[[ReplicaId], bool],
    gone: Collection[ReplicaId] = (),
) -> MembershipChange | None:
    """Return the next step from a membership to the wanted voters; None where nothing is to be done, or not yet.

    What is missing comes before what is too many, so that no step lowers the number of copies; a learner that nobody
    wants any more goes first, because nothing depends on it. So does a voter whose store is gone for good: as long as it counts,
    the next one to be lost could leave no majority. A leader is never removed: another one leads before that.
    """
    unwanted = [voter for voter in membership.voters if voter not in wanted and voter != leader]
    useless = [learner for learner in membership.learners if learner not in wanted]
    useless += [voter for voter in unwanted if voter in gone]
    if useless:
        return MembershipChange(ChangeKind.REMOVE, useless[0])
    for learner in membership.learners:
        if has_caught_up(learner):
            return MembershipChange(ChangeKind.PROMOTE, learner)
    for replica in wanted:
        if replica not in membership.members:
            return MembershipChange(ChangeKind.ADD_LEARNER, replica)
    if unwanted and not membership.learners:
        return MembershipChange(ChangeKind.REMOVE, unwanted[0])
    return None


def keeps_quorum(
    membership: Membership, change: MembershipChange, offline: Collection[ReplicaId]
) -> bool:
    """Tell whether a majority of the voters is online after a change. Otherwise the change would stop the partition."""
    voters = (change.applied_to(membership) or membership).voters
    return 2 * sum(voter in offline for voter in voters) < len(voters)


def choose_leader(
    voters: Collection[ReplicaId],
    load: Mapping[ReplicaId, int],
    *,
    usable: Collection[ReplicaId],
    wanted: Collection[ReplicaId],
    not_this: ReplicaId,
) -> ReplicaId | None:
    """Return who should lead: a usable voter, wanted before unwanted, the one that leads least; None if there is nobody.

    `not_this` is taken only where there is nobody else: it is who led, or was asked to, and did not answer.
    """
    candidates = [voter for voter in voters if voter in usable]
    if not candidates:
        return None
    return min(
        candidates,
        key=lambda voter: (voter == not_this, voter not in wanted, load.get(voter, 0), voter),
    )


def spread_leaders(
    voters_of: Mapping[PartitionId, Collection[ReplicaId]],
    wanted_of: Mapping[PartitionId, Collection[ReplicaId]],
    usable: Collection[ReplicaId],
) -> dict[PartitionId, ReplicaId]:
    """Return a leader for each partition that can have one, evenly over the usable replicas."""
    load: dict[ReplicaId, int] = {}
    chosen: dict[PartitionId, ReplicaId] = {}
    for partition in sorted(voters_of):
        leader = choose_leader(
            voters_of[partition],
            load,
            usable=usable,
            wanted=wanted_of.get(partition, ()),
            not_this=ReplicaId(""),
        )
        if leader is not None:
            load[leader] = load.get(leader, 0) + 1
            chosen[partition] = leader
    return chosen


def is_aligned(membership: Membership | None, wanted: Sequence[ReplicaId]) -> bool:
    """Tell whether exactly the wanted replicas vote, and nobody is on the way."""
    return (
        membership is not None and set(membership.voters) == set(wanted) and not membership.learners
    )


def survives_any(voters: Collection[ReplicaId], node_of: Callable[[ReplicaId], str]) -> bool:
    """Tell whether a majority of the voters is left whichever node is lost next; `node_of` is empty for one that is away."""
    there = Counter(filter(None, map(node_of, voters)))
    return 2 * (there.total() - max(there.values(), default=0)) > len(voters)


def with_majority_in(
    members_of: Mapping[PartitionId, Membership], replicas: Collection[ReplicaId]
) -> frozenset[PartitionId]:
    """Return the partitions of which a majority of the voters is among these replicas."""
    return frozenset(
        partition
        for partition, members in members_of.items()
        if 2 * sum(voter in replicas for voter in members.voters) > len(members.voters)
    )
