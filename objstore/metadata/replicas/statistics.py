"""Replica statistics for metrics and readiness. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.plan import with_majority_in
from objstore.model.names import PartitionId

__all__ = ["NO_REPLICAS", "STATES", "ReplicaStatistics", "replica_statistics"]

STATES: Final = ("leader", "follower", "learner", "offline", "unreadable")
"""A replica that is unreadable is a follower, a leader or offline as well."""


class ReplicaStatistics(NamedTuple):
    """Replica and leader counts over all partitions at one time."""

    states: Mapping[str, int]
    leads: Mapping[ReplicaId, int]
    """Partitions that each store in service leads."""
    partitions: int
    writable: int
    """Partitions that are served, and have a majority; whether it has room is another matter."""
    unaligned: int = 0
    """Partitions whose members differ from the ring."""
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
    """`leaders` are the leaders of the served partitions, and `usable` the stores that may lead."""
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
