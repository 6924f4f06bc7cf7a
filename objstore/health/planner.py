"""The capacity planner: builds the rings that a new store would have, and reports their capacity and loss limits. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import msgspec

from objstore.cluster.ring_builder import ReplicaRule
from objstore.cluster.tolerance import can_lose_two_drives, domains_needed
from objstore.drive_management.startup.plan import REPLICATED_MIN
from objstore.health.loss_limits import StoreState, loss_limits
from objstore.model.drive_roles import CATALOG_ROLE, new_drive_id
from objstore.model.names import DriveId, NodeId, Zone
from objstore.model.reports.fault_tolerance import LossLimits
from objstore.placement import (
    DATA_PARTITIONS,
    ONE_ZONE,
    Member,
    Ring,
    assign,
    count_domains,
    exact_weights,
    in_domains,
    with_weights,
)
from objstore.replication.erasure_code_choice import (
    FURTHER_DRIVES,
    NODES_MIN,
    choose_layout,
    coded_ring,
)
from objstore.replication.erasure_code_goals import TWO_NODES, default_goal
from objstore.replication.placement_report import RingCapacity, ring_capacity
from objstore.replication.protection import Protection, protection_of
from objstore.replication.quorums import Place
from objstore.replication.scheme import scheme_for, scheme_for_nodes, schemes_of

__all__ = ["Choice", "PlannedNode", "plan_capacity"]


class PlannedNode(NamedTuple):
    """The drive sizes of a node in bytes, and its zone."""

    drives: tuple[int, ...]
    zone: str = ONE_ZONE
    catalog_drives: int = 0


class Choice(msgspec.Struct, frozen=True, kw_only=True):
    """A choice of `objstore-node tolerance` and its result. An impossible one has a `reason` instead."""

    tolerance: int
    data: str | None
    """The value of `--survive`; null for a standalone server and for tolerance 2."""
    is_default: bool = False
    reason: str | None = None
    scheme: str | None = None
    """`k+m` of large objects."""
    bytes_per_byte: float | None = None
    capacity: RingCapacity | None = None
    survives: LossLimits | None = None
    """The losses that the data of objects of every size survives."""
    protection: Protection | None = None


def plan_capacity(nodes: Sequence[PlannedNode]) -> list[Choice]:
    """Return all choices for these nodes. A single node is a standalone server."""
    is_cluster = len(nodes) > 1
    sizes, places = {}, {}
    for number, node in enumerate(nodes, 1):
        for index, size in enumerate(node.drives, 1):
            drive = DriveId(f"node {number} drive {index}")
            sizes[drive] = size
            places[drive] = (
                Place(drive, f"node {number}", node.zone) if is_cluster else Place(drive)
            )
    members = in_domains(
        (Member(drive, NodeId(""), ONE_ZONE) for drive in places),
        {drive: NodeId(place.node) for drive, place in places.items()},
        {NodeId(place.node): Zone(place.zone) for place in places.values()},
        alone="server",
    )
    count = count_domains(members)
    default = (default_goal(exact_weights(members, sizes)) or TWO_NODES) if is_cluster else None

    def result(tolerance: int, data: str | None) -> Choice:
        choice = Choice(
            tolerance=tolerance, data=data, is_default=(tolerance, data) == (1, default)
        )
        needed = domains_needed(2) if tolerance > 1 else NODES_MIN if data in FURTHER_DRIVES else 1
        if count < needed:
            reason = f"needs {needed} {'nodes' if is_cluster else 'drives'}, not {count}"
            return msgspec.structs.replace(choice, reason=reason)
        ring = _ring(members, sizes, choice, is_cluster=is_cluster)
        ring = replace(ring, drive_tolerance=2 if can_lose_two_drives(members) else 1)
        replicas = ReplicaRule(tolerance, ring.drive_tolerance).replicas(members)
        if not is_cluster and count < REPLICATED_MIN:
            replicas = 1
        scheme = schemes_of(ring).large
        state = StoreState(voters=(), rings=[ring], places=places, online=set(sizes), writable=())
        return msgspec.structs.replace(
            choice,
            scheme=f"{scheme.k}+{scheme.m}",
            bytes_per_byte=round(scheme.width / scheme.k, 3),
            capacity=ring_capacity(ring, sizes, scheme),
            survives=loss_limits(state)[0],
            protection=protection_of(
                ring, replicas, catalog=_catalog_ring(nodes, members, replicas)
            ),
        )

    goals = (*FURTHER_DRIVES, TWO_NODES) if is_cluster else (None,)
    return [*(result(1, goal) for goal in goals), result(2, None)]


def _catalog_ring(
    nodes: Sequence[PlannedNode], members: tuple[Member, ...], width: int
) -> Ring | None:
    """Return the metadata ring, if the nodes have catalog drives."""
    catalog = []
    for number, node in enumerate(nodes, 1):
        for index in range(node.catalog_drives):
            drive = new_drive_id(CATALOG_ROLE, b"%d %d" % (number, index))
            domain = f"node {number}" if len(nodes) > 1 else drive
            zone = node.zone if len(nodes) > 1 else ONE_ZONE
            catalog.append(Member(drive, NodeId(domain), Zone(zone)))
    if not catalog:
        return None
    return assign([*members, *catalog], None, partitions_count=1, width=width, version=1)


def _ring(
    members: tuple[Member, ...], sizes: Mapping[DriveId, int], choice: Choice, *, is_cluster: bool
) -> Ring:
    goal = choice.data or ""
    if goal in FURTHER_DRIVES and (layout := choose_layout(exact_weights(members, sizes), goal)):
        for width in (layout.width, layout.code.width):
            members = with_weights(members, sizes, width=width)
        if ring := coded_ring(None, members, goal, layout):
            return ring
    choose = scheme_for_nodes if is_cluster else scheme_for
    width = choose(count_domains(members), choice.tolerance).width
    members = with_weights(members, sizes, width=width)
    ring = assign(members, None, partitions_count=DATA_PARTITIONS, width=width, version=1)
    return replace(ring, tolerance=choice.tolerance)
