"""Ring versions in the control store: reading them, and the only way to publish one.

Each version is an immutable item. Concurrent publishers conflict on the version number. One wins; the other reads the winner's
ring and decides again whether a change is still needed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.model.errors import check
from objstore.placement import Ring

__all__ = ["DATA_RINGS", "METADATA_RINGS", "publish_ring", "read_rings", "ring_key", "ring_version"]

DATA_RINGS: Final = "rings/data/"
METADATA_RINGS: Final = "rings/metadata/"
"""Prefixes of the versions."""
_log = structlog.get_logger("objstore.rings")


def ring_key(prefix: str, version: int) -> str:
    """Return the key of a version."""
    return f"{prefix}{version:08d}"


def ring_version(key: str) -> int:
    """Return the version that a key has."""
    return int(key.rpartition("/")[2])


async def read_rings(control: ControlStore, prefix: str) -> dict[int, Ring]:
    """Return all versions, the newest one last."""
    rings = [Ring.decode(item.value) for item in await control.list(prefix)]
    return {ring.version: ring for ring in rings}


async def publish_ring(
    control: ControlStore, prefix: str, decide: Callable[[Ring | None], Awaitable[Ring | None]]
) -> dict[int, Ring]:
    """Publish what follows on the newest ring, if anything does; return all versions as they are then.

    `decide` gets the newest ring, None before the first, and returns the next one, or None where the newest is right. It is asked
    again whenever somebody else was quicker.
    """
    while True:
        rings = await read_rings(control, prefix)
        newest = rings[max(rings)] if rings else None
        ring = await decide(newest)
        if ring is None:
            return rings
        check(newest is None or ring.version == newest.version + 1, "a ring leaves out a version")
        key = ring_key(prefix, ring.version)
        if await control.put(key, ring.encode(), expected_revision=0) is not None:
            _log.info("ring_published", ring=key, drives=len(ring.members), width=ring.width)
            return {**rings, ring.version: ring}
