"""Fair shares of drives, and caps on the slots that one failure domain may hold of a partition.

Failure domains take priority over weights, so the caps per partition are computed first:

    drive   one slot
    node    the smallest number for which all nodes together still hold the width (one, if there are enough nodes)
    zone    likewise over zones, given the caps of their nodes

The shares are then computed by water-filling in proportion to the drive weights. A drive, node or zone that reaches its cap over
all partitions takes no more, and the others keep rising. This is the weighted max-min fair division, which is plain proportion if
no cap binds. The arithmetic is exact, because a tiny error in a share can change its rounding by a slot.

A ring with catalog drives is filled in rounds. Each round allows every node one more slot of a partition, and offers it to the
catalog drives before the data drives. So they hold all that the caps allow, and take no node's only replica away. The shares of
such a ring are whole numbers, because a share that was rounded down could leave a partition without a catalog drive.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from fractions import Fraction
from functools import partial
from itertools import accumulate, pairwise, product
from math import ceil, floor

from msgspec import Struct
from msgspec.structs import replace

from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import NotEnoughDrives
from objstore.placement.members import Member, active_members

__all__ = ["Domains", "Shares", "find_domains", "find_shares"]


class Domains(Struct, frozen=True):
    """The numbered failure domains of a ring. A cap is the most slots of one partition that a node or a zone may hold."""

    drives: tuple[int, ...]
    """The indices of the active members. `node_of` and `zone_of` have an entry for every member, active or not."""
    node_of: tuple[int, ...]
    zone_of: tuple[int, ...]
    nodes_count: int
    zones_count: int
    node_cap: int
    zone_cap: int


class Shares(Struct, frozen=True):
    """The number of slots that each member should hold. A table is balanced if every load is between `low` and `high`."""

    exact: tuple[Fraction, ...]
    low: tuple[int, ...]
    high: tuple[int, ...]


def find_domains(members: Sequence[Member], *, width: int) -> Domains:
    """Number the nodes and zones, and compute their caps. Raises `NotEnoughDrives` if fewer than `width` drives are active."""
    drives = active_members(members)
    if len(drives) < width:
        raise NotEnoughDrives(
            "a partition needs more drives than there are", drives=len(drives), width=width
        )
    node_of = _number([member.node for member in members])
    zone_of = _number([member.zone for member in members])
    zone_of_node: dict[int, int] = {}
    drives_in = [0] * (max(node_of) + 1)
    for drive in drives:
        drives_in[node_of[drive]] += 1
        zone_of_node[node_of[drive]] = zone_of[drive]
    node_cap = _level(drives_in, width)
    room_in = [0] * (max(zone_of) + 1)
    for node, zone in zone_of_node.items():
        room_in[zone] += min(drives_in[node], node_cap)
    return Domains(
        drives=drives,
        node_of=node_of,
        zone_of=zone_of,
        nodes_count=len(drives_in),
        zones_count=len(room_in),
        node_cap=node_cap,
        zone_cap=_level(room_in, width),
    )


def find_shares(
    members: Sequence[Member], domains: Domains, *, partitions_count: int, width: int
) -> Shares:
    """Divide all slots among the active drives in proportion to their weights, as far as the caps allow."""
    vessels_of = partial(_vessels, partitions_count=partitions_count, width=width)
    exact = [Fraction(0)] * len(members)
    catalog = {drive for drive in domains.drives if is_catalog_drive(members[drive].drive)}
    if catalog:
        order = sorted(domains.drives, key=lambda at: (domains.zone_of[at], domains.node_of[at]))
        for cap, drives in product(range(domains.node_cap), (catalog, {*order} - catalog)):
            _fill(exact, drives, vessels_of(replace(domains, node_cap=cap + 1)), members)
            _round(exact, order)
    else:
        _fill(exact, domains.drives, vessels_of(domains), members)
    return Shares(
        exact=tuple(exact),
        low=tuple(floor(share) for share in exact),
        high=tuple(ceil(share) for share in exact),
    )


_Vessel = tuple[int, list[int]]
"""The most slots that a group of drives may hold over all partitions, and the drives of that group."""


def _vessels(domains: Domains, *, partitions_count: int, width: int) -> list[_Vessel]:
    nodes: list[list[int]] = [[] for _ in range(domains.nodes_count)]
    zones: list[list[int]] = [[] for _ in range(domains.zones_count)]
    for drive in domains.drives:
        nodes[domains.node_of[drive]].append(drive)
        zones[domains.zone_of[drive]].append(drive)
    return [
        (partitions_count * width, list(domains.drives)),
        *((partitions_count * domains.zone_cap, group) for group in zones),
        *((partitions_count * domains.node_cap, group) for group in nodes),
        *((partitions_count, [drive]) for drive in domains.drives),
    ]


def _fill(
    exact: list[Fraction], drives: Iterable[int], vessels: list[_Vessel], members: Sequence[Member]
) -> None:
    """Raise the shares of these drives until each is in a full group."""
    rising = set(drives)
    while rising:
        level, full = _next_full(vessels, members, exact, rising)
        for drive in full:
            exact[drive] += level * members[drive].weight
        rising -= full


def _round(exact: list[Fraction], order: Sequence[int]) -> None:
    """Round the running total, so that the sum of any adjacent drives, such as those of a node, is rounded too."""
    totals = [0, *map(floor, accumulate(exact[drive] for drive in order))]
    for drive, (before, after) in zip(order, pairwise(totals), strict=True):
        exact[drive] = Fraction(after - before)


def _next_full(
    vessels: list[_Vessel],
    members: Sequence[Member],
    exact: list[Fraction],
    rising: set[int],
) -> tuple[Fraction, set[int]]:
    """Return the lowest level, in slots per unit of weight, at which a group is full, and the drives that stop rising there."""
    lowest: Fraction | None = None
    full: set[int] = set()
    for size, group in vessels:
        weight = sum(members[drive].weight for drive in group if drive in rising)
        if not weight:
            continue
        level = (size - sum(filter(None, (exact[drive] for drive in group)))) / Fraction(weight)
        if lowest is None or level < lowest:
            lowest, full = level, set()
        if level == lowest:
            full.update(rising.intersection(group))
    return lowest or Fraction(0), full


def _level(rooms: Sequence[int], width: int) -> int:
    """Return the smallest cap at which domains with `rooms` slots each can together hold `width` slots."""
    cap = 1
    while sum(min(room, cap) for room in rooms) < width:
        cap += 1
    return cap


def _number(names: Sequence[str]) -> tuple[int, ...]:
    """Replace each name by its rank among the distinct names."""
    numbers = {name: number for number, name in enumerate(sorted(dict.fromkeys(names)))}
    return tuple(numbers[name] for name in names)
