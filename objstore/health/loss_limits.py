"""Loss limits: the largest number of nodes, drives or zones whose loss a store survives, whichever they are. Pure.

Every verdict on a running store comes from `component_limits`. The limit of a guarantee is the lowest of its components.

The drives of stored data are known from the ring only if nothing waits for the rebalancer and the repair queue is short enough to
read. Otherwise the limits rest on what holds for every block, wherever it is, and are lower bounds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import chain, combinations
from math import inf
from typing import Final, NamedTuple

from objstore.consensus.quorum import majority_size
from objstore.metadata.replicas.leaders_and_voters.partition_plan import VOTERS_MIN
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, DriveRole, is_catalog_drive, role_of
from objstore.model.names import DriveId
from objstore.model.reports.fault_tolerance import LossLimit, LossLimits
from objstore.placement import Ring
from objstore.replication.quorums import (
    UNLIMITED,
    Kind,
    Place,
    Quorum,
    is_writable,
    ring_quorums,
    stored_schemes,
)

__all__ = ["Block", "StoreState", "Voters", "component_limits", "loss_limits", "serving_limit"]

_FAILOVER: Final = frozenset({"etcd", "coordinator"})
"""Reads need these components only after the next loss."""
_DRIVE_KINDS: Final = ("drive", "drive_after_node")

_Limits = list[tuple[str, int]]


class Voters(NamedTuple):
    """A group that works while a majority of it does."""

    component: str
    size: int
    online: tuple[Place, ...]
    current: tuple[Place, ...]
    """The online voters that have all committed entries. Empty if the group does not work now."""
    holds_data: bool = True
    mirrors: tuple[Place, ...] = ()
    """The copies from which the group is rebuilt without an operator, if failed drives take its majority."""

    def majority(self, without: str = "") -> int:
        """Return the votes that the group needs, or will need after the loss of a node (`plan.to_demote`)."""
        left = [place.node for place in self.current if place.node != without]
        is_demoted = (
            len(self.current) == self.size == len(left) + 2
            and len(set(left)) == len(left) == VOTERS_MIN
        )
        return majority_size(VOTERS_MIN if without and is_demoted else self.size)


class Block(NamedTuple):
    """The drives that hold the shards of a block, and how many of them a read needs."""

    drives: tuple[DriveId, ...]
    needed: int


@dataclass(frozen=True, kw_only=True)
class StoreState:
    """The inputs of the loss limits."""

    voters: Collection[Voters]
    rings: Sequence[Ring]
    """The data rings that may have placed existing data, the newest last."""
    places: Mapping[DriveId, Place]
    """The failure domains of all members of these rings."""
    online: Collection[DriveId]
    rebuilding: Collection[DriveId] = ()
    writable: Collection[DriveId]
    """The drives that are online and have free space."""
    full: Collection[str] = ()
    """The IDs of the other online drives. Their catalog replicas do not count for new objects."""
    queued: Collection[Block] | None = ()
    """The blocks that wait for repair, or None if they are not known."""
    is_reduced: bool = False

    @cached_property
    def intact(self) -> Mapping[DriveId, Place]:
        return {d: self.places[d] for d in self.online if d not in self.rebuilding}

    @cached_property
    def data_bounds(self) -> list[set[Quorum]]:
        """Sets of quorums. No block is lost while all quorums of any one set are met."""
        acknowledged = set(_anywhere(self, is_complete=False))
        if self.queued is None or any(r.tolerance < self.rings[-1].tolerance for r in self.rings):
            return [acknowledged]
        intact, (ring, *later) = self.intact, self.rings
        queued = {
            Quorum(tuple(intact[d] for d in block.drives if d in intact), block.needed)
            for block in self.queued
        }
        if later:
            return [acknowledged, queued.union(_anywhere(self, is_complete=True))]
        return [
            queued | ring_quorums(ring, stored_schemes(ring, is_reduced=self.is_reduced), intact)
        ]


def loss_limits(state: StoreState, *, only_drives: bool = False) -> Sequence[LossLimits]:
    """Return the limits for no data loss, for reads, for writes, and for no loss of older writes."""
    state = replace(state, voters=set(state.voters))  # Many partitions have the same voters.
    places = [*state.places.values(), *(place for group in state.voters for place in group.online)]
    kinds: list[Kind] = ["drive"]
    if any(place.node for place in places):
        kinds += ["node", "drive_after_node"]
    if len({place.zone for place in places}) > 1:
        kinds.append("zone")
    lowest = {
        kind: [*map(_lowest, component_limits(state, kind))]
        for kind in kinds[: 1 if only_drives else None]
    }
    by_role = _role_limits(state)

    def of(guarantee: int) -> LossLimits:
        limits = {kind: each[guarantee] for kind, each in lowest.items()}
        return LossLimits(
            nodes=limits.get("node"),
            drives=limits["drive"],
            zones=limits.get("zone"),
            drives_after_node=limits.get("drive_after_node"),
            data_drives=by_role[DATA_ROLE][guarantee] if by_role else None,
            catalog_drives=by_role[CATALOG_ROLE][guarantee] if by_role else None,
        )

    return [*map(of, range(len(lowest["drive"])))]


def _role_limits(state: StoreState) -> Mapping[DriveRole, Sequence[LossLimit]]:
    """Return the limits on the drives of each role alone, or nothing if no catalog drive has a vote."""
    drives = {place.drive for group in state.voters for place in group.online}
    if not (count := sum(map(is_catalog_drive, drives))):
        return {}
    catalog = map(_lowest, component_limits(state, "drive", CATALOG_ROLE))
    return {
        DATA_ROLE: [*map(_lowest, component_limits(state, "drive", DATA_ROLE))],
        CATALOG_ROLE: [one if one.count < count else LossLimit(count, ()) for one in catalog],
    }


def _for_role(limit: int, exposed: float) -> int:
    """A component that survives the loss of all its `exposed` drives does not limit the losses of their role."""
    return UNLIMITED if exposed <= limit else limit


def _exposed(group: Voters, role: DriveRole | None) -> float:
    """Count the voters on drives of a role. An etcd member can be on any drive of its node."""
    if role is None or group.component in _FAILOVER:
        return inf
    return sum(role_of(place.drive) == role for place in group.online)


def component_limits(
    state: StoreState, kind: Kind, role: DriveRole | None = None
) -> tuple[_Limits, _Limits, _Limits, _Limits]:
    """Return the limit of the data and of each group of voters, for each guarantee of `loss_limits`.

    With `role`, only drives of that role are lost.
    """
    exposed = 0 if role == CATALOG_ROLE else inf
    stored = max(min(q.limit(kind) for q in bound) for bound in state.data_bounds)
    data, written = (("data", _for_role(n, exposed)) for n in (stored, _write_limit(state, kind)))
    kept, reads, writes, older = [data], [data], [written], [data]
    spared = () if kind == "drive_after_node" else _FAILOVER
    for group in state.voters:
        name, limit = group.component, partial(_for_role, exposed=_exposed(group, role))
        rebuilt = _rebuild_limit(group, kind) if kind in _DRIVE_KINDS else -1
        serving = max(rebuilt, serving_limit(group, kind))
        reads.append((name, limit(max(serving, 0) if name in spared else serving)))
        writes.append((name, limit(max(rebuilt, serving_limit(group, kind, state.full)))))
        if group.holds_data:
            # Each node syncs a change on one drive before it is acknowledged, and copies it to the others afterwards.
            first = Quorum(tuple({place.node: place for place in group.mirrors}.values()), 1)
            durable = max(_durability(group, kind), min(rebuilt, first.limit(kind)))
            kept.append((name, limit(durable)))
            older.append((name, limit(max(durable, rebuilt, Quorum(group.current, 1).limit(kind)))))
    return kept, reads, writes, older


def _rebuild_limit(group: Voters, kind: Kind) -> int:
    """Return the drives that can fail while most voters keep one, as a rebuild requires."""
    drives = Counter(place.node for place in group.mirrors)
    counts = sorted(drives[place.node] for place in group.current)
    spare = len(counts) - group.majority() - (kind == "drive_after_node")
    return sum(counts[: max(0, spare + 1)]) - 1


def serving_limit(group: Voters, kind: Kind, full: Collection[str] = ()) -> int:
    """Return the losses after which a majority of the voters is current, and not on a `full` drive."""
    usable = tuple(place for place in group.current if place.drive not in full)
    if kind != "drive_after_node":
        return Quorum(usable, group.majority()).limit(kind)
    nodes = {place.node for place in group.current}
    if any(not Quorum(usable, group.majority()).without("node", node).is_met for node in nodes):
        return -1
    limits = (Quorum(usable, group.majority(n)).without("node", n).limit("drive") for n in nodes)
    return min(limits, default=-1)


def _lowest(limits: _Limits) -> LossLimit:
    lowest = min(count for _, count in limits)
    return LossLimit(lowest, tuple(sorted({name for name, count in limits if count == lowest})))


def _durability(group: Voters, kind: Kind) -> int:
    """Return the losses after which each acknowledged entry keeps a copy, whichever majority has stored it."""
    majority = majority_size(group.size)
    candidates = len(group.online) if group.current else group.size
    online = Quorum(group.online, candidates - majority + 1)
    current = Quorum(group.current or group.online, 1)
    if kind != "drive_after_node":
        return min(online.limit(kind), current.limit(kind))

    def after(node: str) -> int:
        left, serving = online.without("node", node), current.without("node", node)
        if group.current and len(serving.places) >= majority:
            # The group goes on, so a majority of the remaining voters gets every entry before a drive fails.
            left = left._replace(needed=len(left.places) - group.majority(node) + 1)
        return min(left.limit("drive"), serving.limit("drive"))

    return min((after(place.node) for place in group.online), default=-1)


def _anywhere(state: StoreState, *, is_complete: bool) -> Iterator[Quorum]:
    """Yield quorums for blocks that may be on any drives, by handoff or because only some of their shards have moved.

    An acknowledged block survives as many nodes as its ring's tolerance, whichever drives of them it uses. A complete block has
    all its shards on different drives, and at most `m` of them on one node.
    """
    for age, ring in enumerate(state.rings):
        # A block moves only to later rings. Without this, a ring for one surviving node would put its single copy on a lost one.
        possible = state.rings[age if is_complete else 0 :]
        used = {m.drive for each in possible for m in each.members if not m.is_draining}
        # A drive leaves the ring only after its data has moved.
        used.intersection_update(member.drive for member in state.rings[-1].members)
        active = [member for member in ring.members if not member.is_draining]
        has_nodes = len({state.places[member.drive].node for member in active}) > 1
        domains: dict[str, list[DriveId]] = {}
        for drive in sorted(used, key=lambda drive: (drive in state.intact, drive)):
            domains.setdefault(state.places[drive].node if has_nodes else drive, []).append(drive)
        for scheme in stored_schemes(ring, is_reduced=state.is_reduced):
            # The worst block has its shards on the failed drives of a node.
            most = max(1, scheme.m) if is_complete else 1
            drives = [drive for each in domains.values() for drive in each[:most]]
            spare = scheme.m if is_complete else min(ring.tolerance, scheme.m)
            yield Quorum(
                tuple(state.intact[d] for d in drives if d in state.intact), len(drives) - spare
            )


def _write_limit(state: StoreState, kind: Kind) -> int:
    """Any drive can take a shard by handoff, so only the number of usable drives on each node matters."""
    ring = state.rings[-1]
    usable = [m for m in ring.members if not m.is_draining and m.drive in state.writable]

    def drive_limit(sizes: Iterable[int]) -> int:
        # The worst loss empties the smallest nodes first.
        order = [node for node, size in enumerate(sorted(sizes)) for _ in range(size)]
        failing = (
            n for n in range(UNLIMITED + 1) if not is_writable(ring, Counter(order[n:]).values())
        )
        return next(failing, UNLIMITED + 1) - 1

    if kind == "drive":
        return drive_limit(Counter(member.node for member in usable).values())
    domains: dict[str, Counter[str]] = {}
    for member in usable:
        place = state.places[member.drive]
        domains.setdefault(place.zone if kind == "zone" else place.node, Counter())[
            member.node
        ] += 1
    shapes = Counter(tuple(sorted(nodes.values())) for nodes in domains.values())
    if kind == "drive_after_node":
        return min((drive_limit(chain(*left)) for left in _remainders(shapes, 1)), default=-1)
    for count in range(UNLIMITED + 1):
        if not all(is_writable(ring, [*chain(*left)]) for left in _remainders(shapes, count)):
            return count - 1
    return UNLIMITED


def _remainders(
    shapes: Counter[tuple[int, ...]], count: int
) -> Iterator[Iterable[tuple[int, ...]]]:
    """Yield the domains that remain after each loss of `count` of them. Domains of the same shape are interchangeable."""
    choices = [shape for shape, times in shapes.items() for _ in range(min(times, count))]
    for lost in set(combinations(choices, count)):
        yield (shapes - Counter(lost)).elements()
