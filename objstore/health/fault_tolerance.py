"""The fault tolerance of a running store, and the operator's choice of its tolerance. Serves standalone servers and clusters."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import nodes_of, slot_of
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import list_nodes
from objstore.cluster.ring_builder import PlacementError, ReplicaRule
from objstore.cluster.stored_rings import DATA_RINGS, read_rings, rings_in_use
from objstore.cluster.tolerance import (
    DRIVES_MIN,
    can_lose_two_drives,
    domains_needed,
    read_tolerance,
    store_drive_tolerance,
    store_tolerance,
)
from objstore.health.layout_change_drawbacks import Drawbacks, assess_last_change
from objstore.health.loss_limits import Block, StoreState, Voters, loss_limits
from objstore.jobs.healing.rebuild import marked_for_rebuild
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import InvalidArgument, ObjstoreError
from objstore.model.features import DATA_GOALS, DRIVE_TOLERANCE, TWO_LOSSES
from objstore.model.names import DriveId, NodeId
from objstore.model.objects import Extent
from objstore.model.reports.fault_tolerance import COMPONENTS, FaultTolerance, LossLimit
from objstore.placement import Ring, count_domains, count_nodes
from objstore.replication.data_rings import DataRings, RingChange, update_ring, wanted_ring
from objstore.replication.erasure_code_choice import FURTHER_DRIVES, NODES_MIN
from objstore.replication.erasure_code_goals import TWO_NODES
from objstore.replication.locations import Drives, located
from objstore.replication.placement_report import placement_report
from objstore.replication.quorums import Place, layout_limit, stored_schemes
from objstore.replication.scheme import describe_ring, schemes_of
from objstore.rpc.method import Method
from objstore.storage.drive import DriveUsage
from objstore.storage.offline_drive import OfflineDrive

__all__ = ["FAULT_TOLERANCE", "Survey", "ToleranceHandler", "TolerancePlan"]

FAULT_TOLERANCE: Final = Method[None, FaultTolerance]("cluster.fault_tolerance", 10.0)
_USAGE_S: Final = 2.0


class Survey(NamedTuple):
    """What a backend knows about its catalog, its control store and its network."""

    voters: Collection[Voters]
    queue: tuple[Extent, ...] | None
    """The extents in the repair queue, or None if it is long or cannot be read."""
    cut_off: Collection[NodeId] = ()
    """Running nodes that count as offline, because a link to them is cut."""
    control_error: str = ""
    """Why etcd accepts no writes."""
    led_count: int = 0
    """The number of catalog partitions that this cluster node leads."""
    full: Collection[str] = ()
    """The IDs of the drives whose catalog replicas are online, but have no space for writes."""


class TolerancePlan(msgspec.Struct, frozen=True, kw_only=True):
    """The layout that follows from a tolerance."""

    tolerance: int
    catalog_replicas: int
    scheme: str
    """The scheme and the write quorum of new data, in words."""
    rewrites_data: bool
    """The scheme changes, so the rebalancer rewrites existing objects."""
    lines: tuple[str, ...]
    """The usable capacity, and the effect of losing a zone."""
    new_feature_level: int | None = None
    """The feature level to which the choice raises the store, which prevents a rollback; null if the level stays."""
    data: str | None = None
    """What object data survives: `node`, `node+drive` or `two-nodes`. Null on a standalone server."""
    previous_scheme: str = ""
    usable_bytes: int | None = None
    """The object bytes that fit with this choice; null while the capacity of a drive is unknown."""
    previous_usable_bytes: int | None = None
    used_share: float | None = None
    """The fraction of the online drives that is in use now."""
    drive_tolerance: int = 1
    """The drive tolerance that is in effect with this choice."""
    rewrites_large_objects: bool = True
    """False if `rewrites_data` concerns only objects of up to 512 KiB."""


@dataclass(frozen=True, kw_only=True)
class ToleranceHandler:
    """Reports the fault tolerance, and changes the chosen tolerance."""

    control: ControlStore
    drives: Drives
    survey: Callable[[], Awaitable[Survey]]
    place_catalog: Callable[[], Awaitable[None]] | None = None
    """Publishes the metadata ring for a new tolerance, unless a coordinator does that."""
    domain: str
    """`nodes` in a cluster, otherwise `directories`."""
    is_reduced: bool

    async def state(self) -> tuple[StoreState, Survey]:
        """Survey the store. The replicas and drives of a node that does not respond count as lost."""
        survey = await self.survey()
        known = await read_rings(self.control, DATA_RINGS)
        rings = await rings_in_use(self.control, known)
        places = await self._places(rings)
        online = [
            slot
            for slot, drive in self.drives.items()
            if slot in places
            and not isinstance(drive, OfflineDrive)
            and places[slot].node not in survey.cut_off
        ]
        catalog = [
            slot
            for slot, drive in self.drives.items()
            if is_catalog_drive(slot) and not isinstance(drive, OfflineDrive)
        ]
        asked = [*online, *catalog]
        has_room = await asyncio.gather(*map(self._has_room, asked))
        full = {slot for slot, takes in zip(asked, has_room, strict=True) if not takes}
        state = StoreState(
            voters=survey.voters,
            rings=rings,
            places=places,
            online=set(online),
            rebuilding=set(await marked_for_rebuild(self.control)),
            writable=set(online) - full,
            full={*survey.full, *(self.drives[slot].drive_id for slot in full)},
            queued=self._blocks(survey.queue, known, rings),
            is_reduced=self.is_reduced,
        )
        return state, survey

    async def report(self, *, only_drives: bool = False) -> FaultTolerance:
        """`only_drives` omits the limits on nodes and zones, which take most of the time."""
        state, survey = await self.state()
        ring = state.rings[-1]
        no_data_loss, reads, writes, older_writes = await asyncio.to_thread(
            loss_limits, state, only_drives=only_drives
        )
        scheme = schemes_of(ring).of_class(is_reduced=self.is_reduced)
        lowest = min((of.nodes or of.drives).count for of in (no_data_loss, reads, writes))
        tolerance = await read_tolerance(self.control)
        drawbacks = Drawbacks()
        if self.domain == "nodes" and not only_drives:
            drawbacks = await assess_last_change(
                self.control, await read_rings(self.control, DATA_RINGS)
            )
        return FaultTolerance(
            tolerance=tolerance,
            data=(ring.goal or TWO_NODES) if self.domain == "nodes" else None,
            no_data_loss=no_data_loss,
            reads=reads,
            writes=writes,
            older_writes=older_writes,
            drive_tolerance=ring.drive_tolerance,
            is_lower_bound=len(state.rings) > 1 or survey.queue != () or bool(survey.cut_off),
            is_reached=ring.tolerance == 1 or lowest >= min(ring.tolerance, scheme.m),
            notes=(
                *self._notes(tolerance, state.rings),
                *_quorum_notes(no_data_loss.drives),
                *(() if only_drives else await asyncio.to_thread(_goal_notes, ring)),
                *_drive_notes(ring),
                *drawbacks.warnings,
            ),
            is_redundancy_lowered=drawbacks.is_redundancy_lowered,
        )

    def _blocks(
        self, queue: Sequence[Extent] | None, known: Mapping[int, Ring], rings: Sequence[Ring]
    ) -> set[Block] | None:
        """Return the blocks of queued extents that are not on their primary drives."""
        if queue is None or any(extent.ring_version not in known for extent in queue):
            return None
        homes = DataRings(known)
        counted = {s for ring in rings for s in stored_schemes(ring, is_reduced=self.is_reduced)}
        return {
            Block(tuple(filter(None, located(homes, extent, block))), extent.scheme.k)
            for extent in queue
            if extent.scheme in counted
            for block in extent.misplaced_blocks
        }

    async def choose(
        self,
        tolerance: int,
        data: str | None = None,
        *,
        drives: int | None = None,
        is_dry_run: bool = False,
    ) -> TolerancePlan:
        """Store a tolerance, and optionally a goal for `data` and a tolerance of `drives`. Publish their rings.

        `InvalidArgument` and `UpgradeIncomplete` mean that nothing was changed.
        """
        rings = await read_rings(self.control, DATA_RINGS)
        before, gate = rings[max(rings)], FeatureGate(self.control)
        goal = "" if data == TWO_NODES or (data is None and tolerance > 1) else data
        self._require_enough(tolerance, goal, await self._count_domains(before))
        if drives == 2 and not can_lose_two_drives(before.members):
            raise InvalidArgument(
                f"Drive tolerance 2 needs {DRIVES_MIN} drives with data, on one server or spread over at least three nodes. "
                "Add drives first."
            )
        for feature, is_used in ((DATA_GOALS, goal), (DRIVE_TOLERANCE, (drives or 1) > 1)):
            if is_used and not await gate.is_supported(feature):
                await gate.require(feature)  # Its error names the nodes that are too old.
        change = RingChange(tolerance=tolerance, drive_tolerance=drives or 0, goal=goal)
        try:
            after = await wanted_ring(self.control, before, change) or before
        except PlacementError as error:
            raise InvalidArgument(error.message) from error
        plan = await self._plan(tolerance, before, after)
        if not is_dry_run:
            # A client that disconnects cancels this handler, which must not leave half of a change.
            await asyncio.shield(self._apply(change))
        return plan

    async def _plan(self, tolerance: int, before: Ring, after: Ring) -> TolerancePlan:
        old, new = [
            await placement_report(self.control, ring, is_reduced=self.is_reduced)
            for ring in (before, after)
        ]
        level, (was, now) = _level_of(after, tolerance), map(schemes_of, (before, after))
        rule = ReplicaRule(tolerance, after.drive_tolerance)
        described = partial(describe_ring, domain=self.domain, is_reduced=self.is_reduced)
        return TolerancePlan(
            tolerance=tolerance,
            catalog_replicas=max(3, rule.replicas([m for m in after.members if not m.is_draining])),
            scheme=described(after),
            new_feature_level=level if await FeatureGate(self.control).level() < level else None,
            rewrites_data=was._replace(falls_back=now.falls_back) != now,
            lines=new.lines[:1],
            data=after.goal or TWO_NODES if self.domain == "nodes" else None,
            previous_scheme=described(before),
            usable_bytes=new.capacity.usable_bytes if new.capacity else None,
            previous_usable_bytes=old.capacity.usable_bytes if old.capacity else None,
            used_share=await self._used_share(),
            drive_tolerance=after.drive_tolerance,
            rewrites_large_objects=(was.large, was.reduced) != (now.large, now.reduced),
        )

    def _require_enough(self, tolerance: int, goal: str | None, count: int) -> None:
        if goal and self.domain != "nodes":
            raise InvalidArgument(
                f"`{goal}` applies to a cluster. A standalone server already uses erasure coding across four or more directories."
            )
        if goal and tolerance > 1:
            raise InvalidArgument(
                f"With tolerance 2, data survives two nodes. To give that up, run `objstore-node tolerance 1 --survive {goal}`."
            )
        needed = NODES_MIN if goal else domains_needed(tolerance)
        if (goal or tolerance > 1) and count < needed:
            raise InvalidArgument(
                f"{f'`{goal}`' if goal else f'Tolerance {tolerance}'} needs {needed} {self.domain} that store data, "
                f"and this store has {count}. Add {needed - count} first."
            )

    async def _apply(self, change: RingChange) -> None:
        if change.drive_tolerance > 1:
            await FeatureGate(self.control).require(DRIVE_TOLERANCE)
        if change.drive_tolerance:
            await store_drive_tolerance(self.control, change.drive_tolerance)
        await store_tolerance(self.control, change.tolerance)
        await update_ring(self.control, change.goal)
        if self.place_catalog is not None:
            await self.place_catalog()

    async def _count_domains(self, ring: Ring) -> int:
        if self.domain != "nodes":
            return count_domains(ring.members)
        places = await self._places([ring])
        return len({places[m.drive].node for m in ring.members if not m.is_draining})

    async def _places(self, rings: Sequence[Ring]) -> Mapping[DriveId, Place]:
        members = {member.drive: member for ring in rings for member in ring.members}
        if self.domain != "nodes":
            return {slot: Place(slot) for slot in members}
        nodes = await nodes_of(self.control, slot_of)
        zones = {node: record.zone for node, record in (await list_nodes(self.control)).items()}
        return {
            slot: Place(slot, node := nodes.get(slot, member.node), zones.get(node, member.zone))
            for slot, member in members.items()
        }

    async def _usage(self, slot: DriveId) -> DriveUsage | None:
        try:
            async with asyncio.timeout(_USAGE_S):
                return await self.drives[slot].usage()
        except (ObjstoreError, TimeoutError, KeyError):
            return None

    async def _has_room(self, slot: DriveId) -> bool:
        usage = await self._usage(slot)
        return usage is not None and not usage.shortage

    async def _used_share(self) -> float | None:
        data = [slot for slot in self.drives if not is_catalog_drive(slot)]
        usages = list(filter(None, await asyncio.gather(*map(self._usage, data))))
        total = sum(usage.total_bytes for usage in usages)
        return 1 - sum(usage.free_bytes for usage in usages) / total if total else None

    def _notes(self, tolerance: int, rings: Sequence[Ring]) -> Iterator[str]:
        if tolerance > rings[-1].tolerance:
            yield (
                f"Tolerance {tolerance} is not in effect: it needs {domains_needed(tolerance)} {self.domain} that store data. "
                "Add more, or run `objstore-node tolerance 1`."
            )
        elif any(ring.tolerance < tolerance for ring in rings):
            yield f"Objects from before tolerance {tolerance} may survive only one loss until the rebalance has finished."
        if tolerance > 1:
            counted = "" if self.is_reduced else ", and are not counted above"
            yield f"REDUCED_REDUNDANCY objects survive only one loss{counted}."


def _drive_notes(ring: Ring) -> Iterator[str]:
    if ring.tolerance == ring.drive_tolerance == 1 and can_lose_two_drives(ring.members):
        yield (
            "The catalog has three replicas, so two failed drives can stop writes, and three can lose objects of any size. "
            "`objstore-node tolerance --drives 2` adds two replicas online, and moves no large objects."
        )


def _level_of(ring: Ring, tolerance: int) -> int:
    """Return the feature level that a data ring and a chosen tolerance need."""
    uses = {
        DRIVE_TOLERANCE: ring.drive_tolerance > 1,
        DATA_GOALS: ring.goal,
        TWO_LOSSES: tolerance > 1,
    }
    return max((feature.level for feature, is_used in uses.items() if is_used), default=0)


def _quorum_notes(kept: LossLimit) -> Iterator[str]:
    if kept.count < 0 and "data" not in kept.limited_by:
        parts = " and ".join(COMPONENTS[name] for name in kept.limited_by)
        yield (
            f"Enough of the object data is online. The risk is in {parts}: "
            "the replicas that are online may lack the latest changes."
        )


def _goal_notes(ring: Ring) -> list[str]:
    if not ring.goal or count_nodes(ring.members) == 1:
        return []
    notes = []
    if layout_limit(ring, "drive_after_node") < FURTHER_DRIVES[ring.goal]:
        notes.append(
            f"The current layout does not meet the goal `{ring.goal}`. Add a node, or run "
            f"`objstore-node tolerance --survive {ring.goal}` to choose a scheme for the remaining nodes."
        )
    if schemes_of(ring).large.k > 1 and layout_limit(ring, "node") <= 1:
        notes.append("Erasure-coded data does not survive the loss of two nodes.")
    return notes
