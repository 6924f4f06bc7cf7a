"""Quorums of the form "`needed` of these places remain", and those that a data ring's blocks must meet. Pure.

The worst loss for such a quorum takes the failure domains with the most places first, so no search over loss sets is necessary.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from typing import Final, Literal, NamedTuple, TypeAlias

from objstore.model.names import DriveId
from objstore.model.objects import Scheme
from objstore.placement import Ring
from objstore.replication.failure_domains import can_write
from objstore.replication.scheme import SMALL_BYTES_MAX, schemes_of

__all__ = [
    "UNLIMITED",
    "Kind",
    "Place",
    "Quorum",
    "is_writable",
    "layout_limit",
    "layout_quorums",
    "ring_quorums",
    "stored_schemes",
]

Kind: TypeAlias = Literal["node", "drive", "zone", "drive_after_node"]
UNLIMITED: Final = 4
"""The limit of a quorum that no loss of some kind can break. It exceeds the losses that copies or catalog replicas survive."""


class Place(NamedTuple):
    """The failure domains of a shard, a replica or a vote. If a field is empty, losses of that kind do not affect the place."""

    drive: str = ""
    node: str = ""
    zone: str = ""


class Quorum(NamedTuple):
    """A condition that holds while `needed` of the places remain. No two places are on one drive."""

    places: tuple[Place, ...]
    needed: int

    @property
    def is_met(self) -> bool:
        return len(self.places) >= self.needed

    def without(self, kind: Kind, domain: str) -> Quorum:
        return Quorum(tuple(p for p in self.places if getattr(p, kind) != domain), self.needed)

    def limit(self, kind: Kind) -> int:
        """Return how many losses of this kind the quorum survives in the worst case, or -1 if it is not met now."""
        spare = len(self.places) - self.needed
        if spare < 0:
            return -1
        if kind == "drive_after_node":
            nodes = [place.node for place in self.places]
            return self.without("node", max(nodes, key=nodes.count, default="")).limit("drive")
        if kind == "drive":
            return spare if len([p for p in self.places if p.drive]) > spare else UNLIMITED
        domains = Counter(filter(None, (getattr(place, kind) for place in self.places)))
        for lost, count in enumerate(sorted(domains.values(), reverse=True)):
            if (spare := spare - count) < 0:
                return lost
        return UNLIMITED


def stored_schemes(ring: Ring, *, is_reduced: bool = False) -> set[Scheme]:
    """Return the schemes of a ring's objects. `is_reduced` adds those of `REDUCED_REDUNDANCY`."""
    schemes, sizes = schemes_of(ring), (1, SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1)
    return {
        schemes.for_size(size, is_reduced=each) for size in sizes for each in (False, is_reduced)
    }


def is_writable(ring: Ring, drives_by_node: Collection[int]) -> bool:
    """Return whether nodes with these numbers of usable drives can store objects of any size, if necessary as fallback copies."""
    schemes = schemes_of(ring)
    needed = [schemes.copies] if schemes.falls_back else [schemes.copies, schemes.large]
    return all(can_write(scheme, drives_by_node, ring.tolerance) for scheme in needed)


def ring_quorums(
    ring: Ring, schemes: Iterable[Scheme], places: Mapping[DriveId, Place]
) -> set[Quorum]:
    """Return the quorums of blocks that are on their primary drives. A drive that is not in `places` is lost."""
    left = {n: places[m.drive] for n, m in enumerate(ring.members) if m.drive in places}
    return {
        Quorum(tuple(left[n] for n in row if n in left), scheme.k)
        for scheme in schemes
        for row in _drive_sets(ring, scheme.width)
    }


@lru_cache(maxsize=4)
def _drive_sets(ring: Ring, width: int) -> tuple[tuple[int, ...], ...]:
    """Return the distinct sets of members that hold a block of this width. The health job needs them every minute."""
    return tuple({tuple(sorted(row[:width])) for row in set(ring.table_for(width).rows())})


def layout_quorums(ring: Ring, schemes: Iterable[Scheme]) -> set[Quorum]:
    """Return the quorums of a ring, assuming that all its drives are online."""
    return ring_quorums(
        ring, schemes, {m.drive: Place(m.drive, m.node, m.zone) for m in ring.members}
    )


def layout_limit(ring: Ring, kind: Kind, *, is_reduced: bool = False) -> int:
    """Return how many losses of a kind the data of a balanced ring survives, assuming that all its drives are online."""
    quorums = layout_quorums(ring, stored_schemes(ring, is_reduced=is_reduced))
    return min(quorum.limit(kind) for quorum in quorums)
