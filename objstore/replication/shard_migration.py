"""Shard migration: moves extents to their place in the newest ring after nodes are added, drained or lost.

A migration is a repair. The old locations are recorded as exceptions to the new ring. Each shard that is not on its primary drive
is then rebuilt there from the remaining shards and verified. So lost, draining and overfull drives are all handled alike. The
record is updated once every shard that can move has moved, and the old copies are deleted afterwards.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

import msgspec

from objstore.model.names import DriveId
from objstore.model.objects import Extent, Misplaced
from objstore.replication.failure_domains import is_safe
from objstore.replication.locations import Drives, ShardLocations, located, shard_ids
from objstore.storage import PosixDrive, ShardId
from objstore.storage.offline_drive import OfflineDrive

__all__ = ["ExtentPlacement", "as_placed_by", "gone_for_good", "left_behind", "standing_of"]


class ExtentPlacement(NamedTuple):
    """The placement of an extent compared with the newest ring, and the redundancy that it has lost."""

    is_at_home: bool
    lost: int
    """The most shards that any block has lost permanently. It is at least `m` if one more node failure would lose data."""


def gone_for_good(drives: Drives, homes: ShardLocations) -> frozenset[DriveId]:
    """Return the draining and former members that are offline. Their shards count as permanently lost."""
    return frozenset(
        slot
        for slot in homes.leaving
        if (drive := drives.get(slot)) is None
        or isinstance(drive, OfflineDrive)
        or (isinstance(drive, PosixDrive) and drive.is_hung)
    )


def standing_of(
    extent: Extent, homes: ShardLocations, gone: Collection[DriveId]
) -> ExtentPlacement:
    """Compare an extent's placement with the newest ring. The extent's own ring version must be loaded."""
    if extent.ring_version == homes.version and not (gone or extent.misplaced):
        return ExtentPlacement(is_at_home=True, lost=0)
    # A shard on a handoff drive stays in the repair queue until its record names the newest ring, even if it need not move.
    lost, is_at_home = 0, not extent.misplaced_shards
    new = msgspec.structs.replace(extent, ring_version=homes.version, misplaced=())
    for block in range(extent.blocks_count):
        places = located(homes, extent, block)
        left = {
            shard: [place]
            for shard, place in enumerate(places)
            if place is not None and place not in gone
        }
        missing = extent.scheme.width - len(left)
        is_spread = is_safe(extent.scheme, left, homes.nodes)
        lost = max(lost, missing if is_spread else max(missing, extent.scheme.m))
        is_at_home = is_at_home and places == located(homes, new, block)
    return ExtentPlacement(is_at_home=is_at_home, lost=lost)


def as_placed_by(extent: Extent, homes: ShardLocations) -> Extent:
    """Return the extent with its current shard locations expressed as exceptions to the newest ring."""
    new = msgspec.structs.replace(extent, ring_version=homes.version, misplaced=())
    misplaced = [
        Misplaced(block, shard, place)
        for block in range(extent.blocks_count)
        for shard, (place, home) in enumerate(
            zip(located(homes, extent, block), located(homes, new, block), strict=True)
        )
        if place != home
    ]
    return msgspec.structs.replace(new, misplaced=(*extent.marks, *misplaced))


def left_behind(
    before: Extent, after: Extent, homes: ShardLocations
) -> dict[DriveId, list[ShardId]]:
    """Return, by drive, the shard files that become unreferenced when the catalog replaces `before` with `after`."""
    found: dict[DriveId, list[ShardId]] = {}
    for block in range(before.blocks_count):
        places = zip(
            located(homes, before, block),
            located(homes, after, block),
            shard_ids(before, block),
            strict=True,
        )
        for old, new, shard in places:
            if old is not None and old != new:
                found.setdefault(old, []).append(shard)
    return found
