"""Ring versions in the control store, and the placement rules that they obey.

Each version is an immutable item. Only `objstore.replication.ring_publishing` adds one.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

from objstore.cluster.control.keys import BALANCED_RING, DATA_RINGS, METADATA_RINGS
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import nodes_of, slot_of
from objstore.model.errors import ObjstoreError
from objstore.model.names import NodeId
from objstore.placement import Ring, validate, validate_change

__all__ = [
    "BALANCED_RING",
    "DATA_RINGS",
    "METADATA_RINGS",
    "InvalidRing",
    "PlacementError",
    "holds_data",
    "is_balanced",
    "newest_ring",
    "read_rings",
    "require_valid",
    "ring_key",
    "ring_version",
    "rings_in_use",
]


class PlacementError(ObjstoreError):
    """The drives cannot form a valid placement ring, so no new ring version was published."""

    __slots__ = ("next_step",)

    def __init__(self, message: str = "", /, *, next_step: str = "") -> None:
        super().__init__(message)
        self.next_step = next_step


class InvalidRing(PlacementError):
    """A computed ring violates a placement rule."""

    __slots__ = ()


def ring_key(prefix: str, version: int) -> str:
    return f"{prefix}{version:08d}"


def ring_version(key: str) -> int:
    """Return the version number at the end of a ring's control store key."""
    return int(key.rpartition("/")[2])


@lru_cache(maxsize=2)
def _decode(value: bytes) -> Ring:
    """Periodic jobs keep reading the current data ring and metadata ring."""
    return Ring.decode(value)


async def read_rings(control: ControlStore, prefix: str) -> dict[int, Ring]:
    """Return all versions of a ring, oldest first."""
    rings = [_decode(item.value) for item in await control.list(prefix)]
    return {ring.version: ring for ring in rings}


async def newest_ring(control: ControlStore, prefix: str) -> Ring | None:
    """Return the newest version of a ring, or None if none was published. Older versions are not decoded."""
    items = await control.list(prefix)
    return _decode(max(items, key=lambda item: item.key).value) if items else None


async def is_balanced(control: ControlStore, ring_version: int) -> bool:
    """Return whether all data is placed according to this version of the data ring."""
    if ring_version <= 1:
        return True
    item = await control.get(BALANCED_RING)
    return item is not None and int(item.value) >= ring_version


async def rings_in_use(control: ControlStore, rings: Mapping[int, Ring]) -> list[Ring]:
    """Return the data rings that may have placed existing data: the last balanced one of `rings`, and all later ones."""
    in_use: list[Ring] = []
    for version in sorted(rings, reverse=True):
        in_use.insert(0, rings[version])
        if await is_balanced(control, version):
            break
    return in_use


async def holds_data(control: ControlStore, node: NodeId) -> bool:
    """Return whether the newest data ring places data on a drive of this node."""
    ring = await newest_ring(control, DATA_RINGS)
    if ring is None:
        return False
    owners = await nodes_of(control, slot_of)
    return any(owners.get(one.drive) == node for one in ring.members if not one.is_draining)


def require_valid(prefix: str, newest: Ring | None, ring: Ring) -> None:
    """Raise `InvalidRing` unless `ring` obeys every placement rule and is a valid successor of the current ring, `newest`.

    Unlike the data ring's first table, the metadata ring may put several replicas of a partition on one node, because a cluster
    that is converted from a standalone server starts with all replicas on that server.
    """
    violations = validate(ring, distinct_nodes=prefix == DATA_RINGS)
    if newest is not None:
        violations += validate_change(newest, ring)
    if ring.wide is not None:
        violations += validate(ring.wide)
        if newest is not None and newest.wide is not None and newest.wide.width == ring.wide.width:
            violations += validate_change(newest.wide, ring.wide)
    if violations:
        rules = "; ".join(dict.fromkeys(violation.rule.value for violation in violations))
        raise InvalidRing(
            f"ring {ring_key(prefix, ring.version)} is invalid and was not published: {violations[0].text} (violated: {rules})",
            next_step="report this as a bug",
        )
