"""Loss limits: the largest number of nodes, drives or zones whose loss a store survives, whichever they are. Pure.

Almost every condition has the form "`needed` of these places remain". The worst loss for such a quorum takes the failure domains
with the most places first, so no search over loss sets is necessary. The limit of a guarantee is the lowest of its conditions.

The drives of stored data are known from the ring only if nothing waits for the rebalancer or for repair. Otherwise the limits
rest on what every block had when it was acknowledged, and are lower bounds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, combinations
from typing import Final, Literal, NamedTuple

from objstore.consensus.quorum import majority_size
from objstore.model.fault_tolerance import LossLimit, LossLimits
from objstore.model.names import DriveId
from objstore.model.objects import Scheme
from objstore.placement import Ring
from objstore.replication.domains import can_write
from objstore.replication.scheme import scheme_for, scheme_of_class, scheme_of_small

__all__ = ["Place", "StoreState", "Voters", "loss_limits"]

_Kind = Literal["node", "drive", "zone"]
_UNLIMITED: Final = 4
"""More losses than any scheme survives."""
_FAILOVER: Final = frozenset({"etcd", "coordinator"})
"""Reads need these components only after the next loss."""


class Place(NamedTuple):
    """The failure domains of a shard, a replica or a vote. A loss of a kind whose field is empty does not affect it."""

    drive: str = ""
    node: str = ""
    zone: str = ""


class Voters(NamedTuple):
    """A group that works while a majority of it does."""

    component: str
    size: int
    online: tuple[Place, ...]
    current: tuple[Place, ...]
    """The online voters that have all committed entries. Empty if the group does not work now."""
    holds_data: bool = True


@dataclass(frozen=True, kw_only=True)
class StoreState:
    """The inputs of the loss limits."""

    voters: Collection[Voters]
    rings: Sequence[Ring]
    """The data rings that may have placed existing data, the newest last."""
    places: Mapping[DriveId, Place]
    """The failure domains of all members of these rings."""
    intact: Collection[DriveId]
    """The drives that are online and not being rebuilt."""
    writable: Collection[DriveId]
    """The drives that are online and have free space."""
    is_settled: bool
    """All shards are on their primary drives in the newest ring."""
    is_reduced: bool = False


class _Quorum(NamedTuple):
    component: str
    places: tuple[Place, ...]
    needed: int

    def limit(self, kind: _Kind) -> int:
        spare = len(self.places) - self.needed
        if spare < 0:
            return -1
        domains = Counter(filter(None, (getattr(place, kind) for place in self.places)))
        for lost, (_, count) in enumerate(domains.most_common()):
            if (spare := spare - count) < 0:
                return lost
        return _UNLIMITED


def loss_limits(state: StoreState) -> tuple[LossLimits, LossLimits, LossLimits]:
    """Return the limits for no data loss, for reads and for writes."""
    stored = set(_ring_quorums(state) if state.is_settled else _acknowledged_quorums(state))
    kept = [quorum for group in state.voters if group.holds_data for quorum in _durability(group)]
    serving = [_Quorum(g.component, g.current, majority_size(g.size)) for g in state.voters]
    places = [*state.places.values(), *(place for group in state.voters for place in group.online)]
    kinds: list[_Kind] = ["drive"]
    if any(place.node for place in places):
        kinds.append("node")
    if len({place.zone for place in places}) > 1:
        kinds.append("zone")
    no_loss, reads, writes = {}, {}, {}
    for kind in kinds:
        data = ("data", min(quorum.limit(kind) for quorum in stored))
        majorities = [(quorum.component, quorum.limit(kind)) for quorum in serving]
        no_loss[kind] = _lowest([data, *((q.component, q.limit(kind)) for q in kept)])
        reads[kind] = _lowest(
            [data, *((c, max(n, 0) if c in _FAILOVER else n) for c, n in majorities)]
        )
        writes[kind] = _lowest([("data", _write_limit(state, kind)), *majorities])
    return _by_kind(no_loss), _by_kind(reads), _by_kind(writes)


def _by_kind(limits: Mapping[_Kind, LossLimit]) -> LossLimits:
    return LossLimits(nodes=limits.get("node"), drives=limits["drive"], zones=limits.get("zone"))


def _lowest(limits: Sequence[tuple[str, int]]) -> LossLimit:
    lowest = min(count for _, count in limits)
    return LossLimit(lowest, tuple(sorted({name for name, count in limits if count == lowest})))


def _durability(group: Voters) -> Iterator[_Quorum]:
    """Yield the conditions under which each acknowledged entry keeps a copy, whichever majority has stored it."""
    candidates = len(group.online) if group.current else group.size
    yield _Quorum(group.component, group.online, candidates - majority_size(group.size) + 1)
    if group.current:
        yield _Quorum(group.component, group.current, 1)


def _schemes(ring: Ring, *, is_reduced: bool = False) -> set[Scheme]:
    scheme = scheme_of_class(scheme_for(ring.width), is_reduced=is_reduced)
    return {scheme, scheme_of_small(scheme)}


def _ring_quorums(state: StoreState) -> Iterator[_Quorum]:
    ring = state.rings[-1]
    places = {
        n: state.places[m.drive] for n, m in enumerate(ring.members) if m.drive in state.intact
    }
    for scheme in _schemes(ring, is_reduced=state.is_reduced):
        for row in {tuple(sorted(row[: scheme.width])) for row in ring.rows()}:
            yield _Quorum("data", tuple(places[n] for n in row if n in places), scheme.k)


def _acknowledged_quorums(state: StoreState) -> Iterator[_Quorum]:
    """A block may be on any drives, but its write quorum lets it survive the loss of a number of failure domains."""
    # A drive leaves the ring only after its data has moved.
    used = {m.drive for ring in state.rings for m in ring.members if not m.is_draining}
    used.intersection_update(member.drive for member in state.rings[-1].members)
    for ring in state.rings:
        if len({state.places[member.drive].node for member in ring.members}) > 1:
            # Any one drive of a node can be the one that has the node's shard.
            domains = {d: (place := state.places[d])._replace(drive=place.node) for d in used}
        else:
            domains = {m.drive: state.places[m.drive] for m in ring.members if m.drive in used}
        every = set(domains.values())
        whole = every.difference(place for d, place in domains.items() if d not in state.intact)
        for scheme in _schemes(ring, is_reduced=state.is_reduced):
            if every:
                yield _Quorum("data", tuple(whole), len(every) - min(ring.tolerance, scheme.m))


def _write_limit(state: StoreState, kind: _Kind) -> int:
    """Any drive can take a shard by handoff, so only the number of usable drives on each node matters."""
    ring = state.rings[-1]
    usable = [m for m in ring.members if not m.is_draining and m.drive in state.writable]

    def works(drives_by_node: Collection[int]) -> bool:
        return all(can_write(each, drives_by_node, ring.tolerance) for each in _schemes(ring))

    if kind == "drive":
        # The worst loss empties the smallest nodes first.
        sizes = Counter(member.node for member in usable)
        order = sorted((member.node for member in usable), key=lambda node: (sizes[node], node))
        failing = (n for n in range(_UNLIMITED + 1) if not works(Counter(order[n:]).values()))
        return next(failing, _UNLIMITED + 1) - 1
    domains: dict[str, Counter[str]] = {}
    for member in usable:
        domains.setdefault(getattr(state.places[member.drive], kind), Counter())[member.node] += 1
    shapes = Counter(tuple(sorted(nodes.values())) for nodes in domains.values())
    for count in range(_UNLIMITED + 1):
        if not all(works([*chain(*left)]) for left in _remainders(shapes, count)):
            return count - 1
    return _UNLIMITED


def _remainders(
    shapes: Counter[tuple[int, ...]], count: int
) -> Iterator[Iterable[tuple[int, ...]]]:
    """Yield the domains that remain after each loss of `count` of them. Domains of the same shape are interchangeable."""
    choices = [shape for shape, times in shapes.items() for _ in range(min(times, count))]
    for lost in set(combinations(choices, count)):
        yield (shapes - Counter(lost)).elements()
