"""Extent verification, shared by the standalone check and the cluster check.

It does no I/O. The caller verifies each shard on its drive, locally or by RPC, and passes the result in.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from objstore.model.errors import ObjstoreError, ShardMissing
from objstore.model.names import DriveId
from objstore.model.objects import Extent
from objstore.replication.locations import ShardLocations, located, shard_ids
from objstore.storage import ShardId

__all__ = ["DriveFindings", "ExtentCheck", "ShardPlace"]


class DriveFindings(msgspec.Struct):
    """The state of the shards that one drive should hold."""

    shards: int = 0
    """Shards whose bytes were all verified."""
    problem: str = ""
    """Why the drive could not be checked."""
    missing: list[str] = msgspec.field(default_factory=list)
    damaged: list[str] = msgspec.field(default_factory=list)

    def add(self, other: DriveFindings) -> None:
        self.shards += other.shards
        self.problem = self.problem or other.problem
        self.missing += other.missing
        self.damaged += other.damaged


class ShardPlace(NamedTuple):
    """A shard and the drive that should hold it."""

    block: int
    shard: ShardId
    slot: DriveId | None
    """None if the extent's record lists the shard as lost."""


class ExtentCheck:
    """The verification of one extent. A shard without a recorded result counts as lost."""

    def __init__(self, extent: Extent, locations: ShardLocations) -> None:
        self._extent = extent
        self._locations = locations
        self._intact: Counter[int] = Counter()
        self._faults: list[tuple[DriveFindings, ShardId, ObjstoreError]] = []

    def blocks(self) -> Iterator[list[ShardPlace]]:
        """Yield the shards to verify, one block at a time."""
        extent = self._extent
        for block in range(extent.blocks_count):
            pairs = zip(
                shard_ids(extent, block), located(self._locations, extent, block), strict=True
            )
            yield [ShardPlace(block, shard, slot) for shard, slot in pairs]

    def record(self, place: ShardPlace, drive: DriveFindings, error: ObjstoreError | None) -> None:
        """Count an intact shard at once. Keep a fault until `report`, because the extent may have been deleted meanwhile."""
        if error is None:
            drive.shards += 1
            self._intact[place.block] += 1
        else:
            self._faults.append((drive, place.shard, error))

    @property
    def is_readable(self) -> bool:
        extent = self._extent
        return all(self._intact[block] >= extent.scheme.k for block in range(extent.blocks_count))

    @property
    def has_faults(self) -> bool:
        return bool(self._faults) or not self.is_readable

    def report(self) -> None:
        """Add the faults to the findings of their drives."""
        for drive, shard, error in self._faults:
            if isinstance(error, ShardMissing):
                drive.missing.append(shard.name)
            else:
                drive.damaged.append(f"{shard.name}: {error}")
