"""Shard locations: the data store's interface to the ring, block IDs, and the choice of handoff drives.

The composition root supplies the implementations of the interfaces.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple, Protocol, TypeAlias

import xxhash

from objstore.model.errors import ObjstoreError
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Extent, Scheme
from objstore.replication.domains import Nodes, Zones
from objstore.replication.read_times import ReadTimes
from objstore.storage import Drive, ShardId

__all__ = [
    "DamageReport",
    "Drives",
    "ShardLocations",
    "Ways",
    "block_id",
    "handoff_drives",
    "located",
    "shard_ids",
]

Drives: TypeAlias = Mapping[DriveId, Drive]
"""The drives that can be reached, by id; the mapping may change while it is used."""

DamageReport: TypeAlias = Callable[[Extent, int, int, ObjstoreError], None]
"""Called with extent, block, shard and what is wrong with it; must not block."""


class Ways(NamedTuple):
    """What readers know of the network, where drives are on several nodes."""

    distance: Callable[[DriveId], int]
    """Who is asked first: 0 a drive of this node, more for others, most for those that hardly answer."""
    times: ReadTimes


class ShardLocations(Protocol):
    """The data store's interface to the data ring, in every version that extents still reference."""

    @property
    def version(self) -> int:
        """The version that new extents are placed by."""
        ...

    @property
    def scheme(self) -> Scheme:
        """How new extents are spread; it changes with the version."""
        ...

    @property
    def nodes(self) -> Nodes:
        """What fails together."""
        ...

    @property
    def zones(self) -> Zones: ...

    @property
    def leaving(self) -> Collection[DriveId]:
        """Drives that get nothing new, and are to give away what they have."""
        ...

    def homes(self, block: bytes, ring_version: int) -> Sequence[DriveId]:
        """Return the drives of a block's shards in order, all different; raise `RingUnknown` before `catch_up`."""
        ...

    async def catch_up(self, ring_version: int) -> None:
        """Return when a version is known that others have placed data by; raise `Unavailable` where it cannot be had."""
        ...


def block_id(data_id: DataId, part: int, block: int) -> bytes:
    """Return the name of a block, which the ring hashes."""
    return b"".join((data_id, part.to_bytes(4, "big"), block.to_bytes(4, "big")))


def located(homes: ShardLocations, extent: Extent, block: int) -> list[DriveId | None]:
    """Return where each shard of a block is recorded to be; None for nowhere."""
    name = block_id(extent.data_id, extent.part, block)
    width = extent.scheme.width
    drives: list[DriveId | None] = list(homes.homes(name, extent.ring_version)[:width])
    drives.extend([None] * (width - len(drives)))
    for exception in extent.misplaced:
        if exception.block == block:
            drives[exception.shard] = exception.drive
    return drives


def shard_ids(extent: Extent, block: int) -> list[ShardId]:
    """Return the ids of all shards of a block, in order."""
    return [
        ShardId(extent.data_id, extent.part, block, shard) for shard in range(extent.scheme.width)
    ]


def handoff_drives(drives: Drives, homes: Sequence[DriveId], block: bytes) -> list[DriveId]:
    """Return the other drives in an order that spreads what a lost drive would have taken."""
    return sorted(
        (drive for drive in drives if drive not in homes),
        key=lambda drive: xxhash.xxh3_64_digest(block + drive.encode()),
    )
