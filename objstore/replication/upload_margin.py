"""The upload margin: free space above a drive's reserve, which jobs that move intact data must leave for uploads.

A step of a move starts only if each of its target drives keeps the margin. A step that frees as much on a drive as it writes may
use part of the margin, because a nearly full store could otherwise never be rebalanced. It may go down to half of the drive's
peak free space under the current ring, because shared data frees nothing until its last link has moved.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import chain
from typing import Final

import msgspec

from objstore.model.errors import ObjstoreError
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.model.objects import Extent, Misplaced
from objstore.replication.erasure_coding import shard_bytes
from objstore.replication.failure_domains import count_by_node
from objstore.replication.locations import block_id, located, shard_ids
from objstore.replication.parallel import in_parallel
from objstore.replication.repair import BLOCKS_AT_ONCE
from objstore.replication.shard_migration import as_placed_by, gone_for_good
from objstore.replication.store import DataStore
from objstore.runtime.tasks import gather
from objstore.storage.format import PREFIX_BYTES, ShardId
from objstore.storage.free_space_reserve import default_reserve_bytes

__all__ = ["MarginReached", "UploadMargin"]

_USAGE_S: Final = 2.0
_USELESS_BYTES: Final = 8 * MIB
"""A drive with less free space above its reserve has no margin to protect."""
_OVERLAP: Final = 8
"""Steps run concurrently only while this multiple of their bytes fits, because other nodes may write to the drive too."""


class MarginReached(Exception):
    """A step was rejected before it wrote anything, because a drive would lose its upload margin."""


class UploadMargin:
    """Admission control for the steps of one job that moves data."""

    def __init__(self, data: DataStore) -> None:
        self._data = data
        self._in_flight: Counter[DriveId] = Counter()
        self._admitting = asyncio.Lock()
        self._step_ended = asyncio.Event()
        self.most: dict[DriveId, tuple[int, int]] = {}
        """For each drive, the latest ring version and the peak free space that was measured under it."""
        self.sharing: Mapping[str, int] = {}
        """For each drive, the number of drives on its filesystem."""
        self.shortages: dict[DriveId, tuple[int, int]] = {}
        """For each drive that rejected a step: the space that the smallest such step needs, and how much of it was missing."""

    async def is_ample(self, size_bytes: int) -> bool:
        """Return whether every drive could take this many bytes and keep its margin."""
        slots = self._data.lives().keys() - set(self._data.locations.leaving)
        found = await self.measure(slots)
        return all(
            space - margin >= size_bytes * self.sharing.get(slot, 1)
            for slot, (space, margin) in found.items()
        )

    async def measure(self, slots: Iterable[DriveId]) -> dict[DriveId, tuple[int, int]]:
        """Return the space above the reserve, and the margin, of each drive that responds."""
        found, locations = {}, self._data.locations

        async def measure(slot: DriveId) -> None:
            with suppress(KeyError, ObjstoreError, TimeoutError):
                async with asyncio.timeout(_USAGE_S):
                    usage = await self._data.drives[slot].usage()
                space = usage.free_bytes - usage.reserve_bytes
                # The margin is twice as large for copies, because with erasure coding a drive stores at most half of an upload.
                margin = default_reserve_bytes(usage.total_bytes) * (
                    1 + (locations.schemes.large.k == 1)
                )
                found[slot] = space, margin
                self.note_space(slot, locations.version, space)

        await gather(map(measure, slots))
        return found

    def note_space(self, slot: DriveId, ring_version: int, space: int) -> None:
        """Update the peak free space with a measurement, which may come from before a restart."""
        self.most[slot] = max((ring_version, space), self.most.get(slot, (0, 0)))

    async def rehome(self, extent: Extent) -> Extent:
        """Like `DataStore.rehome`, but move only the blocks that the margin allows."""
        seen = as_placed_by(extent, self._data.locations)
        move = partial(self.repair, seen, is_migration=True)
        moved = await in_parallel(seen.misplaced_blocks, move, BLOCKS_AT_ONCE)
        return msgspec.structs.replace(seen, misplaced=tuple(chain(seen.marks, *moved)))

    async def repair(
        self, extent: Extent, block: int, *, is_migration: bool = False
    ) -> tuple[Misplaced, ...]:
        """Like `DataStore.repair`, but leave a block with full redundancy where it is if the margin does not allow its move."""
        locations = self._data.locations
        await locations.catch_up(extent.ring_version)
        places = located(locations, extent, block)
        name = block_id(extent.data_id, extent.part, block)
        homes = locations.homes(name, extent.ring_version, extent.scheme.width)
        size = _file_bytes(extent, block)
        shards = zip(homes, places, shard_ids(extent, block), strict=False)
        moves = {home: shard_id for home, place, shard_id in shards if home != place}
        held = [place for place in places if place is not None]
        is_crowded = len(count_by_node(held, locations.nodes)) < len(
            count_by_node(homes, locations.nodes)
        )
        is_exempt = self._lost_shards(extent, [block]) or (is_crowded and not is_migration)
        needs, frees = {} if is_exempt else dict.fromkeys(moves, size), dict.fromkeys(held, size)
        gone = tuple(gone_for_good(self._data.drives, locations)) if is_migration else ()
        try:
            async with self._step(needs, frees, moves):
                return await self._data.repair(
                    extent, block, lost_drives=gone, is_migration=is_migration
                )
        except MarginReached:
            return tuple(entry for entry in extent.misplaced if entry.block == block)

    async def _link(self, slot: DriveId, shard_id: ShardId) -> bool:
        """Link a shard to its origin if the drive has that file, so that it needs no space. Return whether it did."""
        with suppress(KeyError, ObjstoreError):
            await self._data.drives[slot].link([(shard_id.origin, shard_id)])
            return True
        return False

    @asynccontextmanager
    async def rewriting(self, old: Extent, new: Extent) -> AsyncIterator[None]:
        """Admit the replacement of `old` by `new`, or raise `MarginReached`. Data without any redundancy left is exempt."""
        is_exempt = self._lost_shards(old, range(old.blocks_count)) >= max(1, old.scheme.m)
        needs = {} if is_exempt else self._bytes(new)
        # If a drive has its last shard of the copy under another name, it has the earlier ones too.
        last = {
            place: shard_id
            for block in range(new.blocks_count)
            for place, shard_id in zip(
                located(self._data.locations, new, block), shard_ids(new, block), strict=True
            )
            if place is not None
        }
        frees = self._bytes(old)
        # A wide code adds a little to many drives, and the rewrites of other objects free as much on them.
        grows = new.scheme.m * old.scheme.k > old.scheme.m * new.scheme.k
        if self._data.locations.schemes.has_goal and not grows:
            frees |= Counter(needs)
        async with self._step(needs, frees, last):
            yield

    def _lost_shards(self, extent: Extent, blocks: Iterable[int]) -> int:
        """Return the most shards that any of these blocks has lost."""
        locations = self._data.locations
        gone = {None, *gone_for_good(self._data.drives, locations)}
        return max(
            (sum(place in gone for place in located(locations, extent, one)) for one in blocks),
            default=0,
        )

    def _bytes(self, extent: Extent) -> Counter[DriveId]:
        found: Counter[DriveId] = Counter()
        for block in range(extent.blocks_count):
            for place in filter(None, located(self._data.locations, extent, block)):
                found[place] += _file_bytes(extent, block)
        return found

    @asynccontextmanager
    async def _step(
        self,
        needs: Mapping[DriveId, int],
        frees: Mapping[DriveId, int],
        shards: Mapping[DriveId, ShardId],
    ) -> AsyncIterator[None]:
        async with self._admitting:
            while True:
                ended, others = self._step_ended, self._in_flight.copy()
                if await self._fits(needs, frees, others, shards):
                    break
                await ended.wait()
            self._in_flight.update(needs)
        try:
            yield
        finally:
            self._in_flight.subtract(needs)
            self._step_ended.set()
            self._step_ended = asyncio.Event()

    async def _fits(
        self,
        needs: Mapping[DriveId, int],
        frees: Mapping[DriveId, int],
        others: Counter[DriveId],
        shards: Mapping[DriveId, ShardId],
    ) -> bool:
        """Return False if the step must wait for the `others` in flight. Raises `MarginReached` if it cannot fit."""
        lacking, is_clear = {}, True
        for slot, (space, margin) in (await self.measure(needs)).items():
            most, floor, count = self.most[slot][1], margin, self.sharing.get(slot, 1)
            if frees.get(slot, 0) >= needs[slot]:
                if most < _USELESS_BYTES:
                    continue
                floor = min(margin, most // 2)
            wanted = floor + needs[slot] * count
            if space < wanted and await self._link(slot, shards[slot]):
                continue
            if space < wanted:
                lacking[slot] = wanted, wanted - space
            is_clear &= space >= wanted + _OVERLAP * others[slot] * count
        for slot, shortage in lacking.items():
            self.shortages[slot] = min(shortage, self.shortages.get(slot, shortage))
        if lacking:
            raise MarginReached
        return is_clear


def _file_bytes(extent: Extent, block: int) -> int:
    size = min(extent.block_size, extent.size - block * extent.block_size)
    return shard_bytes(extent.scheme, size) + PREFIX_BYTES
