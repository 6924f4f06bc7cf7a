"""Drive rebuild: walks all extents and restores every shard that belongs on a replaced or emptied drive.

The request is a *mark* in the control store. The job saves its position every 10 seconds, so it resumes after an error, an
election or a restart. It uses 50% of the time. A partition with a missed block is retried with backoff. A block with too few
shards left is reported as lost and not retried. The walk pauses while the drive is offline, because checking a block reads all of
it from the other drives.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from time import monotonic
from typing import Final, Protocol

import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.jobs.job import Job, JobState, JobStatus, Pause, Scope
from objstore.jobs.partition_walk import SLICE_ROWS, PartitionWalk
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.reference_walk import ReferencePosition
from objstore.model.errors import (
    CorruptRecord,
    DriveUnavailable,
    ObjstoreError,
    UnknownFormat,
    UnreadableData,
)
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.model.versioned import RecordCodec
from objstore.replication.locations import ShardLocations, located
from objstore.replication.store import DataStore

__all__ = ["ExtentWalk", "Rebuilder", "mark_for_rebuild", "marked_for_rebuild"]

_PREFIX: Final = "rebuild/"
_PROGRESS: Final = "jobs/rebuild/"
_SAVE_EVERY_S: Final = 10.0
_PROPAGATION_S: Final = 0.5
"""This long after a mark, every process knows the new drive. The walk sees their earlier commits. For later commits, the writer
itself reports the shards that went to the old drive."""
_IDLE_S: Final = 1.0
_IDLE_S_MAX: Final = 60.0
_log = structlog.get_logger("objstore.rebuild")


class ExtentWalk(Protocol):
    """The catalog operation that the rebuild job uses to list extents."""

    async def extents(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        """Return a slice of extents and the next position, which is None at the end."""
        ...


class RebuildProgress(msgspec.Struct, frozen=True, array_like=True):
    """The saved position of one slot's rebuild.

    It is separate from the mark, which older releases write and delete without knowing of it. It is void after any further loss:
    if another drive is in the slot, or if any mark was added or rewritten.
    """

    drive_id: DriveId
    marks: dict[DriveId, int]
    """The revision of every slot's mark when the walk began."""
    walk: PartitionWalk


_CODEC: Final = RecordCodec(RebuildProgress, version=1)


async def mark_for_rebuild(control: ControlStore, slot: DriveId) -> None:
    """Request a rebuild of all shards that belong in a slot."""
    await control.put(_PREFIX + slot, b"")


async def marked_for_rebuild(control: ControlStore) -> list[DriveId]:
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
        data: DataStore,
        locations: ShardLocations,
        *,
        pause: Pause | None = None,
    ) -> None:
        super().__init__(pause)
        self._control = control
        self._catalog = catalog
        self._data = data
        self._locations = locations
        self.blocks_done = 0
        """Blocks checked or rebuilt since the start."""
        self.partitions_left = 0
        self.interval_s = _IDLE_S

    async def work(self) -> JobState:
        """Rebuild all marked slots. An offline one does not block the others."""
        items = await self._control.list(_PREFIX)
        marks = {DriveId(item.key.removeprefix(_PREFIX)): item.revision for item in items}
        is_incomplete = False
        for slot, revision in marks.items():
            drive_id = self._data.lives().get(slot)
            if drive_id and await self._rebuild(slot, await self._load(slot, drive_id, marks)):
                await self._control.delete(_PREFIX + slot, expected_revision=revision)
                await self._control.delete(_PROGRESS + slot)
            else:
                is_incomplete = True
        self.interval_s = min(_IDLE_S_MAX, self.interval_s * 2) if is_incomplete else _IDLE_S
        return JobState.IDLE

    async def status(self) -> JobStatus:
        is_marked = bool(await self._control.list(_PREFIX, limit=1))
        left = self.partitions_left if is_marked else 0
        return JobStatus(is_running=is_marked, left=left, done=self.blocks_done)

    async def _load(
        self, slot: DriveId, drive_id: DriveId, marks: dict[DriveId, int]
    ) -> RebuildProgress:
        """Return the saved progress if it is still valid, or else a new walk."""
        if (item := await self._control.get(_PROGRESS + slot)) is not None:
            with suppress(CorruptRecord, UnknownFormat):
                saved = _CODEC.decode(item.value)
                if saved.drive_id == drive_id and marks.items() <= saved.marks.items():
                    return saved
        return RebuildProgress(drive_id, marks, PartitionWalk.start(PARTITIONS_COUNT))

    async def _save(self, slot: DriveId, progress: RebuildProgress) -> None:
        with suppress(ObjstoreError):  # The rebuild continues while etcd is down.
            await self._control.put(_PROGRESS + slot, _CODEC.encode(progress))

    async def _rebuild(self, slot: DriveId, progress: RebuildProgress) -> bool:
        """Run one pass of the walk, and return whether the slot is complete."""
        _log.info("rebuild_started", slot=slot)
        await self.pause(_PROPAGATION_S)
        walk, missed, saved_s = progress.walk, 0, monotonic()
        try:
            async for partition, start, extents in walk.slices(
                self._catalog.extents, self.throttle
            ):
                if self._data.lives().get(slot) != progress.drive_id:
                    missed += 1
                    break
                self.partitions_left = walk.partitions_left
                if monotonic() - saved_s >= _SAVE_EVERY_S:
                    await self._save(slot, progress)
                    saved_s = monotonic()
                lost: dict[Extent, UnreadableData] = {}
                for extent in extents:
                    if count := await self._rebuild_extent(extent, slot, lost):
                        missed += count
                        walk.retry_later(partition)
                if lost:
                    await self._report_lost(partition, start, lost)
        except ObjstoreError:
            await self._save(slot, progress)
            raise
        finally:
            self.partitions_left = 0
        # Operators wait for `missed=0`, so partitions that failed before this call count too.
        missed = max(missed, walk.partitions_left)
        _log.info("rebuild_ended", slot=slot, blocks=self.blocks_done, missed=missed)
        if walk.partitions_left:
            await self._save(slot, progress)
        return not walk.partitions_left

    async def _report_lost(
        self,
        partition: PartitionId,
        start: ReferencePosition | None,
        lost: Mapping[Extent, UnreadableData],
    ) -> None:
        """Log the unrecoverable extents of a slice, except those that were deleted after it was read."""
        left, _ = await self._catalog.extents(partition, start, limit=2 * SLICE_ROWS)
        names = {(extent.data_id, extent.part) for extent in left}
        for extent, error in lost.items():
            if (extent.data_id, extent.part) in names:
                _log.error("rebuild_lost", data_id=extent.data_id.hex(), cause=str(error))

    async def _rebuild_extent(
        self, extent: Extent, slot: DriveId, lost: dict[Extent, UnreadableData]
    ) -> int:
        """Return the number of blocks to retry. Add the extent to `lost` if a block is unrecoverable."""
        missed = 0
        for block in range(extent.blocks_count):
            places = located(self._locations, extent, block)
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
