"""Failure domains: each drive is one on a single node, and each node is one in a cluster of two or more."""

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
    """Return the members, sorted, with their current nodes and zones.

    A member that is not in `nodes` keeps its node. On a single node, each drive gets its own domain, named `ALONE/DRIVE`.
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
    """Return the number of failure domains that have an active drive."""
    return len(dict.fromkeys(member.node for member in members if not member.is_draining))
