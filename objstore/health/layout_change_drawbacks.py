"""The drawbacks of a change of layout: the losses that the store no longer survives, and the space that it now takes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Iterator, Mapping
from itertools import groupby, islice
from typing import Final, NamedTuple

from objstore.cluster.control.store import ControlStore
from objstore.cluster.stored_rings import METADATA_RINGS, read_rings, rings_in_use
from objstore.model.names import NodeId
from objstore.placement import Ring, count_nodes
from objstore.replication.quorums import stored_schemes
from objstore.replication.survival import catalog_drawbacks, data_drawbacks, space_drawback

__all__ = ["Drawbacks", "Rings", "assess_last_change", "last_change_drawbacks", "planned_drawbacks"]

_PAIR: Final = 2


class Rings(NamedTuple):
    """The data ring and the metadata ring of one layout. A new cluster has no metadata ring yet."""

    data: Ring
    catalog: Ring | None


class Drawbacks(NamedTuple):
    """The warnings about a change of layout, and whether one of them is about lost redundancy."""

    warnings: tuple[str, ...] = ()
    is_redundancy_lowered: bool = False


def planned_drawbacks(before: Rings, after: Rings) -> Iterator[str]:
    """Yield the warnings for a change that an operator asks for. Pure."""
    if lost := _lost_protection(before, after):
        is_shrinking = count_nodes(after.data.members) < count_nodes(before.data.members)
        advice = " To keep it, add another node first." if is_shrinking else _advice(after.data)
        yield f"this lowers the redundancy: {lost}.{advice}"
    if space := space_drawback(before.data, after.data):
        yield f"this needs more space: {space}."


async def last_change_drawbacks(control: ControlStore, data_rings: Mapping[int, Ring]) -> list[str]:
    return list((await assess_last_change(control, data_rings)).warnings)


async def assess_last_change(control: ControlStore, data_rings: Mapping[int, Ring]) -> Drawbacks:
    """Describe the drawbacks of a cluster's last change of scheme, which a node can cause just by joining.

    They are reported until the data has moved. A cluster of two data nodes keeps reporting them, because it is rarely meant to
    stay at that size. That does not apply if it has only returned to its own two nodes.
    """
    data = data_rings[max(data_rings)]
    old_data = (await rings_in_use(control, data_rings))[0]
    catalog = old_catalog = None
    if count_nodes(data.members) == _PAIR and not _is_drain_undone(data_rings):
        old_data = _before_last_change(data_rings, lambda ring: frozenset(stored_schemes(ring)))
        if catalog_rings := await read_rings(control, METADATA_RINGS):
            catalog = catalog_rings[max(catalog_rings)]
            old_catalog = _before_last_change(catalog_rings, lambda ring: ring.width)
    if old_data is data:
        return Drawbacks()
    before, after = Rings(old_data, old_catalog), Rings(data, catalog)
    found = []
    if lost := await asyncio.to_thread(_lost_protection, before, after):
        found.append(
            f"The last change of nodes or scheme lowers the redundancy: {lost}.{_advice(data)}"
        )
    if space := space_drawback(old_data, data):
        found.append(f"The last change of nodes or scheme needs more space: {space}.")
    return Drawbacks(tuple(found), is_redundancy_lowered=bool(lost))


def _is_drain_undone(data_rings: Mapping[int, Ring]) -> bool:
    """Return whether the data went from the current nodes to a single node, and back."""

    def nodes(version: int) -> frozenset[NodeId] | None:
        members = data_rings[version].members
        if count_nodes(members) == 1:
            return None
        return frozenset(member.node for member in members if not member.is_draining)

    history = [key for key, _ in islice(groupby(sorted(data_rings, reverse=True), nodes), 3)]
    return history[1:] == [None, history[0]]


def _before_last_change(rings: Mapping[int, Ring], scheme_of: Callable[[Ring], Hashable]) -> Ring:
    """Return the last ring that had another scheme than the newest, or was on one node instead of several, or the reverse.

    Return the newest ring if there is none.
    """

    def shape(ring: Ring) -> Hashable:
        return scheme_of(ring), count_nodes(ring.members) == 1

    newest, *older = (rings[version] for version in sorted(rings, reverse=True))
    return next((ring for ring in older if shape(ring) != shape(newest)), newest)


def _lost_protection(before: Rings, after: Rings) -> str:
    found = list(data_drawbacks(before.data, after.data))
    if before.catalog is not None and after.catalog is not None:
        found += catalog_drawbacks(before.catalog, after.catalog)
    return "; ".join(found)


def _advice(ring: Ring) -> str:
    is_pair = count_nodes(ring.members) == _PAIR
    return " Two data nodes keep two copies, so add a third." if is_pair else ""
