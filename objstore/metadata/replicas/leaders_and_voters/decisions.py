"""Leader assignments and membership changes, decided for all partitions at once. Does no I/O.

Both kinds of coordinator use this module: that of a standalone node, which observes its replica stores directly, and that of a
cluster, which relies on the nodes' status reports. Each passes its view of the replicas as a `ReplicaView`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.leaders_and_voters.partition_plan import choose_leader
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import PartitionId

__all__ = ["MembershipSteps", "ReplicaView", "missing_leaders", "next_steps"]

STEPS_MAX: Final = 16


@dataclass(frozen=True, slots=True)
class ReplicaView:
    """A coordinator's current view of the replicas of all partitions."""

    leader_of: Callable[[PartitionId], ReplicaId]
    """Returns the most recently assigned leader of a partition."""
    members: Mapping[PartitionId, Membership]
    wanted: Mapping[PartitionId, Sequence[ReplicaId]]
    """The replicas that the metadata ring assigns to each partition (its target members)."""
    serving: Container[PartitionId]
    """The partitions whose assigned leader is serving."""
    eligible: Callable[[PartitionId, Collection[ReplicaId]], Collection[ReplicaId]]
    """Returns the voters of a partition that are eligible to lead it."""


@dataclass(frozen=True, slots=True)
class MembershipSteps:
    """The next leader changes and membership changes to make. They move replicas to where the ring assigns them."""

    moves: dict[PartitionId, ReplicaId] = field(default_factory=dict)
    """The new leader for each partition whose current leader is not among the replicas that the ring assigns to it."""
    aligning: dict[PartitionId, tuple[ReplicaId, ...]] = field(default_factory=dict)
    """The partitions that need a membership change. Each is mapped to its permanently lost voters, if it has any."""


def missing_leaders(
    view: ReplicaView,
    *,
    is_late: Callable[[PartitionId], bool],
    full: Collection[ReplicaId] = (),
) -> dict[PartitionId, ReplicaId]:
    """Choose new leaders for the partitions whose leader is unusable or did not start serving in time (`is_late`).

    `full` lists the replicas whose drives are out of space. A serving leader on such a drive is kept if most voters' drives are
    out of space too, because no other leader could commit writes either.
    """
    load: dict[ReplicaId, int] = {}
    missing = []
    for partition, membership in sorted(view.members.items()):
        leader, voters = view.leader_of(partition), membership.voters
        is_serving = partition in view.serving
        is_eligible = leader in view.eligible(partition, voters)
        may_stay = leader in full and len({*full} & {*voters}) * 2 > len(voters)
        if (is_eligible and (is_serving or not is_late(partition))) or (may_stay and is_serving):
            load[leader] = load.get(leader, 0) + 1
        elif voters:
            missing.append(partition)
    chosen = {}
    for partition in missing:
        voters = view.members[partition].voters
        found = choose_leader(
            voters,
            load,
            usable=view.eligible(partition, voters),
            wanted=view.wanted.get(partition, ()),
            avoid=view.leader_of(partition),
        )
        if found is not None:
            chosen[partition] = found
            load[found] = load.get(found, 0) + 1
    return chosen


def next_steps(
    view: ReplicaView,
    unaligned: Sequence[PartitionId],
    *,
    usable: Collection[ReplicaId],
    kept: Collection[ReplicaId],
) -> MembershipSteps:
    """Plan the next step for the partitions in `unaligned`, whose replicas differ from those that the ring assigns.

    The step is a membership change, or a leader change if all assigned replicas are voters but the leader is not one of them.
    A partition is skipped unless it has a serving leader and all its assigned replicas are in `usable`. Voters that are not in
    `kept` count as permanently lost. At most `STEPS_MAX` steps are planned.
    """
    steps = MembershipSteps()
    for partition in unaligned:
        wanted, leader = view.wanted[partition], view.leader_of(partition)
        if partition not in view.serving or not all(replica in usable for replica in wanted):
            continue
        voters = view.members[partition].voters
        better = [replica for replica in wanted if replica in voters]
        if leader not in wanted and len(better) == len(wanted):
            better = [*filter(is_catalog_drive, better)] or better
            steps.moves[partition] = better[partition % len(better)]
        else:
            steps.aligning[partition] = tuple(voter for voter in voters if voter not in kept)
        if len(steps.moves) + len(steps.aligning) == STEPS_MAX:
            break
    return steps
