"""The versions of the data ring, and the computation of the next version and its redundancy scheme.

Rings identify a drive by its *slot*, a name that never changes and that a replacement drive inherits. An offline drive stays in
the rings, and its data is read from the other drives until a replacement takes the slot.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Final, NamedTuple

import structlog
from msgspec.structs import replace as replace_fields

from objstore.cluster.control.store import Change, ControlStore
from objstore.cluster.control.view import ControlView
from objstore.cluster.drive_capacities import read_capacities
from objstore.cluster.drive_marks import Marks
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import NEW, NodeRecord, list_nodes
from objstore.cluster.ring_builder import DataMembers, data_members, next_ring
from objstore.cluster.stored_rings import (
    DATA_RINGS,
    InvalidRing,
    PlacementError,
    require_valid,
    ring_key,
    ring_version,
)
from objstore.cluster.stored_rings import read_rings as read_all_rings
from objstore.cluster.tolerance import (
    can_lose_two_drives,
    count_data_nodes,
    domains_needed,
    drive_tolerance_for,
    read_tolerance,
)
from objstore.model.errors import RingUnknown
from objstore.model.features import DATA_GOALS, DRIVE_TOLERANCE
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.model.objects import Scheme
from objstore.placement import (
    DATA_PARTITIONS,
    Member,
    Ring,
    count_domains,
    count_nodes,
    exact_weights,
    is_own_domain,
    with_weights,
)
from objstore.replication.erasure_code_choice import coded_ring
from objstore.replication.erasure_code_goals import end_founding, next_layout
from objstore.replication.erasure_coding import require_code
from objstore.replication.ring_publishing import NodeChange, publish_safe_changes
from objstore.replication.scheme import Schemes, scheme_for, scheme_for_nodes, schemes_of

__all__ = ["DataRings", "RingChange", "open_rings", "read_rings", "update_ring", "wanted_ring"]


_COPIES: Final = scheme_for(3)
_COPIES_DRIVES_MAX: Final = 5
"""The most drives that a store may have without ISA-L. Up to this number it falls back to three copies."""

_log = structlog.get_logger("objstore.drives")


class DataRings:
    """All versions of the data ring. Each extent names the version that placed it. Later versions are loaded from `control`."""

    def __init__(self, rings: Mapping[int, Ring], control: ControlStore | None = None) -> None:
        self._rings = dict(rings)
        self._schemes = {version: schemes_of(ring) for version, ring in rings.items()}
        self._control = control
        self._use(self._rings[max(self._rings)])

    def _use(self, ring: Ring) -> None:
        self.current = ring
        self.version = ring.version
        self.schemes = self._schemes[ring.version]
        self.scheme = self.schemes.large
        self.tolerance = ring.tolerance
        several = count_domains(ring.members) < len(ring.members)
        self.nodes = {member.drive: member.node for member in ring.members if several}
        """The node of each drive; empty if each drive is its own failure domain."""
        active = {member.drive: member.zone for member in ring.members if not member.is_draining}
        self.zones = active if len(set(active.values())) > 1 else {}
        """The zone of each active drive; empty if there is only one zone."""
        known = {member.drive for each in self._rings.values() for member in each.members}
        self.leaving = frozenset(known.difference(active))

    def earlier_schemes(self, since_version: int) -> list[Scheme]:
        """Return the schemes of large objects in this ring and the later ones, oldest first, without the current scheme."""
        used = (self._schemes[one].large for one in sorted(self._rings) if one >= since_version)
        return [scheme for scheme in dict.fromkeys(used) if scheme != self.scheme]

    def schemes_at(self, ring_version: int) -> Schemes:
        if ring_version not in self._schemes:
            raise RingUnknown("data was placed by a newer ring", version=ring_version)
        return self._schemes[ring_version]

    def homes(self, block_id: bytes, ring_version: int, width: int) -> Sequence[DriveId]:
        ring = self._rings.get(ring_version)
        if ring is None:
            raise RingUnknown("data was placed by a newer ring", version=ring_version)
        return ring.table_for(width).homes(ring.partition_for(block_id))[:width]

    def partition(self, block_id: bytes, ring_version: int) -> PartitionId:
        """Return the ring partition of a block. The ring version must already be loaded."""
        return self._rings[ring_version].partition_for(block_id)

    async def catch_up(self, ring_version: int) -> None:
        """Load a ring version from the control store, if another process has used it first. Raises `Unavailable`."""
        if ring_version in self._rings or self._control is None:
            return
        item = await self._control.get(ring_key(DATA_RINGS, ring_version))
        if item is not None:
            self._learn(Change(item.key, item.value, item.revision))

    async def follow(self) -> None:
        """Watch for ring updates and use the latest ring for new writes. Runs until cancelled."""
        if self._control is not None:
            jitter = Random()  # noqa: S311 - spreads retries
            view = ControlView(self._control, DATA_RINGS, jitter=jitter, on_change=self._learn)
            await view.follow()

    def _learn(self, change: Change) -> None:
        version = ring_version(change.key)
        if change.value is None or version in self._rings:
            return
        self._rings[version] = ring = Ring.decode(change.value)
        self._schemes[version] = schemes_of(ring)
        if version > self.version:
            self._use(ring)
            _log.info("ring_followed", version=version, width=ring.width)


async def read_rings(control: ControlStore) -> DataRings:
    """Load all data rings from the control store, which must have at least one."""
    return DataRings(await read_all_rings(control, DATA_RINGS), control)


async def open_rings(
    control: ControlStore,
    slots: Collection[DriveId],
    *,
    keeps_ring: bool = False,
    is_final: bool = False,
) -> DataRings:
    """Publish a ring for the recorded drives and `slots` if one is needed, and return all versions. Raises `PlacementError`.

    If the new ring is invalid, the previous one stays in use, so that the node can still start, and `update_ring` reports the
    cause. With `keeps_ring`, an existing ring is never replaced. With `is_final`, the ring waits for no node that is joining.
    """
    if keeps_ring and (rings := await read_all_rings(control, DATA_RINGS)):
        return DataRings(rings, control)
    try:
        rings = await _publish(control, slots, RingChange(), is_final=is_final)
    except InvalidRing as error:
        rings = await read_all_rings(control, DATA_RINGS)
        if not rings:
            raise
        _log.error("ring_rejected", cause=error.message)
    return DataRings(rings, control)


async def update_ring(control: ControlStore, goal: str | None = None) -> None:
    """Publish a ring if the drives, the nodes or a new `goal` require one. Raises `PlacementError` or `UpgradeIncomplete`."""
    await _publish(control, (), RingChange(goal=goal))


class RingChange(NamedTuple):
    """What a dry run assumes instead of the stored state. The defaults change nothing."""

    node: Callable[[NodeRecord], NodeRecord] = lambda record: record
    marks: Marks | None = None
    tolerance: int = 0
    drive_tolerance: int = 0
    goal: str | None = None


async def wanted_ring(
    control: ControlStore,
    newest: Ring | None,
    change: RingChange = RingChange(),  # noqa: B008 - immutable
) -> Ring | None:
    """Dry run: return the ring after a change, or None if it stays. Raises `PlacementError`."""
    ring = await _next_ring(control, newest, (), change)
    if ring is not None:
        require_valid(DATA_RINGS, newest, ring)
    return ring


async def _publish(
    control: ControlStore, slots: Collection[DriveId], change: RingChange, *, is_final: bool = False
) -> dict[int, Ring]:
    async def decide(assume: NodeChange, newest: Ring | None) -> Ring | None:
        return await _ring_to_publish(control, slots, change._replace(node=assume), newest)

    return await publish_safe_changes(control, DATA_RINGS, decide, is_final=is_final)


async def _ring_to_publish(
    control: ControlStore, slots: Collection[DriveId], change: RingChange, newest: Ring | None
) -> Ring | None:
    await end_founding(control, newest, is_chosen=change.goal is not None)
    ring = await _next_ring(control, newest, slots, change)
    if ring is not None and (ring.goal or ring.drive_tolerance > 1):
        await FeatureGate(control).require(
            DRIVE_TOLERANCE if ring.drive_tolerance > 1 else DATA_GOALS
        )
    return ring


async def _next_ring(
    control: ControlStore, newest: Ring | None, slots: Collection[DriveId], change: RingChange
) -> Ring | None:
    drives = await data_members(control, newest, slots, change.node, change.marks)
    if not count_domains(drives.members):
        raise InvalidRing(
            "no data ring was published, because no node stores data",
            next_step="add a node with `objstore-node cluster add`",
        )
    ring = await _next_tables(control, newest, drives, change) or newest
    if ring is None:
        return None
    records = map(change.node, (await list_nodes(control)).values())
    expected = _expected_drives(ring, {record.node_id for record in records if record.out == NEW})
    drive_tolerance = change.drive_tolerance or await drive_tolerance_for(control, expected)
    ring = replace(ring, drive_tolerance=drive_tolerance if can_lose_two_drives(expected) else 1)
    if newest is not None and ring.version == newest.version:
        return None if ring == newest else replace(ring, version=newest.version + 1)
    return ring


def _expected_drives(ring: Ring, waiting: Collection[NodeId]) -> list[Member]:
    """Return the drives that count for the drive tolerance.

    Drives that are marked out count, or a failure could take parity from small objects. But if one node stores all data, only
    its drives count. The drives of the nodes that are `waiting` for their admission never do.
    """
    members = [*filter(is_own_domain, ring.members)] or ring.members
    admitted = (member for member in members if member.node not in waiting)
    return [replace_fields(member, is_draining=False) for member in admitted]


async def _next_tables(
    control: ControlStore, newest: Ring | None, drives: DataMembers, wanted: RingChange
) -> Ring | None:
    """Return the next ring apart from its drive tolerance, or None if `newest` needs no other change."""
    members, retired = drives
    change, goal = wanted.node, wanted.goal
    has_several = count_nodes(members) > 1
    tolerance, capacities = (
        wanted.tolerance or await read_tolerance(control),
        await read_capacities(control),
    )
    layout = None
    if tolerance > 1:
        goal = ""
    elif has_several:
        records = [change(record) for record in (await list_nodes(control)).values()]
        goal, layout = await next_layout(
            control, newest, exact_weights(members, capacities), records, goal
        )
    elif goal is None:
        goal = newest.goal if newest else ""
    if layout is not None:
        for width in (layout.width, layout.code.width):
            members = with_weights(members, capacities, width=width)
        return await asyncio.to_thread(coded_ring, newest, members, goal, layout, retired)
    domains_count = expected_count = count_domains(members)
    if has_several and tolerance > 1:
        expected_count = count_data_nodes(map(change, (await list_nodes(control)).values()))
    if expected_count < domains_needed(tolerance):
        tolerance = 1
    scheme = _scheme_for(newest, domains_count, tolerance, has_several=has_several)
    members = with_weights(members, capacities, width=scheme.width)
    # Retired drives are dropped with the next real change. A ring only for that would cost a walk of the catalog, and older
    # releases would add them again at every start.
    if newest is not None and (newest.members, newest.width) == (members, scheme.width):
        ring = replace(newest, tolerance=tolerance, goal=goal, parity=0, wide_table=b"")
        return None if ring == newest else replace(ring, version=newest.version + 1)
    # A wider code rewrites all large objects anyway. Keeping the old slots would confine small objects, which use only the first
    # slots, to the old drives.
    is_wider_code = newest is not None and scheme.k > 1 and scheme.width > newest.width
    # A large change takes seconds of CPU time, so use a thread: heartbeats must continue.
    built = await asyncio.to_thread(
        next_ring,
        newest,
        tuple(member for member in members if member.drive not in retired),
        partitions=DATA_PARTITIONS,
        width=scheme.width,
        keeps_slots=not is_wider_code,
    )
    return built and replace(built, tolerance=tolerance, goal=goal)


def _scheme_for(
    newest: Ring | None, drives_count: int, tolerance: int, *, has_several: bool
) -> Scheme:
    """Return the scheme for this number of drives or nodes. Without ISA-L, a small store falls back to copies."""
    scheme = (scheme_for_nodes if has_several else scheme_for)(drives_count, tolerance)
    try:
        require_code(scheme)
    except ImportError as error:
        has_codes = newest is not None and schemes_of(newest).large.k > 1
        if has_codes or drives_count > _COPIES_DRIVES_MAX:
            raise PlacementError(
                f"the store uses erasure coding on its {drives_count} directories, which requires the ISA-L library: {error}",
                next_step="install pyeclib, which has wheels for Linux",
            ) from error
        return _COPIES
    return scheme
