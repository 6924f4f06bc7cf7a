"""The choice of an erasure code from a goal: what object data must survive. Pure.

    node          the loss of any one node
    node+drive    that, and then the loss of any one drive

A code with several shards on a node needs as many parity shards as one node holds, and one more for the further drive. If the
nodes are in several zones, it also survives the loss of any zone. Among the codes that meet the goal, the one with the most
usable capacity is chosen, which takes unequal drives and nodes into account.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from fractions import Fraction
from typing import Final, NamedTuple

from objstore.model.names import DriveId
from objstore.model.objects import Scheme
from objstore.placement import DATA_PARTITIONS, Member, Ring, assign, count_domains
from objstore.placement.shares import find_domains, find_shares

__all__ = ["FURTHER_DRIVES", "NODES_MIN", "Layout", "choose_layout", "coded_ring", "keep_layout"]

FURTHER_DRIVES: Final = {"node": 0, "node+drive": 1}
"""For each goal, the number of drives that may fail in addition to one node."""
NODES_MIN: Final = 3
_WIDTH_MAX: Final = 12
"""The widest code. Each shard costs a file and a seek."""
_NODE_SHARDS_MAX: Final = 3
"""The most shards of a block on one node. A node with four drives then has one left for the shard of a failed drive or node."""
_MEDIUM_WIDTH_MAX: Final = 6
_NEARLY: Final = Fraction(98, 100)
"""A narrower code is preferred if it gives at least this fraction of the best usable capacity."""


class Layout(NamedTuple):
    """The erasure code and the table width of a data ring with a goal."""

    code: Scheme
    """The scheme of large objects."""
    width: int
    """The width of the ring's first table, which has one slot per node and places smaller objects."""


def choose_layout(members: Sequence[Member], goal: str) -> Layout | None:
    """Return the best layout for members whose weights follow their capacities, or None for fewer than three nodes."""
    if count_domains(members) < NODES_MIN:
        return None
    usable = {Scheme(1, 2): _usable(members, Scheme(1, 2))}
    for width in range(NODES_MIN, min(_WIDTH_MAX, _count_drives(members)) + 1):
        on_node = find_domains(members, width=width).node_cap
        parity = max(on_node + FURTHER_DRIVES[goal], _in_zone(members, width))
        if on_node <= _NODE_SHARDS_MAX and width - parity > 1:
            code = Scheme(width - parity, parity)
            usable[code] = _usable(members, code)
    good = [code for code, size in usable.items() if size >= _NEARLY * max(usable.values())]
    # With a second parity shard, a damaged shard is not fatal while a drive is being rebuilt.
    return _layout(members, goal, min(good, key=lambda code: (code.m == 1, code.width, code.m)))


def keep_layout(
    members: Sequence[Member], goal: str, code: Scheme, *, is_strict: bool
) -> Layout | None:
    """Return the layout of an existing code on changed members, or None if the data must be rewritten with another code.

    Unless `is_strict`, the code only has to survive the loss of one node. A lost node is usually replaced, and changing the code
    and back would rewrite all data twice.
    """
    if count_domains(members) < NODES_MIN or _count_drives(members) < code.width:
        return None
    further = FURTHER_DRIVES[goal] if is_strict else 0
    fits = find_domains(members, width=code.width).node_cap + further <= code.m
    return _layout(members, goal, code) if fits else None


def coded_ring(
    newest: Ring | None,
    members: Sequence[Member],
    goal: str,
    layout: Layout,
    retired: Collection[DriveId] = (),
) -> Ring | None:
    """Return the ring with `layout` that moves the fewest slots from `newest`, or None if `newest` already matches."""
    code, version = layout.code, 1 if newest is None else newest.version + 1
    if newest is not None:
        shape = (newest.members, newest.width, newest.widest.width, newest.parity, newest.goal)
        if shape == (tuple(members), layout.width, code.width, code.m, goal):
            return None
    staying = [member for member in members if member.drive not in retired]

    def table(previous: Ring | None, width: int) -> Ring:
        previous = previous and replace(previous, version=0, wide_table=b"")
        return assign(
            staying, previous, partitions_count=DATA_PARTITIONS, width=width, version=version
        )

    # Copies use the first three slots. Balance those first, or a new node would get only the added slots.
    grows = newest is not None and newest.width < layout.width
    first = table(table(newest, NODES_MIN) if grows else newest, layout.width)
    wide = b""
    if code.width > layout.width:
        is_kept = newest is not None and newest.widest.width == code.width
        wide = table(newest.widest if newest and is_kept else None, code.width).table
    return replace(first, goal=goal, parity=code.m, wide_table=wide)


def _layout(members: Sequence[Member], goal: str, code: Scheme) -> Layout:
    """Choose the first table's width. It is limited to the node count that the code suits, so a new node changes no scheme."""
    nodes = min(count_domains(members), code.width // max(1, code.m - FURTHER_DRIVES[goal]))
    widths = range(NODES_MIN + 1, min(nodes, _MEDIUM_WIDTH_MAX) + 1)
    fitting = [width for width in widths if _in_zone(members, width) < NODES_MIN]
    return Layout(code, max(fitting, default=NODES_MIN))


def _count_drives(members: Sequence[Member]) -> int:
    return sum(not member.is_draining for member in members)


def _in_zone(members: Sequence[Member], width: int) -> int:
    """Return the most shards of a block that one zone holds, or 0 if there is only one zone."""
    zones = {member.zone for member in members if not member.is_draining}
    return find_domains(members, width=width).zone_cap if len(zones) > 1 else 0


def _usable(members: Sequence[Member], code: Scheme) -> Fraction:
    """Return the object bytes that fit before the first drive is full, in units of the weights."""
    domains = find_domains(members, width=code.width)
    shares = find_shares(members, domains, partitions_count=1, width=code.width).exact
    return code.k * min(members[drive].weight / shares[drive] for drive in domains.drives)
