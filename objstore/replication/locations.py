"""Shard locations: the data store's interface to the ring (`DataRings` implements it), block IDs and handoff drives."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple, Protocol, TypeAlias

import xxhash

from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import ObjstoreError
from objstore.model.names import DataId, DriveId, origin_of
from objstore.model.objects import Extent
from objstore.replication.failure_domains import Nodes, Zones
from objstore.replication.hedged_read import ReadTimes
from objstore.replication.scheme import Schemes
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
"""The drives by slot. An unreachable drive is absent or an `OfflineDrive`. The mapping can change during any `await`."""

DamageReport: TypeAlias = Callable[[Extent, int, int, ObjstoreError], None]
"""Reports a damaged shard with its extent, block number, shard number and error. It must not block."""


class Ways(NamedTuple):
    """The network topology and latencies that guide reads in a cluster."""

    distance: Callable[[DriveId], int]
    """The read preference of a drive: 0 if it is local, more if it is remote, and most if its node is unresponsive."""
    times: ReadTimes


class ShardLocations(Protocol):
    """The data store's interface to the data ring, in every version that extents still reference."""

    @property
    def version(self) -> int:
        """The ring version that places new extents."""
        ...

    @property
    def schemes(self) -> Schemes:
        """The schemes of new extents, which can change with the version."""
        ...

    def schemes_at(self, ring_version: int) -> Schemes:
        """Raises `RingUnknown` before `catch_up`."""
        ...

    @property
    def tolerance(self) -> int:
        """The number of node losses that an acknowledged block must survive."""
        ...

    @property
    def nodes(self) -> Nodes: ...

    @property
    def zones(self) -> Zones: ...

    @property
    def leaving(self) -> Collection[DriveId]:
        """The drives that take no new data: draining members and former members."""
        ...

    def homes(self, block: bytes, ring_version: int, width: int) -> Sequence[DriveId]:
        """Return a block's `width` distinct drives in order, or fewer if the ring is narrower. Raises like `schemes_at`."""
        ...

    async def catch_up(self, ring_version: int) -> None:
        """Load a ring version if this process does not have it yet. Raises `Unavailable`."""
        ...


def block_id(data_id: DataId, part: int, block: int) -> bytes:
    """Return the key that the ring hashes for a block. Linked data uses the key of its origin, and so gets the same drives."""
    data_id, part = origin_of(data_id, part)
    return b"".join((data_id, part.to_bytes(4, "big"), block.to_bytes(4, "big")))


def located(homes: ShardLocations, extent: Extent, block: int) -> list[DriveId | None]:
    """Return the recorded drive of each shard of a block; None for a shard that is not stored."""
    name = block_id(extent.data_id, extent.part, block)
    width = extent.scheme.width
    drives: list[DriveId | None] = list(homes.homes(name, extent.ring_version, width))
    drives.extend([None] * (width - len(drives)))
    for exception in extent.misplaced:
        if exception.block == block:
            drives[exception.shard] = exception.drive
    return drives


def shard_ids(extent: Extent, block: int) -> list[ShardId]:
    return [
        ShardId(extent.data_id, extent.part, block, shard) for shard in range(extent.scheme.width)
    ]


def handoff_drives(drives: Drives, homes: Sequence[DriveId], block: bytes) -> list[DriveId]:
    """Return the data drives outside `homes`. The order differs by block, which spreads the load of a failed drive."""
    return sorted(
        (drive for drive in drives if drive not in homes and not is_catalog_drive(drive)),
        key=lambda drive: xxhash.xxh3_64_digest(block + drive.encode()),
    )
