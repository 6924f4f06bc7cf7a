"""Repair: restores full redundancy to blocks that were written degraded or found damaged, and converts fallback data."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from time import monotonic
from typing import Final

import structlog
from msgspec.structs import replace

from objstore.jobs.healing.batch import heal_each
from objstore.jobs.healing.rewrite import Rewriter
from objstore.jobs.healing.throttle import HealThrottle
from objstore.jobs.job import COUNTED_MAX, Job, JobState, JobStatus, Scope
from objstore.jobs.queue_scan import QueueScan
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import MoveShards
from objstore.metadata.state_machine.records import RepairItem, RepairPosition
from objstore.model.errors import DriveUnavailable, ObjstoreError, OperationAborted, UnreadableData
from objstore.model.instant import Clock
from objstore.model.names import DataId, DriveId, PartitionId
from objstore.model.objects import Extent, Misplaced
from objstore.replication.locations import located
from objstore.replication.store import DataStore
from objstore.replication.upload_margin import MarginReached, UploadMargin
from objstore.runtime.tasks import wait_for_event
from objstore.service.ports import Ids
from objstore.storage.drive import is_slow

__all__ = ["MoveGuard", "Repairer", "survives"]

_BATCH: Final = 64
_DAMAGED_MAX: Final = 10_000
_MOVED_MAX: Final = 100_000
_IDLE_S: Final = 5.0

_log = structlog.get_logger("objstore.worker")


class MoveGuard:
    """Keeps the sweep away from copies of shards whose record is about to change.

    A repair first writes a shard and then records its drive. Until the result of that commit is known, the record can make the
    new copy look surplus.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        """Held by the sweep. A move takes it only to start, so moves run in parallel."""
        self._moves_count = 0
        self._no_moves = asyncio.Event()
        self._moved: set[tuple[DataId, int]] = set()
        self._is_overfull = False

    async def mark(self) -> None:
        """Wait until no move is in flight, then start recording moves."""
        async with self._blocking_moves():
            self._moved.clear()
            self._is_overfull = False

    @asynccontextmanager
    async def moving(self, extent: Extent) -> AsyncIterator[None]:
        """Block the sweep while an extent's shards are written and their drives are recorded."""
        async with self._lock:
            self._is_overfull = self._is_overfull or len(self._moved) >= _MOVED_MAX
            if not self._is_overfull:
                self._moved.add((extent.data_id, extent.part))
            self._moves_count += 1
            self._no_moves.clear()
        try:
            yield
        finally:
            self._moves_count -= 1
            if not self._moves_count:
                self._no_moves.set()

    @asynccontextmanager
    async def unmoved(self, extent: Extent) -> AsyncIterator[bool]:
        """Block moves, and yield whether this extent has not been moved since `mark`."""
        async with self._blocking_moves():
            yield not self._is_overfull and (extent.data_id, extent.part) not in self._moved

    @asynccontextmanager
    async def _blocking_moves(self) -> AsyncIterator[None]:
        async with self._lock:
            if self._moves_count:
                await self._no_moves.wait()
            yield


def survives(extent: Extent) -> int:
    """Return how many more losses the worst block of an extent survives, according to its record."""
    lost = Counter(entry.block for entry in extent.misplaced_shards if entry.drive is None)
    return extent.scheme.m - max(lost.values(), default=0)


async def _note_failure(data: DataStore, extent: Extent, block: int, error: ObjstoreError) -> None:
    _log.warning("repair_waits", data_id=extent.data_id.hex(), block=block, cause=str(error))
    if isinstance(error, UnreadableData) and data.on_loss is not None:
        await data.on_loss(extent.data_id)


async def _repair_reported(data: DataStore, entry: tuple[tuple[DataId, int, int], Extent]) -> None:
    (_, _, block), extent = entry
    try:
        await data.repair(extent, block)
    except ObjstoreError as error:
        await _note_failure(data, extent, block, error)  # The next read reports it again.


class Repairer(Job):
    """Repairs the blocks in the repair queue, and the blocks that readers report as damaged."""

    name = "repairer"
    title = "repair"
    scope = Scope.PARTITION_LEADER

    def __init__(self, catalog: Catalog, ids: Ids, clock: Clock) -> None:
        super().__init__()
        self._catalog = catalog
        self._ids = ids
        self._clock = clock
        self.guard = MoveGuard()
        self.heal_throttle = HealThrottle()
        self._data: DataStore | None = None
        self._damaged: dict[tuple[DataId, int, int], Extent] = {}
        self._rounds: QueueScan[RepairPosition] = QueueScan(lambda at: (at[0], at[1] - 1))
        self._wake = asyncio.Event()

    def serve(self, data: DataStore) -> None:
        """Set the data store. It is built later than this job, because it needs `report_damage`."""
        self._data = data
        self._margin = UploadMargin(data)
        self._rewriter = Rewriter(self._catalog, data, self._ids, self._clock)

    def report_damage(self, extent: Extent, block: int, shard: int, error: ObjstoreError) -> None:
        """Queue a damaged shard. A report beyond the limit is dropped, because the next read repeats it."""
        if isinstance(error, DriveUnavailable) or len(self._damaged) >= _DAMAGED_MAX:
            return
        _log.warning(
            "shard_damaged",
            data_id=extent.data_id.hex(),
            block=block,
            shard=shard,
            cause=str(error),
        )
        self._damaged[extent.data_id, extent.part, block] = extent
        self._wake.set()

    async def work(self) -> JobState:
        """Repair the blocks that readers reported, then the next batch of the queue.

        An extent that waits for an offline drive does not block the others. Extents with no redundancy left go first and are not
        throttled. Extents with the same redundancy are repaired in parallel.
        """
        data = self._data
        if data is None:
            return JobState.IDLE
        while self._damaged:
            reported = [self._damaged.popitem() for _ in range(min(len(self._damaged), _BATCH))]
            await heal_each(reported, partial(_repair_reported, data), lambda entry: entry[1])

        repair = partial(self._heal, data)
        rounds = self._rounds
        rounds.begin(data.lives())
        entries = await self._catalog.repairs(limit=_BATCH, after=rounds.after)
        for partition, item in entries:
            rounds.after[partition] = item.position
        for redundancy in sorted({survives(item.extent) for _, item in entries}):
            started_s = monotonic()
            group = [entry for entry in entries if survives(entry[1].extent) == redundancy]
            changed = await heal_each(group, repair, lambda entry: entry[1].extent)
            for (partition, item), is_changed in zip(group, changed, strict=True):
                rounds.note(partition, item.position, waits=not is_changed)
            if redundancy > 0:
                await self.heal_throttle.rest(self.pause, monotonic() - started_s)
        if len(entries) == _BATCH:
            return JobState.BUSY
        rounds.end()
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        """Wait for a damage report, for at most 5 seconds."""
        waited_s = 0.0 if await wait_for_event(self._wake, _IDLE_S) else _IDLE_S
        self._wake = asyncio.Event()
        if self._data is not None:
            self._rounds.rest(waited_s, self._data.lives())

    async def status(self) -> JobStatus:
        queue = await self._catalog.repairs(limit=COUNTED_MAX)
        return JobStatus.of_queue(len(queue), is_blocked=self._rounds.is_blocked)

    async def repair_now(self, partition: PartitionId, item: RepairItem, block: int) -> Extent:
        """Repair one block and return the extent as it is now recorded. Raises what `DataStore.repair` raises.

        A shard that no drive accepts is recorded as missing, which puts the extent into the durable repair queue.
        """
        data, extent = self._data, item.extent
        if data is None:
            raise DriveUnavailable("the data store is not open")
        async with self.guard.moving(extent):
            lives = data.lives()
            misplaced = [entry for entry in extent.misplaced_shards if entry.block != block]
            misplaced += await data.repair(extent, block)
            misplaced.sort(key=lambda entry: (entry.block, entry.shard))
            return await self._record(data, partition, item, misplaced, lives) or extent

    async def _heal(self, data: DataStore, entry: tuple[PartitionId, RepairItem]) -> bool:
        """Work on one entry of the queue. Return False if nothing changed."""
        if entry[1].extent.marks and await self._convert(data, *entry):
            return True
        async with self.guard.moving(entry[1].extent):
            return await self._repair(data, *entry)

    async def _convert(self, data: DataStore, partition: PartitionId, item: RepairItem) -> bool:
        """Rewrite an extent that has a fallback scheme, if enough nodes are online. Return whether that happened."""
        extent = item.extent
        try:
            await data.locations.catch_up(extent.ring_version)
            scheme = data.scheme_of(extent.size, is_reduced=data.is_reduced(extent))
            if extent.scheme == scheme or not data.fallbacks.is_usable(scheme):
                return False
            await self._rewriter.rewrite(partition, item, self._margin)
        except MarginReached:
            return False
        except ObjstoreError as error:
            await _note_failure(data, extent, 0, error)
            return False
        return True

    async def _repair(self, data: DataStore, partition: PartitionId, item: RepairItem) -> bool:
        """Repair as many blocks of an extent as possible, and record their drives. Return False if nothing changed."""
        extent, lives = item.extent, data.lives()
        misplaced: list[Misplaced] = []
        for block in extent.misplaced_blocks:
            entries = tuple(entry for entry in extent.misplaced if entry.block == block)
            try:
                entries = await self._repair_block(data, extent, block, entries)
            except ObjstoreError as error:
                await _note_failure(data, extent, block, error)
            misplaced += entries
        return await self._record(data, partition, item, misplaced, lives) is not None

    async def _repair_block(
        self, data: DataStore, extent: Extent, block: int, entries: tuple[Misplaced, ...]
    ) -> tuple[Misplaced, ...]:
        """Shards that were only handed off are copied, and only when one of their primary drives is online and not slow."""
        if not all(entry.drive for entry in entries):
            return await self._margin.repair(extent, block)
        await data.locations.catch_up(extent.ring_version)
        homes, online = located(data.locations, replace(extent, misplaced=()), block), data.lives()
        fast = {slot for slot in online if not is_slow(data.drives.get(slot))}
        if not any(homes[entry.shard] in fast for entry in entries):
            return entries
        return await self._margin.repair(extent, block, is_migration=True)

    async def _record(
        self,
        data: DataStore,
        partition: PartitionId,
        item: RepairItem,
        misplaced: Sequence[Misplaced],
        lives: Mapping[DriveId, DriveId],
    ) -> Extent | None:
        """Record where the shards of an extent are now, and return the new extent, or None if nothing has changed."""
        extent = item.extent
        new = data.marked(replace(extent, misplaced=(*extent.marks, *misplaced)))
        if new == extent:
            return None
        command = MoveShards(
            op_id=self._ids.op(),
            at=self._clock.now(),
            bucket_id=item.bucket_id,
            key=item.key,
            version_id=item.version_id,
            upload_id=item.upload_id,
            data_id=extent.data_id,
            part=extent.part,
            misplaced=new.misplaced,
            placed_by=extent.ring_version,
        )
        try:
            await self._catalog.submit_to(partition, command)
        except OperationAborted:
            return new  # The extent was moved meanwhile, and its queue entry is current.
        data.report_replaced(new, lives)
        # After an outage, handoff copies can be a third of the data. While a ring changes, they are left to the sweep.
        if extent.marks and extent.ring_version == data.locations.version:
            await data.leave(extent, new)
        return new
