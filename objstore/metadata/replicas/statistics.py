"""Counts of catalog replicas and leaders, for metrics and readiness checks. Does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.plan import with_majority_in
from objstore.model.names import PartitionId

__all__ = ["NO_REPLICAS", "STATES", "ReplicaStatistics", "replica_statistics"]

STATES: Final = ("leader", "follower", "learner", "offline", "unreadable")
"""The replica states in metrics. An unreadable replica is also counted as a leader, a follower or offline."""


class ReplicaStatistics(NamedTuple):
    """Replica and leader counts over all partitions at one time."""

    states: Mapping[str, int]
    leads: Mapping[ReplicaId, int]
    """The number of partitions that each in-service replica store leads."""
    partitions: int
    writable: int
    """The number of partitions with a serving leader and a quorum in service. Free space is not considered."""
    unaligned: int = 0
    """The number of partitions whose replicas differ from those that the metadata ring assigns."""
    snapshot_rows: int = 0


NO_REPLICAS: Final = ReplicaStatistics(dict.fromkeys(STATES, 0), {}, 0, 0)


def replica_statistics(
    members_of: Mapping[PartitionId, Membership],
    leaders: Mapping[PartitionId, ReplicaId],
    usable: Collection[ReplicaId],
    *,
    in_service: Collection[ReplicaId],
    unreadable_count: int,
) -> ReplicaStatistics:
    """Count replicas by state. `leaders` maps each served partition to its leader. Voters not in `usable` count as offline."""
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
