"""The losses that the contents of a ring survive, and the comparison of two rings. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from objstore.consensus.quorum import majority_size
from objstore.model.objects import Scheme
from objstore.model.plural import counted
from objstore.placement import Ring, count_nodes
from objstore.replication.quorums import layout_limit, layout_quorums
from objstore.replication.scheme import SMALL_BYTES_MAX, schemes_of

__all__ = [
    "Survival",
    "catalog_drawbacks",
    "catalog_survival",
    "data_drawbacks",
    "data_survival",
    "is_weaker",
    "space_drawback",
]

_SIZES: Final = (1, SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1)
"""A small, a medium and a large object. Each may have its own scheme."""


class Survival(NamedTuple):
    """How many drives, or else how many nodes, can be lost at once, whichever they are."""

    drives: int
    nodes: int


@lru_cache(maxsize=4)
def data_survival(ring: Ring) -> Sequence[Survival]:
    """Return what small, medium and large objects survive when a data ring is balanced."""
    schemes = schemes_of(ring)
    return tuple(_survival(ring, schemes.for_size(size)) for size in _SIZES)


def catalog_survival(ring: Ring) -> Sequence[Survival]:
    """Return what a metadata ring survives with one replica of each partition left, and with a majority left."""
    majority = majority_size(ring.width)
    any_replica = Scheme(1, ring.width - 1)
    most_replicas = Scheme(majority, ring.width - majority)
    return _survival(ring, any_replica), _survival(ring, most_replicas)


def _survival(ring: Ring, scheme: Scheme) -> Survival:
    if count_nodes(ring.members) == 1:
        return Survival(drives=scheme.m, nodes=0)
    nodes = min(quorum.limit("node") for quorum in layout_quorums(ring, [scheme]))
    return Survival(drives=scheme.m, nodes=nodes)


def is_weaker(new: Sequence[Survival], old: Sequence[Survival]) -> bool:
    """Return whether anything survives fewer drives or fewer nodes than before."""
    return any(
        now.drives < before.drives or now.nodes < before.nodes
        for now, before in zip(new, old, strict=True)
    )


def data_drawbacks(before: Ring, after: Ring) -> Iterator[str]:
    """Describe each way in which the data ring `after` survives less than `before`."""
    old, new = _lowest(data_survival(before)), _lowest(data_survival(after))
    if new.nodes < old.nodes:
        yield f"data survives the loss of {counted(new.nodes, 'node')} instead of {old.nodes}"
    if new.drives < old.drives:
        yield f"data survives the loss of {counted(new.drives, 'drive')} instead of {old.drives}"
    if before.goal and new.nodes == old.nodes > 0:
        had, has = (layout_limit(ring, "drive_after_node") for ring in (before, after))
        if has < had:
            yield f"after the loss of a node, data survives {counted(has, 'further drive')} instead of {had}"


def space_drawback(before: Ring, after: Ring) -> str:
    """Say how much more space large objects take in the data ring `after`. Return an empty string if they take no more."""
    took, takes = _bytes_per_byte(before), _bytes_per_byte(after)
    if takes <= took:
        return ""
    return f"large objects take {takes:.3g} times their size instead of {took:.3g}"


def catalog_drawbacks(before: Ring, after: Ring) -> Iterator[str]:
    """Describe each way in which the metadata ring `after` survives less than `before`."""
    (old_kept, old_serving), (kept, serving) = catalog_survival(before), catalog_survival(after)
    if kept.drives < old_kept.drives:
        yield f"the catalog has {counted(after.width, 'replica')} instead of {before.width}"
    if serving.drives < old_serving.drives:
        drives = counted(serving.drives, "drive")
        yield f"requests keep working after the loss of {drives} instead of {old_serving.drives}"
    if serving.nodes < old_serving.nodes:
        nodes = counted(serving.nodes, "node")
        yield f"requests keep working after the loss of {nodes} instead of {old_serving.nodes}"


def _lowest(survivals: Sequence[Survival]) -> Survival:
    return Survival(
        drives=min(each.drives for each in survivals), nodes=min(each.nodes for each in survivals)
    )


def _bytes_per_byte(ring: Ring) -> float:
    scheme = schemes_of(ring).large
    return scheme.width / scheme.k
