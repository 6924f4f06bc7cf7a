"""Ring members: the drives that a ring may use, in canonical order.

Members are sorted by drive ID, so the same cluster always yields the same ring. Reachability is not considered: a ring assigns
primary drives, and the failure detector decides whether they are online.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from objstore.model.errors import InvalidArgument
from objstore.model.names import DriveId, NodeId, Zone

__all__ = [
    "MEMBERS_MAX",
    "WEIGHT_MAX",
    "Member",
    "active_drives",
    "active_members",
    "member_problems",
    "sort_members",
]

MEMBERS_MAX = 0xFFFF
"""A ring table stores a member's index in two bytes."""
WEIGHT_MAX = 1 << 20
"""Weights are ratios, such as units of 100 GB. A larger number is probably a byte count, given by mistake."""


class Member(msgspec.Struct, frozen=True, array_like=True):
    """A drive in a ring, with its node and zone.

    `weight` is the drive's share of the load relative to the other drives, from 1 to `WEIGHT_MAX`. A draining drive gets no
    slots, but stays a member so that its data can be read until it has moved. The other members are *active*.
    """

    drive: DriveId
    node: NodeId
    zone: Zone
    weight: int = 1
    is_draining: bool = False


def sort_members(members: Iterable[Member]) -> tuple[Member, ...]:
    """Return the members sorted by drive ID. Raises `InvalidArgument` with all of their `member_problems`."""
    ordered = tuple(sorted(members, key=lambda member: member.drive))
    problems = member_problems(ordered)
    if problems:
        raise InvalidArgument("; ".join(problems), argument_name="members")
    return ordered


def active_members(members: Iterable[Member]) -> tuple[int, ...]:
    return tuple(index for index, member in enumerate(members) if not member.is_draining)


def active_drives(members: Iterable[Member]) -> list[DriveId]:
    return [member.drive for member in members if not member.is_draining]


def member_problems(members: tuple[Member, ...]) -> list[str]:
    """Return every reason why the members, in this order, cannot form a ring."""
    problems = []
    if len(members) > MEMBERS_MAX:
        problems.append(f"a ring has at most {MEMBERS_MAX} drives, not {len(members)}")
    zone_of_node: dict[NodeId, Zone] = {}
    previous = None
    for member in members:
        if previous is not None and member.drive <= previous:
            fault = "appears twice" if member.drive == previous else "is out of order"
            problems.append(f"drive {member.drive} {fault}")
        if not 1 <= member.weight <= WEIGHT_MAX:
            problems.append(
                f"drive {member.drive} has weight {member.weight}, not 1 to {WEIGHT_MAX}"
            )
        if zone_of_node.setdefault(member.node, member.zone) != member.zone:
            problems.append(f"node {member.node} is in two zones: drive {member.drive}")
        previous = member.drive
    return problems
