"""Placement report for operators: the usable capacity of a data ring, and the effect of losing a zone.

The report describes the rings. It applies to stored data once the rebalancer has finished.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_capacities import read_capacities
from objstore.cluster.drive_records import nodes_of, slot_of
from objstore.cluster.nodes import list_nodes
from objstore.cluster.stored_rings import METADATA_RINGS, newest_ring
from objstore.consensus.quorum import majority_size
from objstore.model.names import DriveId, NodeId, Zone
from objstore.model.objects import Scheme
from objstore.placement import ONE_ZONE, Ring, count_nodes
from objstore.replication.quorums import Place, Quorum, is_writable, layout_quorums, stored_schemes
from objstore.replication.scheme import schemes_of

__all__ = [
    "PlacementReport",
    "RingCapacity",
    "ZoneTolerance",
    "placement_report",
    "ring_capacity",
    "zone_tolerance",
]

_BALANCED_MIN: Final = 0.8
"""The report warns if less than this fraction of the raw capacity can be filled evenly."""
_FIRST_FULL: Final = 1.05
"""The report also names drives that become full within this factor of the first one."""


class RingCapacity(msgspec.Struct, frozen=True, kw_only=True):
    """The capacity of the active drives of a data ring."""

    raw_bytes: int
    usable_bytes: int
    """The object bytes that fit before the first drive is full."""
    utilization: float
    """The fraction of the raw capacity in use at that point."""
    first_full: tuple[DriveId, ...]


class ZoneTolerance(msgspec.Struct, frozen=True, kw_only=True):
    """The zones in use and, for each function of the cluster, the zones whose loss would break it."""

    zones: tuple[Zone, ...]
    data: tuple[Zone, ...]
    """Losing one of these zones makes fully written objects unreadable."""
    recent_writes: tuple[Zone, ...]
    """Losing one makes objects unreadable that have only their write quorum."""
    catalog: tuple[Zone, ...]
    """Losing one leaves a metadata partition without a majority."""
    etcd: tuple[Zone, ...]
    new_writes: tuple[Zone, ...]
    """Losing one leaves too few nodes for a write quorum for data."""

    @property
    def is_readable(self) -> bool:
        """Whether the catalog and all fully written data stay readable after the loss of any one zone."""
        return not (self.data or self.catalog or self.etcd)


class PlacementReport(msgspec.Struct, frozen=True, kw_only=True):
    """The placement section of `cluster status` and `cluster plan`."""

    capacity: RingCapacity | None = None
    """None while a drive has not reported its capacity."""
    zones: ZoneTolerance | None = None
    """None if all nodes are in one zone."""
    lines: tuple[str, ...] = ()
    """The report as sentences for operators, with remedies."""


async def placement_report(
    control: ControlStore,
    ring: Ring,
    *,
    is_reduced: bool = False,
    etcd_addresses: Collection[str] = (),
) -> PlacementReport:
    """Describe a current or planned data ring and the metadata ring. `etcd_addresses` are the nodes that run an etcd member."""
    records = (await list_nodes(control)).values()
    addresses = {record.node_id: record.address for record in records}
    nodes = await nodes_of(control, slot_of)

    def nodes_with(drives: Collection[DriveId]) -> str:
        found = {nodes[drive] for drive in drives if drive in nodes}
        return ", ".join(sorted(addresses.get(node) or node for node in found))

    scheme = schemes_of(ring).of_class(is_reduced=is_reduced)
    active = [member for member in ring.members if not member.is_draining]
    capacities = await read_capacities(control)
    capacity = ring_capacity(ring, capacities, scheme)
    lines: list[str] = []
    if capacity is None:
        unknown = nodes_with([m.drive for m in active if not capacities.get(m.drive)])
        lines.append(
            f"Drive weights are not updated, because a drive on {unknown} has not reported its capacity. "
            "Upgrade the node, or bring the drive online."
        )
    else:
        lines += _capacity_lines(capacity, nodes_with(capacity.first_full))
    etcd_zones = [record.zone for record in records if record.address in etcd_addresses]
    zones = zone_tolerance(
        ring, await newest_ring(control, METADATA_RINGS), etcd_zones, is_reduced=is_reduced
    )
    if zones is not None:
        lines += _zone_lines(zones)
        if unlabeled := nodes_with([m.drive for m in active if m.zone == ONE_ZONE]):
            lines.append(
                f"The default zone {ONE_ZONE} contains {unlabeled}. If that is not intended, restart each with --zone."
            )
    return PlacementReport(capacity=capacity, zones=zones, lines=tuple(lines))


def ring_capacity(
    ring: Ring, capacities: Mapping[DriveId, int], scheme: Scheme
) -> RingCapacity | None:
    """Return the capacity of a ring with this scheme, or None if that of an active drive is unknown. Pure."""
    sizes = {m.drive: capacities.get(m.drive, 0) for m in ring.members if not m.is_draining}
    if not all(sizes.values()):
        return None
    ring = ring.table_for(scheme.width)
    slots_count = ring.partitions_count * ring.width
    full_at = {
        member.drive: sizes[member.drive] * slots_count // load
        for member, load in zip(ring.members, ring.loads(), strict=True)
        if load
    }
    stored_bytes, raw_bytes = min(full_at.values()), sum(sizes.values())
    return RingCapacity(
        raw_bytes=raw_bytes,
        usable_bytes=stored_bytes * scheme.k // scheme.width,
        utilization=stored_bytes / raw_bytes,
        first_full=tuple(d for d, at in full_at.items() if at <= stored_bytes * _FIRST_FULL),
    )


def zone_tolerance(
    data: Ring, metadata: Ring | None, etcd_zones: Sequence[Zone] = (), *, is_reduced: bool = False
) -> ZoneTolerance | None:
    """Return what the loss of each zone would break, or None if there is only one zone. Pure."""
    members = [
        m for ring in filter(None, (data, metadata)) for m in ring.members if not m.is_draining
    ]
    zones = sorted({member.zone for member in members})
    if len(zones) == 1 or count_nodes(data.members) == 1:
        return None

    def breaking(quorums: Iterable[Quorum]) -> tuple[Zone, ...]:
        distinct = {Quorum(tuple(Place(zone=p.zone) for p in q.places), q.needed) for q in quorums}
        return tuple(z for z in zones if not all(q.without("zone", z).is_met for q in distinct))

    def majority(size: int) -> Scheme:
        return Scheme(majority_size(size), size - majority_size(size))

    stored = layout_quorums(data, stored_schemes(data, is_reduced=is_reduced))
    drives = {
        z: Counter(m.node for m in data.members if m.zone == z and not m.is_draining) for z in zones
    }
    every = sum(drives.values(), Counter[NodeId]())
    # A block with only its write quorum survives the loss of `tolerance` nodes, or of that many shards.
    recent = breaking(
        Quorum(q.places, max(q.needed, len(q.places) - data.tolerance)) for q in stored
    )
    etcd = Quorum(tuple(Place(zone=zone) for zone in etcd_zones), majority_size(len(etcd_zones)))
    lost = breaking(stored)
    return ZoneTolerance(
        zones=tuple(zones),
        data=lost,
        recent_writes=tuple(
            z for z in zones if z in lost or (z in recent and len(drives[z]) > data.tolerance)
        ),
        catalog=breaking(layout_quorums(metadata, [majority(metadata.width)])) if metadata else (),
        etcd=breaking([etcd]) if etcd_zones else (),
        new_writes=tuple(z for z in zones if not is_writable(data, (every - drives[z]).values())),
    )


def _capacity_lines(capacity: RingCapacity, first_full: str) -> list[str]:
    lines = [f"Usable capacity: {_size(capacity.usable_bytes)} of {_size(capacity.raw_bytes)} raw."]
    if capacity.utilization < _BALANCED_MIN:
        lines.append(
            f"Drives on {first_full} will be full when {capacity.utilization:.0%} of the raw capacity is used, because "
            "spreading over nodes and zones takes priority over drive size. Add capacity to these nodes or their zones."
        )
    return lines


def _zone_lines(tolerance: ZoneTolerance) -> list[str]:
    if not tolerance.is_readable:
        failures = (
            (
                tolerance.data,
                "some objects would be unreadable. Spread the nodes evenly over more zones",
            ),
            (
                tolerance.catalog,
                "the catalog would lose its majority. Put a node or a witness into a third zone",
            ),
            (tolerance.etcd, "etcd would lose its majority. Run its members in three zones"),
        )
        return [f"Without zone {' or '.join(zones)}, {text}." for zones, text in failures if zones]
    lines = [
        f"Data and the catalog stay readable without any one zone ({', '.join(tolerance.zones)})."
    ]
    if tolerance.recent_writes:
        lines.append(
            f"An object that was acknowledged with a shard missing needs zone {' and '.join(tolerance.recent_writes)} "
            "until it is repaired."
        )
    if tolerance.new_writes:
        lines.append(
            f"Without zone {' or '.join(tolerance.new_writes)}, too few nodes would remain to store large objects."
        )
    return lines


def _size(size_bytes: float) -> str:
    for unit in ("MiB", "GiB", "TiB"):
        if (value := size_bytes / (1 << 20)) < (1 << 10):
            return f"{value:.1f} {unit}"
        size_bytes /= 1 << 10
    return f"{size_bytes / (1 << 20):.1f} PiB"
