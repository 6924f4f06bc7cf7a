"""Leader assignments and membership changes, decided for all partitions at once. Pure.

Both kinds of coordinator use this module: the local coordinator, which observes its stores directly, and the cluster coordinator,
which relies on reports. Each passes its view of the replicas as a `Picture`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.plan import choose_leader
from objstore.model.names import PartitionId

__all__ = ["Picture", "Steps", "missing_leaders", "next_steps"]

ALIGNED_AT_ONCE: Final = 16


@dataclass(frozen=True, slots=True)
class Picture:
    """What is known of the replicas at a moment."""

    leader_of: Callable[[PartitionId], ReplicaId]
    """Who was named last."""
    members: Mapping[PartitionId, Membership]
    wanted: Mapping[PartitionId, Sequence[ReplicaId]]
    """Who is to hold the partitions."""
    serving: Container[PartitionId]
    """Partitions whose named leader serves."""
    eligible: Callable[[PartitionId, Collection[ReplicaId]], Collection[ReplicaId]]
    """Returns who of the voters may lead a partition."""


@dataclass(frozen=True, slots=True)
class Steps:
    """What brings members nearer to those that are wanted."""

    moves: dict[PartitionId, ReplicaId] = field(default_factory=dict)
    """Leaders that give way, because nobody wants them there."""
    aligning: dict[PartitionId, tuple[ReplicaId, ...]] = field(default_factory=dict)
    """Partitions whose leader is to change the members, and the voters that are gone for good."""


def missing_leaders(
    picture: Picture,
    *,
    is_late: Callable[[PartitionId], bool],
    full: Collection[ReplicaId] = (),
) -> dict[PartitionId, ReplicaId]:
    """Choose leaders for the partitions whose leader is not usable, or did not begin to serve in time.

    A leader without room stays where a majority of the voters has none: another one would help nobody.
    """
    load: dict[ReplicaId, int] = {}
    missing = []
    for partition, membership in sorted(picture.members.items()):
        leader, voters = picture.leader_of(partition), membership.voters
        is_serving = partition in picture.serving
        is_well = leader in picture.eligible(partition, voters)
        may_stay = leader in full and len({*full} & {*voters}) * 2 > len(voters)
        if (is_well and (is_serving or not is_late(partition))) or (may_stay and is_serving):
            load[leader] = load.get(leader, 0) + 1
        elif voters:
            missing.append(partition)
    chosen = {}
    for partition in missing:
        voters = picture.members[partition].voters
        found = choose_leader(
            voters,
            load,
            usable=picture.eligible(partition, voters),
            wanted=picture.wanted.get(partition, ()),
            not_this=picture.leader_of(partition),
        )
        if found is not None:
            chosen[partition] = found
            load[found] = load.get(found, 0) + 1
    return chosen


def next_steps(
    picture: Picture,
    unaligned: Sequence[PartitionId],
    *,
    usable: Collection[ReplicaId],
    kept: Collection[ReplicaId],
) -> Steps:
    """Take steps towards the wanted members; a leader that is not wanted gives way when the others are there.

    `kept` are the replicas that may come back.
    """
    steps = Steps()
    for partition in unaligned:
        wanted, leader = picture.wanted[partition], picture.leader_of(partition)
        if partition not in picture.serving or not all(replica in usable for replica in wanted):
            continue
        voters = picture.members[partition].voters
        better = [replica for replica in wanted if replica in voters]
        if leader not in wanted and len(better) == len(wanted):
            steps.moves[partition] = better[partition % len(better)]
        else:
            steps.aligning[partition] = tuple(voter for voter in voters if voter not in kept)
        if len(steps.moves) + len(steps.aligning) == ALIGNED_AT_ONCE:
            break
    return steps
