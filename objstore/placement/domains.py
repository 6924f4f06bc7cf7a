"""Failure domains: each drive on a single node, and each node as soon as there are two or more."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from objstore.model.names import DriveId, NodeId, Zone
from objstore.placement.members import Member, sort_members

__all__ = ["ONE_ZONE", "count_domains", "in_domains"]

ONE_ZONE: Final = Zone("zone-1")
"""The zone of all nodes that were never started with `--zone`."""


def in_domains(
    members: Iterable[Member],
    nodes: Mapping[DriveId, NodeId],
    zones: Mapping[NodeId, Zone],
    *,
    alone: str,
) -> tuple[Member, ...]:
    """Return the members with the domains that they have now, in order.

    `nodes` has the node of each drive that is recorded; other members stay as they are. `alone` begins the names of domains where
    there is a single node.
    """
    is_alone = len(dict.fromkeys(nodes.values())) < 2

    def placed(member: Member) -> Member:
        if is_alone:
            return msgspec.structs.replace(
                member, node=NodeId(f"{alone}/{member.drive}"), zone=ONE_ZONE
            )
        node = nodes.get(member.drive, member.node)
        return msgspec.structs.replace(member, node=node, zone=zones.get(node, member.zone))

    return sort_members(map(placed, members))


def count_domains(members: Iterable[Member]) -> int:
    """Return how many nodes can take something."""
    return len(dict.fromkeys(member.node for member in members if not member.is_draining))
