"""Drive rebuild: walks all extents and restores every shard that belongs on a replaced or emptied drive.

The request is an item of the control store, so a restart begins the walk again and only verifies what is already there. The job
uses 50% of the time. A walk that missed a block is repeated with backoff. A block with too few shards left is reported as lost
and not retried. The walk pauses while the drive is offline, because checking a block reads all of it from the other drives.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from time import monotonic
from typing import Final, Protocol

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.jobs.job import Job, JobState, JobStatus, Pause, Scope
from objstore.jobs.repair import RepairableStore
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.reference_walk import ReferencePosition
from objstore.model.errors import DriveUnavailable, ObjstoreError, UnreadableData
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.replication.locations import ShardLocations, located

__all__ = ["ExtentWalk", "Rebuilder", "mark_for_rebuild", "marked_for_rebuild"]

_PREFIX: Final = "rebuild/"
_BATCH: Final = 256
_HEARD_S: Final = 0.5
"""So long after a mark every process has heard of the new drive. What they commit until then is in the walk, and of later commits
they tell themselves whether a shard went to the old one."""
_IDLE_S: Final = 1.0
_IDLE_S_MAX: Final = 60.0
_log = structlog.get_logger("objstore.rebuild")


class ExtentWalk(Protocol):
    """The catalog operation that the rebuild job uses to list extents."""

    async def extents(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        """Return extents in an order of their own, and where to go on; None at the end."""
        ...


async def mark_for_rebuild(control: ControlStore, slot: DriveId) -> None:
    """Ask for the rebuild of everything that a slot should hold."""
    await control.put(_PREFIX + slot, b"")


async def marked_for_rebuild(control: ControlStore) -> list[DriveId]:
    """Return the slots whose rebuild has not finished."""
    return [DriveId(item.key.removeprefix(_PREFIX)) for item in await control.list(_PREFIX)]


class Rebuilder(Job):
    """Rebuilds the shards of every drive that is marked for it."""

    name = "rebuilder"
    title = "rebuild"
    scope = Scope.COORDINATOR

    def __init__(
        self,
        control: ControlStore,
        catalog: ExtentWalk,
        data: RepairableStore,
        homes: ShardLocations,
        *,
        pause: Pause | None = None,
    ) -> None:
        super().__init__(pause)
        self._control = control
        self._catalog = catalog
        self._data = data
        self._homes = homes
        self.blocks_done = 0
        """Blocks brought to full strength or found so, since the start."""
        self.partitions_left = 0
        self.interval_s = _IDLE_S

    async def work(self) -> JobState:
        """Rebuild all slots that are marked; one that is away holds up no other."""
        has_missed = False
        for item in await self._control.list(_PREFIX):
            slot = DriveId(item.key.removeprefix(_PREFIX))
            if self._is_away(slot):
                has_missed = True
                continue
            _log.info("rebuild_started", slot=slot)
            await self.pause(_HEARD_S)
            missed = 0
            try:
                for number in range(PARTITIONS_COUNT):
                    self.partitions_left = PARTITIONS_COUNT - number
                    missed += await self._rebuild(PartitionId(number), slot)
            finally:
                self.partitions_left = 0
            _log.info("rebuild_ended", slot=slot, blocks=self.blocks_done, missed=missed)
            if missed:
                has_missed = True
            else:
                await self._control.delete(item.key, expected_revision=item.revision)
        self.interval_s = min(_IDLE_S_MAX, self.interval_s * 2) if has_missed else _IDLE_S
        return JobState.IDLE

    async def status(self) -> JobStatus:
        is_marked = bool(await self._control.list(_PREFIX, limit=1))
        left = self.partitions_left if is_marked else 0
        return JobStatus(is_running=is_marked, left=left, done=self.blocks_done)

    async def _rebuild(self, partition: PartitionId, slot: DriveId) -> int:
        """Walk one partition; return how many blocks could not be rebuilt."""
        position: ReferencePosition | None = None
        missed = 0
        while not self._is_away(slot):
            begin = position
            extents, position = await self._catalog.extents(partition, begin, limit=_BATCH)
            lost: dict[Extent, UnreadableData] = {}
            for extent in extents:
                missed += await self._rebuild_extent(extent, slot, lost)
            if lost:
                await self._tell_lost(partition, begin, lost)
            if position is None:
                return missed
        return missed + 1

    def _is_away(self, slot: DriveId) -> bool:
        return slot not in self._data.lives()

    async def _tell_lost(
        self,
        partition: PartitionId,
        begin: ReferencePosition | None,
        lost: Mapping[Extent, UnreadableData],
    ) -> None:
        """Say what cannot be brought back, but for what was deleted since it was found."""
        left, _ = await self._catalog.extents(partition, begin, limit=2 * _BATCH)
        names = {(extent.data_id, extent.part) for extent in left}
        for extent, error in lost.items():
            if (extent.data_id, extent.part) in names:
                _log.error("rebuild_lost", data_id=extent.data_id.hex(), cause=str(error))

    async def _rebuild_extent(
        self, extent: Extent, slot: DriveId, lost: dict[Extent, UnreadableData]
    ) -> int:
        missed = 0
        for block in range(extent.blocks_count):
            places = located(self._homes, extent, block)
            if slot not in places:
                continue
            started = monotonic()
            try:
                left = await self._data.repair(extent, block, expected=slot)
                if any(places[item.shard] == slot != item.drive for item in left):
                    raise DriveUnavailable(
                        "the rebuilt shard could not be written to the drive", drive=slot
                    )
            except UnreadableData as error:
                lost[extent] = error
            except ObjstoreError as error:
                missed += 1
                _log.warning("rebuild_waits", data_id=extent.data_id.hex(), cause=str(error))
            self.blocks_done += 1
            await self.throttle(monotonic() - started)
        return missed
