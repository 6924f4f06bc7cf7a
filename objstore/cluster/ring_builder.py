"""The ring builder: selects the members of the data ring and the metadata ring, and computes their next versions.

Each new ring keeps as many assignments of the previous one as it can. `replication.ring_publishing` checks the new ring.

Only the data ring is weighted by capacity. The metadata ring is not, because the catalog's load consists of requests and fsyncs,
which do not scale with a drive's size. Also, a witness node with a small drive must hold its full share of catalog replicas.

Catalog drives never enter the data ring. The data drives alone decide the width of the metadata ring and its nodes. The catalog
drives of those nodes are then added, and `objstore.placement.shares` gives them all the replicas that they can hold.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Final, NamedTuple

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_marks import OUT, RETIRED, Marks, read_marks
from objstore.cluster.drive_records import DRIVES, nodes_of, records_in, slot_of
from objstore.cluster.drive_twins import read_twins
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import (
    ABSENT,
    DRAINED,
    NEW,
    REMOVED,
    WITNESS,
    NodeRecord,
    list_nodes,
    zones_of,
)
from objstore.cluster.ring_stripes import assign_striped
from objstore.cluster.small_catalog import is_small, small_catalog_drives
from objstore.cluster.stored_rings import METADATA_RINGS, PlacementError, is_balanced, require_valid
from objstore.cluster.tolerance import domains_needed, drive_tolerance_for, read_tolerance
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import ObjstoreError
from objstore.model.features import DRIVE_TOLERANCE, SMALL_CLUSTERS
from objstore.model.names import DriveId, NodeId
from objstore.placement import (
    METADATA_PARTITIONS,
    ONE_ZONE,
    Member,
    Ring,
    assign,
    count_domains,
    in_domains,
    sort_members,
)
from objstore.placement.shares import find_domains

__all__ = [
    "DataMembers",
    "PlacementError",
    "ReplicaRule",
    "cluster_metadata_ring",
    "data_members",
    "local_metadata_ring",
    "migrated_metadata_ring",
    "next_ring",
    "older_nodes",
    "ring_of_nodes",
]

METADATA_WIDTH: Final = 3
"""The number of replicas of each metadata partition when the store must tolerate one failure, which is the default."""
_WIDE: Final = domains_needed(2)
_PAIR: Final = 2
_TWO_ON_EACH: Final = 4
"""The replicas on two nodes with several drives. Each majority includes both nodes, and one drive can fail without an outage."""


class ReplicaRule(NamedTuple):
    """The inputs that decide how many replicas a metadata partition has, and which drives get none."""

    tolerance: int = 1
    drive_tolerance: int = 1
    marks: Marks = MappingProxyType({})
    has_older_nodes: bool = False
    """A node runs a release that gives two nodes only one replica each."""

    def replicas(self, members: Sequence[Member]) -> int:
        """Return the replica count on these drives. It is 5 if a tolerance of 2 asks for that, and five replicas fit.

        For drive tolerance 2, no node of several may get a majority of them. Nor may a zone, if there are three zones.
        On a single node, each drive counts as a failure domain.
        """
        nodes = count_domains(members)
        domains_count = len(members) if nodes == 1 else nodes
        if self.tolerance > 1 and domains_count >= _WIDE:
            return _WIDE
        if self.drive_tolerance > 1 and len(members) >= _WIDE:
            domains = find_domains(members, width=_WIDE)
            in_zone = domains.zone_cap if domains.zones_count >= METADATA_WIDTH else 0
            if nodes == 1 or 2 * max(domains.node_cap, in_zone) < _WIDE:
                return _WIDE
        fewest_drives = min(Counter(member.node for member in members).values(), default=0)
        if nodes == _PAIR and fewest_drives > 1 and not self.has_older_nodes:
            return _TWO_ON_EACH
        return min(METADATA_WIDTH, domains_count)

    def with_catalog_drives(
        self, members: tuple[Member, ...], catalog: Iterable[Member], width: int
    ) -> tuple[Member, ...]:
        """Add the unmarked catalog drives. They relieve marked data drives, unless a node or a zone would then hold more."""
        added = [member for member in catalog if member.drive not in self.marks]
        if not added:
            return members
        members = sort_members([*members, *added])
        for drive in sorted(self.marks):
            others = tuple(member for member in members if member.drive != drive)
            if len(others) >= width and _caps(others, width) == _caps(members, width):
                members = others
        return members

    def unmarked(self, members: tuple[Member, ...]) -> tuple[Member, ...]:
        """Leave out the marked drives, retired ones first, as long as the others can hold as many replicas.

        Two nodes go back to one replica on each if an operator retires the second drive of one of them.
        """
        for drive in sorted(self.marks, key=lambda drive: (self.marks[drive] != RETIRED, drive)):
            width = self.replicas(members)
            others = tuple(member for member in members if member.drive != drive)
            may_narrow = width == _TWO_ON_EACH and self.marks[drive] == RETIRED
            if may_narrow or self.replicas(others) == width:
                members = others
        return members


def _caps(members: Sequence[Member], width: int) -> tuple[int, int, int]:
    domains = find_domains(members, width=width)
    return domains.node_cap, domains.zone_cap, min(width, domains.nodes_count)


def _by_role(members: Sequence[Member]) -> tuple[tuple[Member, ...], tuple[Member, ...]]:
    """Return the data drives and the catalog drives."""
    catalog = tuple(member for member in members if is_catalog_drive(member.drive))
    return tuple(member for member in members if member not in catalog), catalog


async def _replica_rule(
    control: ControlStore, data_drives: Sequence[Member], *, is_dry_run: bool = False
) -> ReplicaRule:
    """Read the rule. `data_drives` include those that are offline, because they are expected to return or to be replaced."""
    marks = await read_marks(control)
    expected = [member for member in _by_role(data_drives)[0] if marks.get(member.drive) != RETIRED]
    drive_tolerance = await drive_tolerance_for(control, expected)
    if drive_tolerance > 1 and not is_dry_run:
        await FeatureGate(control).require(DRIVE_TOLERANCE)
    return ReplicaRule(await read_tolerance(control), drive_tolerance, marks)


def next_ring(
    newest: Ring | None,
    members: tuple[Member, ...],
    *,
    partitions: int,
    width: int,
    keeps_slots: bool = True,
    is_striped: bool = False,
) -> Ring | None:
    """Compute the next version of a placement ring, which assigns `width` drives to each partition.

    Return None if the current ring, `newest`, already has these members and this width. With `keeps_slots`, existing
    assignments are kept where possible. With `is_striped`, the partitions of each bucket are also spread evenly over the nodes.
    """
    if newest is not None and (newest.members, newest.width) == (members, width):
        return None
    version = 1 if newest is None else newest.version + 1
    previous = newest if keeps_slots else None
    build = assign_striped if is_striped else assign
    try:
        return build(members, previous, partitions_count=partitions, width=width, version=version)
    except ObjstoreError as error:
        raise PlacementError(
            f"cannot build a placement ring from the directories: {error}"
        ) from error


class DataMembers(NamedTuple):
    """The drives that make up the next version of the data placement ring."""

    members: tuple[Member, ...]
    retired: frozenset[DriveId]
    """The drives that can leave the ring, because their nodes were removed and their data has been moved away."""


async def data_members(
    control: ControlStore,
    newest: Ring | None,
    slots: Collection[DriveId],
    change: Callable[[NodeRecord], NodeRecord],
    marks: Marks | None = None,
) -> DataMembers:
    """Select the drives for the next version of the data placement ring.

    It keeps the drives of the current ring (`newest`). It adds the drives in `slots` and the drives of all registered nodes,
    unless an operator has removed their node. A drive is draining if it is marked out or retired, or if its node must not
    receive data. A dry run passes a `change`, which is applied to each node record first, or other `marks` than the stored ones.
    """
    records = [change(record) for record in (await list_nodes(control)).values()]
    nodes = {s: n for s, n in (await nodes_of(control, slot_of)).items() if not is_catalog_drive(s)}
    marks = await read_marks(control) if marks is None else marks
    # If a replacement has not yet deleted the old record of its slot, the later record counts.
    drives = {slot_of(one): one.drive_id for one in records_in(await control.list(DRIVES)).values()}
    marked = {slot for slot, drive in drives.items() if marks.get(drive) in {OUT, RETIRED}}
    zones = {record.node_id: record.zone for record in records}
    out = {record.node_id for record in records if record.out or WITNESS in record.roles}
    removed = {record.node_id for record in records if record.out == REMOVED}
    registered = {record.node_id for record in records if record.address}
    known = {} if newest is None else {member.drive: member for member in newest.members}
    new = [
        Member(slot, NodeId(""), ONE_ZONE)
        for slot in {*slots, *(slot for slot, node in nodes.items() if node in registered)}
        if slot not in known and nodes.get(slot) not in removed and not is_catalog_drive(slot)
    ]
    draining = set(marked)
    # The only node with drives keeps the data, whatever its record says.
    if len(set(nodes.values())) > 1:
        draining.update(slot for slot, node in nodes.items() if node in out)
        draining.update(s for s, member in known.items() if s not in nodes and member.node in out)
    members = in_domains([*known.values(), *new], nodes, zones, alone="node-1", draining=draining)
    retired = frozenset(
        slot for slot, member in known.items() if member.is_draining and nodes.get(slot) in removed
    )
    if retired and newest is not None and not await is_balanced(control, newest.version):
        retired = frozenset()
    return DataMembers(members, retired)


async def local_metadata_ring(
    control: ControlStore, newest: Ring | None, node: NodeId, drives: Sequence[DriveId]
) -> Ring | None:
    """Return the next metadata ring for a standalone node with these drives, or None if the ring `newest` needs no change."""
    nodes = await nodes_of(control, lambda record: record.drive_id)
    known = () if newest is None else newest.members
    others = [member for member in known if nodes.get(member.drive, node) != node]
    twins = await read_twins(control)
    local = [Member(drive, node, ONE_ZONE) for drive in drives if drive not in twins]
    members = in_domains([*others, *local], nodes, await zones_of(control), alone="site")
    rule = await _replica_rule(control, members)
    names = [member.drive for member in (*others, *local)]
    if is_small(names, rule.marks):
        chosen = small_catalog_drives(names, rule.marks, {member.drive for member in known})
        members = tuple(member for member in members if member.drive in chosen)
        width = min(METADATA_WIDTH, len(members))
        return next_ring(newest, members, partitions=METADATA_PARTITIONS, width=width)
    members, catalog = _by_role(members)
    members = rule.unmarked(members)
    width = max(METADATA_WIDTH, rule.replicas(members))
    members = rule.with_catalog_drives(members, catalog, width)
    return next_ring(newest, members, partitions=METADATA_PARTITIONS, width=width)


async def cluster_metadata_ring(
    control: ControlStore,
    newest: Ring | None,
    listed: Collection[str],
    change: Callable[[NodeRecord], NodeRecord] = lambda record: record,
    *,
    is_dry_run: bool = False,
) -> Ring | None:
    """Compute the next version of the ring that places a cluster's catalog replicas, or return None to keep the current one.

    `newest` is the current ring. `listed` has the addresses of the cluster's nodes, including those that have not registered yet.
    `change` is applied to each node record first. A dry run does not raise the feature level.
    """
    nodes = {node: change(record) for node, record in (await list_nodes(control)).items()}
    # A node that has not registered yet may have drives, so the first ring waits for it.
    gateways = sum(not record.has_drives and record.out != REMOVED for record in nodes.values())
    twins = await read_twins(control)
    members = sort_members(
        Member(drive, record.node, nodes[record.node].zone)
        for drive, record in records_in(await control.list(DRIVES)).items()
        if record.node in nodes and drive not in twins
    )
    storing = {
        n for n, one in nodes.items() if WITNESS not in one.roles and one.out in {"", ABSENT}
    }
    data_drives = [member for member in _by_role(members)[0] if member.node in storing]
    rule = await _replica_rule(control, data_drives, is_dry_run=is_dry_run)
    rule = rule._replace(has_older_nodes=bool(older_nodes(nodes.values())))
    drained = {node for node, record in nodes.items() if record.out == DRAINED}
    # A drained node that has left the ring never returns as a tiebreaker, and a new node may never be admitted.
    idle = drained | {node for node, one in nodes.items() if one.out == NEW and one.has_drives}
    outside = () if newest is None else idle - {member.node for member in newest.members}
    count = _count_remaining(listed, nodes.values()) - gateways - len(outside)
    out = {node for node, record in nodes.items() if record.out}
    is_alone = count_domains(data_drives) == 1 and len(data_drives) >= METADATA_WIDTH
    if newest is not None and is_alone and not rule.has_older_nodes:
        # Three replicas on its own drives survive more than one there and one on a witness, which both would be needed.
        out.update(node for node, record in nodes.items() if WITNESS in record.roles)
    staying = {member.node for member in members} - out
    if newest is not None and len(staying) == 1:
        # A single data node keeps the catalog on its own drives. It needs no other node, so a drained one can be stopped.
        count = 1
    elif count < _WIDE:
        rule = rule._replace(tolerance=1)
    waits_for_five = newest is None and rule.tolerance > 1
    return ring_of_nodes(
        newest,
        members,
        nodes_min=_WIDE if waits_for_five else max(1, min(METADATA_WIDTH, count)),
        rule=rule,
        out=out,
        drained=drained,
    )


def _count_remaining(listed: Collection[str], records: Collection[NodeRecord]) -> int:
    """Count the listed nodes that are not removed. A list follows the records with a delay, and always has its own node."""
    removed = {record.address for record in records if record.out == REMOVED}
    removed -= {record.address for record in records if record.out != REMOVED}
    return sum(address not in removed for address in listed)


def older_nodes(records: Iterable[NodeRecord]) -> list[NodeRecord]:
    """Return the nodes whose release would choose other catalog replicas for a cluster of one or two nodes."""
    return [one for one in records if 0 < one.level < SMALL_CLUSTERS.level and one.out != REMOVED]


def ring_of_nodes(
    newest: Ring | None,
    members: tuple[Member, ...],
    *,
    nodes_min: int,
    rule: ReplicaRule = ReplicaRule(),  # noqa: B008 - immutable
    out: Collection[NodeId] = (),
    drained: Collection[NodeId] = (),
) -> Ring | None:
    """Return the next metadata ring, or None if nothing changes or fewer than `nodes_min` nodes are available.

    `out` lists the nodes that should leave the ring. Some of them stay if they are needed to keep `nodes_min` nodes (five with
    tolerance 2, if five are available). The nodes in `drained` are kept first, because a node that is being drained is still
    running. A node in `out` that has already left is never added back, because it may be permanently lost.
    """
    members, catalog = _by_role(members)
    nodes = {member.node for member in members}
    placed = nodes if newest is None else nodes & {member.node for member in newest.members}
    staying = nodes.difference(out)
    reserve = sorted(placed - staying, key=lambda node: (node not in drained, node))
    is_wide = rule.tolerance > 1 and len(staying) + len(reserve) >= _WIDE
    staying.update(reserve[: max(0, (_WIDE if is_wide else nodes_min) - len(staying))])
    members = rule.unmarked(tuple(member for member in members if member.node in staying))
    width = rule.replicas(members)
    if len(staying) < nodes_min:
        return None
    tiebreakers = {node for node in reserve if node in drained or _has_only_fifth(newest, node)}
    if with_fifth := _pair_with_tiebreaker(members, rule, staying & tiebreakers):
        members, width = with_fifth, _WIDE
        staying -= tiebreakers
    members = rule.with_catalog_drives(members, (m for m in catalog if m.node in staying), width)
    return next_ring(
        newest,
        members,
        partitions=METADATA_PARTITIONS,
        width=width,
        is_striped=True,
    )


def _has_only_fifth(ring: Ring | None, node: NodeId) -> bool:
    """A removed tiebreaker can stay in the ring for a while, and must not get further replicas then."""
    if ring is None or ring.width != _WIDE:
        return False
    return sum(member.node == node for member in ring.members) == 1


def _pair_with_tiebreaker(
    members: tuple[Member, ...], rule: ReplicaRule, leaving: Collection[NodeId]
) -> tuple[Member, ...]:
    """If two nodes will keep two replicas each, return their drives and one drive of the third node, which is `leaving`.

    The drain then builds the final four replicas, and the removal of the third node only drops the fifth. With one replica on
    each node, the removal would leave two until the others were built. Return nothing for any other layout.
    """
    pair = [member for member in members if member.node not in leaving]
    if len(leaving) != 1 or rule.replicas(pair) != _TWO_ON_EACH:
        return ()
    third = [member for member in members if member.node in leaving]
    return sort_members([*pair, *third[:1]])


def migrated_metadata_ring(newest: Ring | None, drive: DriveId, node: NodeId) -> Ring:
    """Return the first metadata ring for a standalone store that is being converted into a cluster. No replica has to move.

    `newest` is the standalone store's last ring. If the store had none, the new ring assigns all partitions to `drive`. Raises
    `InvalidRing` if the new ring breaks a placement rule. The check is made here because the caller stores the ring directly
    with the cluster's initial content, instead of publishing it.
    """
    if newest is None:
        whole = Member(drive, node, ONE_ZONE)
        ring = assign([whole], None, partitions_count=METADATA_PARTITIONS, width=1, version=1)
    else:
        members = tuple(msgspec.structs.replace(member, node=node) for member in newest.members)
        ring = replace(newest, members=members)
    require_valid(METADATA_RINGS, None, ring)
    return ring
