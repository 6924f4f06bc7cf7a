"""Counts of catalog replicas and leaders, for metrics and readiness checks. Does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.leaders_and_voters.partition_plan import with_majority_in
from objstore.model.names import PartitionId

__all__ = ["NO_REPLICAS", "STATES", "ReplicaStatistics", "replica_statistics"]

STATES: Final = ("leader", "follower", "learner", "offline", "unreadable")
"""The replica states that metrics report. They overlap: an unreadable replica also counts as leader, follower or offline."""


class ReplicaStatistics(NamedTuple):
    """Replica and leader counts over all partitions at one time."""

    states: Mapping[str, int]
    leads: Mapping[ReplicaId, int]
    """The number of partitions that each replica store leads. Stores that have failed or whose drive is full are left out."""
    partitions: int
    writable: int
    """The number of partitions with a serving leader and a majority of voters online. Voters on full drives count as online."""
    unaligned: int = 0
    """The number of partitions whose replicas differ from those that the metadata ring assigns."""
    image_rows: int = 0
    copy_problems: Sequence[str] = ()
    """One text for each replica copy from this node that repeats or makes no progress."""


NO_REPLICAS: Final = ReplicaStatistics(dict.fromkeys(STATES, 0), {}, 0, 0)


def replica_statistics(
    members_of: Mapping[PartitionId, Membership],
    leaders: Mapping[PartitionId, ReplicaId],
    usable: Collection[ReplicaId],
    *,
    in_service: Collection[ReplicaId],
    unreadable_count: int,
) -> ReplicaStatistics:
    """Count the replicas in each state, the leaders on each drive, and the writable partitions.

    A partition is writable if it has a serving leader in `leaders` and a majority of its voters in `in_service`. `usable` is
    `in_service` without the replicas on full drives. A voter that is not in `usable` counts as offline.
    """
    counts = dict.fromkeys(STATES, 0)
    for membership in members_of.values():
        counts["learner"] += len(membership.learners)
        for voter in membership.voters:
            counts["follower" if voter in usable else "offline"] += 1
    counts["leader"] = len(leaders)
    counts["follower"] = max(0, counts["follower"] - len(leaders))
    counts["unreadable"] = unreadable_count
    by_drive = Counter(leaders.values())
    leads = {replica: by_drive[replica] for replica in sorted(usable)}
    writable = with_majority_in(members_of, in_service) & leaders.keys()
    return ReplicaStatistics(counts, leads, len(members_of), len(writable))
