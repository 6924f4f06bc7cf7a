"""Change requests: which nodes hold data, and the throttle of the rebalancer.

A change is stored in the node records, and the next ring is computed from them. So any node can serve a request, and a dry run
(`is_trial`) uses the same code as a real change.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import nodes_of, slot_of
from objstore.cluster.nodes import DRAINED, REMOVED, NodeRecord, list_nodes, record_node
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.ring_builder import PlacementError, cluster_metadata_ring
from objstore.cluster.stored_rings import (
    DATA_RINGS,
    METADATA_RINGS,
    is_balanced,
    read_rings,
    rings_in_use,
)
from objstore.cluster.tolerance import read_tolerance
from objstore.drive_management.inventory import KnownDrive
from objstore.health.diagnosis import Problem
from objstore.health.layout_change_drawbacks import Rings, last_change_drawbacks
from objstore.jobs.healing.rebalance_progress import (
    MoveProgress,
    obstacle,
    read_progress,
    read_throttle,
    set_throttle,
)
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED
from objstore.metadata.cluster_catalog.replication_status import Holders
from objstore.model.errors import InvalidArgument, ObjstoreError, Unavailable
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.model.objects import Scheme
from objstore.node_management.changes.progress import (
    ChangeProgress,
    EtcdMembers,
    is_shrunk,
    record_shrinking,
    tiebreakers,
)
from objstore.node_management.changes.risks import (
    catalog_obstacles,
    change_warnings,
    drive_warnings,
    has_other_copies,
    idle_nodes,
    offline_nodes,
    require_catalog_quorum,
    require_tolerance,
    space_warnings,
)
from objstore.placement import Ring, active_drives, count_nodes
from objstore.replication.data_rings import open_rings
from objstore.replication.placement_report import PlacementReport, placement_report
from objstore.replication.quorums import layout_limit
from objstore.replication.ring_publishing import is_postponed, publish_ring
from objstore.replication.scheme import describe_ring, schemes_of
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["CHANGE", "ChangeRequest", "HoldingNode", "Outlook", "RingChanges"]

_LOOKUP_S: Final = 4.0
_BYTES_A_SECOND: Final = 50_000_000
"""What a move copies when it may take all of the time: reading, sending and syncing on common machines."""

_NEEDED: Final = (
    "some objects may be unreadable without {0}, because the rebalance has not copied them to other nodes yet. Start that "
    "node, and run `objstore-node cluster wait`. If its drives are lost, give those objects up with "
    "`objstore-node cluster remove {0} --discard-data`"
)
_DISCARDED: Final = (
    "objects that need {0} cannot be read. `objstore-node cluster check` lists them. Delete them or restore them from a "
    "backup, or start the node and run `objstore-node cluster add {0}`."
)


class ChangeRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What somebody wants."""

    add: str = ""
    """A node that is to hold data, by its address or id; `all` for those that wait."""
    drain: str = ""
    """A node that is to give its data away."""
    is_gone: bool = False
    """The node to drain will not come back; one that answers is refused, unless its drain has finished."""
    pace: int = -1
    """How many hundredths of the time moves may take; below zero it stays."""
    is_trial: bool = False
    """Only say what would come of it."""
    discards_data: bool = False
    """Remove the node even if some objects cannot be read without it."""


class HoldingNode(msgspec.Struct, frozen=True, kw_only=True):
    """A node and its part of the data."""

    address: str
    node_id: str
    out: str
    """Why it gets no data; empty where it does."""
    share: float
    """Of all shards, as the ring has it."""


class Outlook(msgspec.Struct, frozen=True, kw_only=True):
    """How data is kept then, and what has to move for that."""

    scheme: str
    nodes: tuple[HoldingNode, ...]
    """Those of the list, and who else has data."""
    ring_version: int
    """The newest one."""
    is_in_place: bool
    """The shards, the catalog replicas and the etcd members are where the current nodes call for them."""
    moves_bytes: int
    """Bytes to be copied because of this change."""
    takes_s: int
    """How long that takes, by a rule of thumb."""
    pace: int
    move: MoveProgress | None
    """The move that is under way, or the last one."""
    etcd: tuple[str, ...] = ()
    """Whose etcd counts, where a removal has changed that."""
    shards: str = ""
    """How data is kept then, as `k+m`: any k shards of a block are enough."""
    losses_max: int = 0
    """So many nodes can be lost at present, and all data is still there."""
    placement: PlacementReport = PlacementReport()
    """The usable capacity, and the effect of losing a zone."""
    warnings: tuple[str, ...] = ()
    """The risks of this change. Without a change, the drawbacks of the last one."""
    unfinished: tuple[str, ...] = ()
    """What has yet to happen before `is_in_place`, apart from moving shards."""
    are_shards_in_place: bool = False
    """The rebalance to the newest data ring has ended. Older releases report this as `is_in_place`."""
    catalog_partitions_left: int = 0
    """The number of catalog partitions whose replicas have yet to move."""
    tiebreakers: tuple[str, ...] = ()
    """The drained nodes that keep catalog replicas until they are removed, because too few other nodes remain."""
    is_shrunk: bool = False
    """An operator's drain has left too few nodes to survive the loss of one."""

    @property
    def has_shards_to_move(self) -> bool:
        return not (self.are_shards_in_place or self.is_in_place)


CHANGE: Final = Method[ChangeRequest, Outlook]("cluster.change", 60.0)


class RingChanges:
    """Applies change requests."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        control: ControlStore,
        views: Callable[[], Sequence[NodeView]],
        stored_bytes: Callable[[], Awaitable[int]],
        leader_reports: Callable[[], Awaitable[Mapping[PartitionId, Holders]]],
        etcd: EtcdMembers | None = None,
        *,
        drives: Callable[[], Sequence[KnownDrive]] = lambda: (),
        is_reduced: bool = False,
    ) -> None:
        """`views` returns the state of all nodes, and `stored_bytes` the size of all buckets.

        `leader_reports` returns the voters of each catalog partition that has a leader. `etcd` is None for an external etcd.
        `drives` returns the drives of all nodes. `is_reduced` says that REDUCED_REDUNDANCY is the default storage class.
        """
        self._control = control
        self._views = views
        self._stored_bytes = stored_bytes
        self._leader_reports = leader_reports
        self._etcd = etcd
        self._drives = drives
        self._is_reduced = is_reduced
        self._progress = ChangeProgress(control, views, leader_reports, etcd)

    def register(self, router: Router) -> None:
        router.register(CHANGE, self.carry_out)

    async def carry_out(self, request: ChangeRequest) -> Outlook:
        """Apply a request, or only compute its effect.

        `InvalidArgument` means that nothing was changed. After any other error the outcome is unknown.
        """
        records = tuple((await list_nodes(self._control)).values())
        drained = _named(request.drain, records)
        added = _named(request.add, records)
        out = REMOVED if request.is_gone else DRAINED
        change = partial(_changed, added=added, drained=drained, out=out)
        named = [record for record in records if record.node_id in added | drained]
        losses: tuple[str, ...] = ()
        for record in (record for record in named if change(record).out == REMOVED):
            await self._require_removable(record, records)
            if await self._may_lose_objects(record, records):
                if not request.discards_data:
                    raise InvalidArgument(_NEEDED.format(record.address))
                losses = (_DISCARDED.format(record.address),)
        holding = [record for record in records if record.is_storage]
        if all(change(record).out for record in holding):
            raise InvalidArgument("this change would leave no node that stores data")
        require_tolerance(await read_tolerance(self._control), holding, [*map(change, holding)])
        before = await self._progress.current_rings()
        try:
            after = await self._progress.wanted_rings(before, change)
        except PlacementError as error:
            raise InvalidArgument(error.message) from error
        etcd: tuple[str, ...] = ()
        if not request.is_trial:
            # A client that disconnects cancels this handler, which must not leave half of a change.
            etcd = await asyncio.shield(self._apply(request, named, change))
        outlook = await self._outlook(before, after, [*map(change, records)], is_change=bool(named))
        return msgspec.structs.replace(outlook, etcd=etcd, warnings=(*losses, *outlook.warnings))

    async def _outlook(
        self, before: Rings, after: Rings, records: Sequence[NodeRecord], *, is_change: bool
    ) -> Outlook:
        """Describe the layout `after`, which has the node `records`, and the progress of the changes that are stored."""
        rings = await read_rings(self._control, DATA_RINGS)
        nodes = await nodes_of(self._control, slot_of)
        shares = _shares(after.data, nodes)
        listed = {view.address for view in self._views()}
        pace = await read_throttle(self._control)
        scheme = self._scheme(after.data)
        placement = await self._placement(after.data)
        moves_bytes = 0
        if after.data is not before.data or (is_change and after != before):
            warnings = await self._change_warnings(before, after, records, rings)
        else:
            warnings = await last_change_drawbacks(self._control, rings)
        if after.data is not before.data:
            stored_bytes = await self._size()
            moves_bytes = self._moved_bytes(before.data, after.data, stored_bytes)
            warnings += space_warnings(stored_bytes, placement.capacity)
        progress = await self._progress.measure()
        unfinished = progress.unfinished
        if progress.catalog_partitions_left and after.catalog is not None:
            unfinished += tuple(catalog_obstacles(after.catalog, self._drives()))
        return Outlook(
            scheme=describe_ring(after.data, "nodes", is_reduced=self._is_reduced),
            nodes=tuple(
                HoldingNode(
                    address=record.address,
                    node_id=record.node_id,
                    out=record.out,
                    share=shares[record.node_id] / sum(shares.values()),
                )
                for record in records
                if record.is_storage and (record.address in listed or shares[record.node_id])
            ),
            ring_version=max(rings),
            is_in_place=progress.is_in_place,
            moves_bytes=moves_bytes,
            takes_s=round(moves_bytes / _BYTES_A_SECOND * 100 / max(pace, 1)),
            pace=pace,
            move=await read_progress(self._control),
            shards=f"{scheme.k}+{scheme.m}",
            losses_max=await self._losses_max(rings),
            placement=placement,
            warnings=tuple(warnings),
            unfinished=unfinished,
            are_shards_in_place=progress.are_shards_in_place,
            catalog_partitions_left=progress.catalog_partitions_left,
            tiebreakers=tuple(tiebreakers(records, after.catalog)) if after.catalog else (),
            is_shrunk=await is_shrunk(self._control, records),
        )

    async def _change_warnings(
        self, before: Rings, after: Rings, records: Sequence[NodeRecord], rings: Mapping[int, Ring]
    ) -> list[str]:
        """During a rebalance, a change is compared with the last layout that the data has reached."""
        earlier = {
            version: ring for version, ring in rings.items() if version <= before.data.version
        }
        reached, *later = await rings_in_use(self._control, earlier)
        baseline = Rings(reached, None) if later else before
        offline = offline_nodes(records, self._views())
        warnings = await asyncio.to_thread(list, change_warnings(baseline, after, offline))
        return [*warnings, *drive_warnings(after.data, self._drives())]

    async def _placement(self, ring: Ring) -> PlacementReport:
        """Without an answer from etcd, the report leaves out the zones of its members."""
        members: Collection[str] = ()
        if len({member.zone for member in ring.members}) > 1:
            members = await self._progress.etcd_nodes() or ()
        return await placement_report(
            self._control, ring, is_reduced=self._is_reduced, etcd_addresses=members
        )

    async def _require_removable(self, node: NodeRecord, records: Sequence[NodeRecord]) -> None:
        """Raise `InvalidArgument` if the cluster still needs a node."""
        views = self._views()
        if any(view.node_id == node.node_id and view.state in {"self", "alive"} for view in views):
            await self._require_drained(node)
        catalog_rings = list((await read_rings(self._control, METADATA_RINGS)).values())
        if catalog_rings:
            offline = offline_nodes(records, views)
            require_catalog_quorum(catalog_rings, await self._leader_reports(), node, offline)

    async def _may_lose_objects(self, node: NodeRecord, records: Sequence[NodeRecord]) -> bool:
        """Return whether an object may be unreadable without a node. That of a removed node was given up already."""
        if node.out == REMOVED:
            return False
        gone = {record.node_id for record in records if record.out == REMOVED}
        owners = await nodes_of(self._control, slot_of)
        remaining = [slot for slot, owner in owners.items() if owner not in {*gone, node.node_id}]
        in_use = await rings_in_use(self._control, await read_rings(self._control, DATA_RINGS))
        used = {owners.get(drive) for ring in in_use for drive in active_drives(ring.members)}
        return node.node_id in used and not await asyncio.to_thread(
            has_other_copies, in_use, remaining
        )

    async def _require_drained(self, running: NodeRecord) -> None:
        if running.out not in {DRAINED, REMOVED}:
            raise InvalidArgument(
                f"{running.address} is still running: drain it first, then stop and remove it"
            )
        if running.out == DRAINED and not (await self._progress.measure()).is_in_place:
            raise InvalidArgument(
                f"{running.address} is still running, and its drain has not finished: "
                "run `objstore-node cluster wait`, and then repeat this command"
            )

    async def _apply(
        self,
        request: ChangeRequest,
        records: Sequence[NodeRecord],
        change: Callable[[NodeRecord], NodeRecord],
    ) -> tuple[str, ...]:
        """Store the change and publish the next ring. Return the remaining etcd members after a removal."""
        etcd: tuple[str, ...] = ()
        removed = [record for record in records if change(record).out == REMOVED]
        if self._etcd is not None:
            for record in removed:
                etcd = await self._etcd.remove(record.address)
        try:
            if request.pace >= 0:
                await set_throttle(self._control, min(request.pace, 100))
            if any(record.out == DRAINED for record in removed):
                await record_shrinking(self._control)
            for record in records:
                await record_node(self._control, record.node_id, change)
            is_final = bool(request.add or request.drain)
            await open_rings(self._control, (), is_final=is_final)
            if is_final:
                await publish_ring(
                    self._control, METADATA_RINGS, self._postponed_catalog_ring, is_final=True
                )
        except (InvalidArgument, PlacementError) as error:
            raise Unavailable(
                f"the change is stored, but no ring was published: {error}"
            ) from error
        return etcd

    async def _postponed_catalog_ring(self, newest: Ring | None) -> Ring | None:
        """Return the next metadata ring if it waits for a node that is joining. The coordinator publishes any other."""
        if await self._control.get(FOUNDED) is None:
            return None
        listed = [view.address for view in self._views()]
        wanted = await cluster_metadata_ring(self._control, newest, listed)
        if wanted is None or not await is_postponed(self._control, METADATA_RINGS, newest, wanted):
            return None
        return wanted

    async def _size(self) -> int:
        """Return the stored bytes, or 0 if the catalog is unavailable: an estimate must not block the removal of a lost node."""
        try:
            async with asyncio.timeout(_LOOKUP_S):
                return await self._stored_bytes()
        except (TimeoutError, ObjstoreError):
            return 0

    async def problems(self) -> list[Problem]:
        """Report nodes that get no data, and a rebalance that makes no progress."""
        found = list(idle_nodes(list((await list_nodes(self._control)).values())))
        if text := await self._obstacle():
            found.append(Problem(name="rebalance", text=text))
        return found

    async def _obstacle(self) -> str:
        version = max(await read_rings(self._control, DATA_RINGS))
        if await is_balanced(self._control, version):
            return ""
        progress = await read_progress(self._control)
        return obstacle(progress, version, await read_throttle(self._control))

    async def _losses_max(self, rings: Mapping[int, Ring]) -> int:
        """Return how many nodes can be lost under every ring that may have placed existing data."""
        limits = []
        for ring in await rings_in_use(self._control, rings):
            if count_nodes(ring.members) == 1:
                return 0
            limits.append(
                await asyncio.to_thread(layout_limit, ring, "node", is_reduced=self._is_reduced)
            )
        return min(limits)

    def _scheme(self, ring: Ring) -> Scheme:
        """Return how new data is kept, where nobody says otherwise."""
        return schemes_of(ring).of_class(is_reduced=self._is_reduced)

    def _moved_bytes(self, before: Ring, after: Ring, stored_bytes: int) -> int:
        """Estimate the bytes to copy: all data if the scheme changes, or else the shards whose primary drive changes."""
        scheme = self._scheme(after)
        kept_bytes = stored_bytes * scheme.width // scheme.k
        if schemes_of(before).large != schemes_of(after).large:
            return kept_bytes
        before, after = before.widest, after.widest
        slots = after.partitions_count * after.width
        moved = sum(
            old != new
            for partition in map(PartitionId, range(after.partitions_count))
            for old, new in zip(before.homes(partition), after.homes(partition), strict=True)
        )
        return kept_bytes * moved // slots


def _shares(ring: Ring, nodes: Mapping[DriveId, NodeId]) -> Counter[NodeId]:
    """Return which part of all shards each node has."""
    shares: Counter[NodeId] = Counter()
    for member, load in zip(ring.members, ring.widest.loads(), strict=True):
        shares[nodes.get(member.drive, member.node)] += load
    return shares


def _named(name: str, records: Sequence[NodeRecord]) -> frozenset[NodeId]:
    """Return the nodes that somebody means. Raises `InvalidArgument`."""
    if not name:
        return frozenset()
    if name == "all":
        return frozenset(record.node_id for record in records if record.out not in {"", REMOVED})
    found = [
        record
        for record in records
        if name in {record.node_id, record.address, record.address.rpartition(":")[0]}
    ]
    # A replacement can have the address of a node that was removed.
    found = [record for record in found if record.out != REMOVED] or found
    if len(found) != 1:
        known = ", ".join(f"{record.address} ({record.node_id})" for record in found or records)
        problem = (
            "matches several nodes; use the ID of one of"
            if found
            else "is not a node; the nodes are"
        )
        raise InvalidArgument(f"{name} {problem} {known}")
    return frozenset({found[0].node_id})


def _changed(
    record: NodeRecord, *, added: Collection[NodeId], drained: Collection[NodeId], out: str
) -> NodeRecord:
    if record.node_id in drained:
        return msgspec.structs.replace(record, out=out)
    return msgspec.structs.replace(record, out="") if record.node_id in added else record
