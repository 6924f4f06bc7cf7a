"""The ring builder: selects the members of the data ring and the metadata ring, and computes their next versions.

Each new ring keeps as many assignments of the previous one as it can. It is validated before anyone can publish it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import DRIVES, nodes_of, records_in, slot_of
from objstore.cluster.nodes import WITNESS, NodeRecord, list_nodes, zones_of
from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId, NodeId
from objstore.placement import (
    METADATA_PARTITIONS,
    ONE_ZONE,
    Member,
    Ring,
    assign,
    in_domains,
    sort_members,
    validate,
    validate_change,
)

__all__ = [
    "METADATA_WIDTH",
    "DataMembers",
    "PlacementError",
    "cluster_metadata_ring",
    "data_members",
    "local_metadata_ring",
    "migrated_metadata_ring",
    "next_ring",
    "ring_of_nodes",
]

METADATA_WIDTH: Final = 3
"""Replicas of a metadata partition."""


class PlacementError(ObjstoreError):
    """The drives cannot form a valid ring. Nothing was published."""

    __slots__ = ("next_step",)

    def __init__(self, message: str = "", /, *, next_step: str = "") -> None:
        super().__init__(message)
        self.next_step = next_step


def next_ring(
    newest: Ring | None, members: tuple[Member, ...], *, partitions: int, width: int
) -> Ring | None:
    """Return the ring that follows `newest`, or None if that already has these members and this width."""
    if newest is not None and (newest.members, newest.width) == (members, width):
        return None
    version = 1 if newest is None else newest.version + 1
    try:
        ring = assign(members, newest, partitions_count=partitions, width=width, version=version)
    except ObjstoreError as error:
        raise PlacementError(f"the directories form no ring: {error}") from error
    violations = validate(ring) + ([] if newest is None else validate_change(newest, ring))
    if violations:
        raise PlacementError(
            f"the computed ring is invalid: {violations[0].text}", next_step="report this as a bug"
        )
    return ring


class DataMembers(NamedTuple):
    """The members of the next data ring."""

    members: tuple[Member, ...]
    has_several_nodes: bool


async def data_members(
    control: ControlStore,
    newest: Ring | None,
    slots: Collection[DriveId],
    change: Callable[[NodeRecord], NodeRecord],
) -> DataMembers:
    """Keep the members of `newest` and add `slots`. The drives of nodes that take no data are marked as draining.

    `change` is applied to each node record first, which allows a dry run.
    """
    nodes = await nodes_of(control, slot_of)
    records = [change(record) for record in (await list_nodes(control)).values()]
    zones = {record.node_id: record.zone for record in records}
    out = {record.node_id for record in records if record.out or WITNESS in record.roles}
    known = {} if newest is None else {member.drive: member for member in newest.members}
    new = [Member(slot, NodeId(""), ONE_ZONE) for slot in dict.fromkeys(slots) if slot not in known]
    members = tuple(
        msgspec.structs.replace(member, is_draining=member.node in out)
        for member in in_domains([*known.values(), *new], nodes, zones, alone="node-1")
    )
    return DataMembers(members, len(set(nodes.values())) > 1)


async def local_metadata_ring(
    control: ControlStore, newest: Ring | None, node: NodeId, drives: Sequence[DriveId]
) -> Ring | None:
    """Return the next metadata ring of a standalone node with these drives."""
    nodes = await nodes_of(control, lambda record: record.drive_id)
    known = () if newest is None else newest.members
    others = [member for member in known if nodes.get(member.drive, node) != node]
    local = [Member(drive, node, ONE_ZONE) for drive in drives]
    members = in_domains([*others, *local], nodes, await zones_of(control), alone="site")
    return next_ring(newest, members, partitions=METADATA_PARTITIONS, width=METADATA_WIDTH)


async def cluster_metadata_ring(
    control: ControlStore, newest: Ring | None, listed_count: int
) -> Ring | None:
    """Return the next metadata ring of a cluster whose node list has `listed_count` entries."""
    nodes = await list_nodes(control)
    # A node that has not registered yet may have drives, so the first ring waits for it.
    gateways = sum(not record.has_drives for record in nodes.values())
    members = sort_members(
        Member(drive, record.node, nodes[record.node].zone)
        for drive, record in records_in(await control.list(DRIVES)).items()
        if record.node in nodes
    )
    return ring_of_nodes(
        newest,
        members,
        nodes_min=max(1, min(METADATA_WIDTH, listed_count - gateways)),
        out={node for node, record in nodes.items() if record.out},
    )


def ring_of_nodes(
    newest: Ring | None,
    members: tuple[Member, ...],
    *,
    nodes_min: int,
    out: Collection[NodeId] = (),
) -> Ring | None:
    """Return the next metadata ring, or None while fewer than `nodes_min` nodes have registered.

    The nodes in `out` are left out if enough others remain.
    """
    staying = tuple(member for member in members if member.node not in out)
    if len({member.node for member in staying}) >= nodes_min:
        members = staying
    count = len({member.node for member in members})
    if count < nodes_min or (newest is not None and newest.members == members):
        return None
    return next_ring(
        newest, members, partitions=METADATA_PARTITIONS, width=min(METADATA_WIDTH, count)
    )


def migrated_metadata_ring(newest: Ring | None, home: DriveId, node: NodeId) -> Ring:
    """Return the first ring of a cluster that continues a standalone store. Every replica stays where it is.

    `newest` is the last ring of that store. Without one, the drive `home` holds the whole catalog.
    """
    if newest is None:
        whole = Member(home, node, ONE_ZONE)
        return assign([whole], None, partitions_count=METADATA_PARTITIONS, width=1, version=1)
    members = tuple(msgspec.structs.replace(member, node=node) for member in newest.members)
    return replace(newest, members=members)
