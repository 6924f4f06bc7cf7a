"""Extent verification, which `check`, `cluster check`, `backup` and `restore` share.

It does no I/O. The caller verifies each shard with the verifier of `objstore.storage`, locally or by RPC, and passes the result
in. The scrub uses the same places and the same verifier, and lets the repair decide what is recoverable.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Final, NamedTuple

import msgspec

from objstore.model.errors import Corrupt, DriveUnavailable, ObjstoreError, ShardMissing
from objstore.model.names import DriveId, origin_of
from objstore.model.objects import Extent
from objstore.replication.locations import ShardLocations, located, shard_ids
from objstore.storage import ShardId

__all__ = ["DriveFindings", "ExtentCheck", "ShardPlace", "in_disk_order", "shard_places"]

SHARDS_NAMED_MAX: Final = 1_000
SORTED_EXTENTS_MAX: Final = 100_000
"""They take about 10 MB."""


class DriveFindings(msgspec.Struct):
    """The state of the shards that one drive should hold."""

    shards: int = 0
    """Shards whose bytes were all verified."""
    problem: str = ""
    """Why the drive could not be checked."""
    missing: list[str] = msgspec.field(default_factory=list)
    damaged: list[str] = msgspec.field(default_factory=list)
    more_missing: int = 0
    """Each list names the first 1,000 shards. The others are only counted."""
    more_damaged: int = 0

    @property
    def missing_count(self) -> int:
        return len(self.missing) + self.more_missing

    @property
    def damaged_count(self) -> int:
        return len(self.damaged) + self.more_damaged

    def add(self, other: DriveFindings) -> None:
        self.shards += other.shards
        self.problem = self.problem or other.problem
        self.more_missing += other.more_missing + _extend(self.missing, other.missing)
        self.more_damaged += other.more_damaged + _extend(self.damaged, other.damaged)


def _extend(names: list[str], more: list[str]) -> int:
    """Append as many names as fit, and return the number of the others."""
    fitting = more[: SHARDS_NAMED_MAX - len(names)]
    names += fitting
    return len(more) - len(fitting)


class ShardPlace(NamedTuple):
    """A shard and the drive that should hold it."""

    block: int
    shard: ShardId
    slot: DriveId | None
    """None if the extent's record lists the shard as lost."""


def in_disk_order(extents: Iterator[Extent]) -> Iterator[Extent]:
    """Sort batches of extents by the data ID of their files. Filesystems place files roughly in the order of their creation."""
    encode, decode = (
        msgspec.msgpack.encode,
        msgspec.msgpack.Decoder(tuple[bytes, int, Extent]).decode,
    )
    while batch := sorted(
        encode((*origin_of(one.data_id, one.part), one))
        for one in islice(extents, SORTED_EXTENTS_MAX)
    ):
        yield from (decode(one)[2] for one in batch)


def shard_places(locations: ShardLocations, extent: Extent, block: int) -> list[ShardPlace]:
    pairs = zip(shard_ids(extent, block), located(locations, extent, block), strict=True)
    return [ShardPlace(block, shard, slot) for shard, slot in pairs]


class ExtentCheck:
    """The verification of one extent. A shard without a recorded result counts as lost."""

    def __init__(self, extent: Extent, locations: ShardLocations) -> None:
        self._extent = extent
        self._locations = locations
        self._intact: Counter[int] = Counter()
        self._faults: list[tuple[DriveFindings, ShardId, ObjstoreError]] = []

    def blocks(self) -> Iterator[list[ShardPlace]]:
        """Yield the shards to verify, one block at a time."""
        for block in range(self._extent.blocks_count):
            yield shard_places(self._locations, self._extent, block)

    def run(
        self, drives: Mapping[DriveId, DriveFindings], verify: Callable[[DriveId, ShardId], object]
    ) -> None:
        """Call `verify` for each shard that belongs on one of the drives, by slot. It raises for a shard that is not intact."""
        for block in self.blocks():
            for place in block:
                if place.slot is not None and place.slot in drives:
                    try:
                        verify(place.slot, place.shard)
                    except (Corrupt, DriveUnavailable) as error:
                        self.record(place, drives[place.slot], error)
                    else:
                        self.record(place, drives[place.slot], None)

    def record(self, place: ShardPlace, drive: DriveFindings, error: ObjstoreError | None) -> None:
        """Count an intact shard at once. Keep a fault until `report`, because the extent may have been deleted meanwhile."""
        if error is None:
            drive.shards += 1
            self._intact[place.block] += 1
        else:
            self._faults.append((drive, place.shard, error))

    @property
    def spare_shards(self) -> int:
        """How many more shards every block can lose. Negative if one has too few."""
        scheme, blocks = self._extent.scheme, range(self._extent.blocks_count)
        return min((self._intact[block] - scheme.k for block in blocks), default=scheme.m)

    @property
    def is_readable(self) -> bool:
        return self.spare_shards >= 0

    @property
    def has_faults(self) -> bool:
        return bool(self._faults) or not self.is_readable

    def report(self) -> None:
        """Add the faults to the findings of their drives."""
        for drive, shard, error in self._faults:
            if isinstance(error, ShardMissing):
                drive.add(DriveFindings(missing=[shard.name]))
            else:
                drive.add(DriveFindings(damaged=[f"{shard.name}: {error}"]))
