"""Failure domains: each drive is one while a single node stores the data, and each node is one while several do."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

import msgspec

from objstore.model.names import DriveId, NodeId, Zone
from objstore.placement.members import Member, sort_members

__all__ = ["ONE_ZONE", "count_domains", "count_nodes", "in_domains", "is_own_domain"]

ONE_ZONE: Final = Zone("zone-1")
"""The zone of all nodes that were never started with `--zone`."""


def in_domains(
    members: Iterable[Member],
    nodes: Mapping[DriveId, NodeId],
    zones: Mapping[NodeId, Zone],
    *,
    alone: str,
    draining: Collection[DriveId] = (),
) -> tuple[Member, ...]:
    """Return the members, sorted, with their current nodes and zones. The drives in `draining` get no slots.

    A member that is not in `nodes` keeps its node. If all other drives belong to one node, each drive of that node gets its own
    domain, named `ALONE/DRIVE`.
    """
    members = tuple(members)
    drives = {member.drive for member in members}.difference(draining)
    storing = {node for drive, node in nodes.items() if drive in drives}

    def placed(member: Member) -> Member:
        node = nodes.get(member.drive, member.node)
        zone = zones.get(node, member.zone)
        is_on_other_node = member.drive in nodes and node not in storing
        if len(storing) < 2 and not is_on_other_node:
            node, zone = NodeId(f"{alone}/{member.drive}"), ONE_ZONE
        return msgspec.structs.replace(
            member, node=node, zone=zone, is_draining=member.drive in draining
        )

    return sort_members(map(placed, members))


def is_own_domain(member: Member) -> bool:
    """Return whether `in_domains` has made this drive a failure domain of its own."""
    return member.node.endswith(f"/{member.drive}")


def count_domains(members: Iterable[Member]) -> int:
    """Return the number of failure domains that have an active drive."""
    return len(dict.fromkeys(member.node for member in members if not member.is_draining))


def count_nodes(members: Collection[Member]) -> int:
    """Return the number of nodes that have an active drive. Unlike `count_domains`, it is 1 for the drives of a single node."""
    if any(map(is_own_domain, members)):
        return 1
    return count_domains(members)
