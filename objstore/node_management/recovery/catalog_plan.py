"""The catalog recovery plan: which metadata partitions have lost their majority, and which replica continues each. Pure.

The most advanced surviving log decides, as in a leader takeover. If a majority of its voters survives, the partition has all
acknowledged writes and is left alone. Otherwise that log's replica becomes the only voter. The log may be a learner's, or a copy
that is not in service. A partition without any surviving log restarts empty, because it would otherwise block listings, the sweep
and the rebalancer for ever.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from objstore.consensus import Epoch, Membership, ReplicaId
from objstore.consensus.quorum import has_majority
from objstore.metadata.replicas.log import LogEnd
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring

__all__ = ["EPOCH_STEP", "CatalogPlan", "Restart", "plan_catalog"]

EPOCH_STEP: Final = 2**32
"""A forced epoch is the next multiple of this, which the lost replicas cannot reach by changing leaders among themselves."""


class Restart(NamedTuple):
    """The replica that continues a partition alone, and the epoch of its membership entry."""

    replica: ReplicaId
    epoch: Epoch


@dataclass
class CatalogPlan:
    """The changes that give every partition a majority again."""

    restarts: dict[PartitionId, Restart] = field(default_factory=dict)
    empty: set[PartitionId] = field(default_factory=set)
    """The partitions of `restarts` that have no surviving replica."""
    overruled: dict[ReplicaId, NodeId] = field(default_factory=dict)
    """The missing voters of these partitions, with the nodes that had them."""
    sources: dict[PartitionId, ReplicaId] = field(default_factory=dict)
    """The most advanced log of every partition that has one."""
    ahead: dict[PartitionId, set[ReplicaId]] = field(default_factory=dict)
    """The missing replicas that may have acknowledged writes which no surviving log has, by partition."""


def plan_catalog(
    logs: Mapping[ReplicaId, Mapping[PartitionId, LogEnd]],
    rings: Sequence[Ring],
    assigned: Mapping[PartitionId, int],
    *,
    leaving: Collection[ReplicaId] = (),
    copies: Collection[ReplicaId] = (),
) -> CatalogPlan:
    """Plan from the `logs` of all surviving drives, the metadata `rings` (newest last), and the `assigned` epochs.

    `logs` must not be empty. Empty partitions avoid the `leaving` drives. The logs named in `copies` are no part of a majority.
    """
    plan = CatalogPlan()
    nodes = {ReplicaId(member.drive): member.node for ring in rings for member in ring.members}
    hosts = sorted(logs.keys() - {*leaving, *copies}) or sorted(logs.keys() - {*copies} or logs)
    for partition in map(PartitionId, range(rings[-1].partitions_count)):
        ends = {
            replica: end
            for replica, held in sorted(logs.items())
            if (end := held.get(partition)) is not None and end.membership.voters
        }
        epoch = assigned.get(partition, 0)
        if ends:
            best, end = max(ends.items(), key=lambda item: (*item[1][:2], item[0] not in copies))
            plan.sources[partition] = best
            voters: Collection[ReplicaId] = end.membership.voters
            if end.epoch and end.epoch % EPOCH_STEP == 0 and best not in copies:
                # An interrupted recovery has forced this replica, which has not led since.
                plan.restarts[partition] = Restart(best, Epoch(end.epoch))
                continue
            if has_majority(voters, ends):
                continue
            epoch = max(epoch, end.epoch)
            if best in copies or _could_commit_without(end.membership, ends):
                plan.ahead[partition] = set(end.membership.members) - ends.keys()
        else:
            best = hosts[partition % len(hosts)]
            voters = {ReplicaId(drive) for ring in rings for drive in ring.homes(partition)}
            plan.empty.add(partition)
            plan.ahead[partition] = set(voters)
        plan.restarts[partition] = Restart(best, Epoch((epoch // EPOCH_STEP + 1) * EPOCH_STEP))
        plan.overruled |= {v: nodes.get(v, NodeId("")) for v in voters if v not in logs}
    return plan


def _could_commit_without(membership: Membership, survivors: Collection[ReplicaId]) -> bool:
    """Return whether the missing replicas are a majority, or became one by promoting a learner, which needs no survivor."""
    missing = [replica for replica in membership.members if replica not in survivors]
    promoted = [replica for replica in membership.learners if replica in missing][:1]
    return has_majority([*membership.voters, *promoted], missing)
