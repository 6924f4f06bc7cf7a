"""Drive rebuild: restores every shard that belongs on a replaced or emptied drive.

The request is a *mark* in the control store. One run of the healing `engine` fills all marked drives that are online, starting
with the extents that have lost the most shards. A missed extent is retried with backoff. An extent with too few
shards left is added to the list of unrecoverable objects and not retried.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import structlog

from objstore.cluster.control.keys import REBUILD_MARKS
from objstore.cluster.control.store import ControlStore
from objstore.jobs.healing.batch import BATCH_TIMEOUT_S, Batch, Failure, Outcomes, Task, Verdict
from objstore.jobs.healing.checkpoint import Goal, HealCheckpoint, Urgency
from objstore.jobs.healing.engine import HealingJob, HealingNodes, LossReport
from objstore.jobs.healing.sorted_extents import Entry
from objstore.jobs.job import JobState, JobStatus, Pause
from objstore.metadata.reference_scan import ScannedCatalog
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import DriveUnavailable, ObjstoreError, UnreadableData
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Extent
from objstore.replication.locations import located
from objstore.replication.parallel import in_parallel
from objstore.replication.repair import BLOCKS_AT_ONCE
from objstore.replication.store import DataStore
from objstore.rpc.method import SizedMethod

__all__ = ["Rebuilder", "cancel_rebuild", "mark_for_rebuild", "marked_for_rebuild"]

_PROPAGATION_S: Final = 0.5
"""This long after a mark, every process knows the new drive. The walk sees their earlier commits. For later commits, the writer
itself reports the shards that went to the old drive."""
_IDLE_S: Final = 1.0
_IDLE_S_MAX: Final = 60.0
_LOSSES_MAX: Final = 10_000
_log = structlog.get_logger("objstore.rebuild")


async def mark_for_rebuild(control: ControlStore, slot: DriveId) -> None:
    """Request a rebuild of all shards that belong in a slot. That of a catalog drive has none."""
    if not is_catalog_drive(slot):
        await control.put(REBUILD_MARKS + slot, b"")


async def cancel_rebuild(control: ControlStore, slot: DriveId) -> None:
    """Withdraw the request for a slot in which no shard belongs any more."""
    await control.delete(REBUILD_MARKS + slot)


async def marked_for_rebuild(control: ControlStore) -> list[DriveId]:
    items = await control.list(REBUILD_MARKS)
    return [DriveId(item.key.removeprefix(REBUILD_MARKS)) for item in items]


@dataclass
class _Losses:
    """The unrecoverable extents of a run. Passes, retries and interrupted rounds find the same ones again."""

    goal: Goal
    count: int
    """The value of `abandoned` in the checkpoint that includes `counted`."""
    counted: set[tuple[DataId, int]] = field(default_factory=set)
    in_round: set[tuple[DataId, int]] = field(default_factory=set)


class Rebuilder(HealingJob):
    """Rebuilds the shards of every drive that is marked for it."""

    name = "rebuilder"
    title = "rebuild"
    method = SizedMethod[Batch, Outcomes]("jobs.rebuild", BATCH_TIMEOUT_S)

    def __init__(
        self,
        control: ControlStore,
        catalog: ScannedCatalog,
        data: DataStore,
        on_loss: LossReport,
        *,
        nodes: HealingNodes | None = None,
        pause: Pause | None = None,
    ) -> None:
        super().__init__(control, catalog, nodes, pause)
        self._data = data
        self._on_loss = on_loss
        self._online: Mapping[DriveId, DriveId] = {}
        self._losses = _Losses(Goal(), 0)
        self.blocks_done = 0
        """Blocks checked or rebuilt since the start."""
        self.interval_s = _IDLE_S

    async def work(self) -> JobState:
        """Rebuild all marked slots. An offline one does not block the others."""
        goal = await self._goal()
        if not goal.drives:
            self.saved_progress = None
        is_waiting = bool(goal.drives) and not await self._rebuild(goal)
        if is_waiting and await self._goal() == goal:
            self.interval_s = min(_IDLE_S_MAX, self.interval_s * 2)
        else:
            self.interval_s = _IDLE_S
        return JobState.IDLE

    async def status(self) -> JobStatus:
        goal = await self._goal()
        if not goal.marks:
            return JobStatus(left=0, done=self.blocks_done)
        return await self._running_status(goal) if goal.drives else JobStatus(is_running=True)

    async def _rebuild(self, goal: Goal) -> bool:
        """Continue or start a run, and return whether the slots are complete."""
        for slot in goal.drives:
            _log.info("rebuild_started", slot=slot)
        await self.pause(_PROPAGATION_S)
        state = await self._load(goal) or HealCheckpoint(goal)
        if (self._losses.goal, self._losses.count) != (goal, state.abandoned):
            self._losses = _Losses(goal, state.abandoned)
        self._losses.in_round.clear()
        await self._run(state)
        if not state.is_complete or await self._goal() != goal:
            missed = max(1, state.waiting, state.walk.partitions_left)
            for slot in goal.drives:
                _log.info("rebuild_retrying", slot=slot, blocks=self.blocks_done, missed=missed)
            return False
        # Operators take `missed=0` to mean that the drive has all its shards.
        for slot in goal.drives:
            _log.info("rebuild_ended", slot=slot, blocks=self.blocks_done, missed=state.abandoned)
        for slot in goal.drives:
            await self._control.delete(REBUILD_MARKS + slot, expected_revision=goal.marks[slot])
        await self._end()
        return True

    async def _goal(self) -> Goal:
        items = await self._control.list(REBUILD_MARKS)
        marks = {DriveId(item.key.removeprefix(REBUILD_MARKS)): item.revision for item in items}
        online = self._online = self._data.lives()
        return Goal(drives={slot: online[slot] for slot in marks if slot in online}, marks=marks)

    async def _accept(self, goal: Goal) -> None:
        if not goal.drives.items() <= self._data.lives().items():
            raise DriveUnavailable("this node does not know the new drive yet")

    async def _assess(self, goal: Goal, extent: Extent) -> Urgency:
        await self._data.locations.catch_up(extent.ring_version)
        blocks = self._blocks(goal, extent).values()
        if not blocks:
            return Urgency.NONE
        spare = min(len(self._intact(goal, places)) for places in blocks) - extent.scheme.k
        return Urgency.LAST if spare <= 0 else Urgency.SHORT if spare == 1 else Urgency.TIDY

    def _sources(self, goal: Goal, extent: Extent) -> Sequence[DriveId]:
        return self._intact(goal, next(iter(self._blocks(goal, extent).values()), []))

    def _blocks(self, goal: Goal, extent: Extent) -> dict[int, list[DriveId | None]]:
        """Return the blocks that have a shard on a new drive, with the drives of all their shards."""
        blocks = ((n, located(self._data.locations, extent, n)) for n in range(extent.blocks_count))
        return {n: places for n, places in blocks if not goal.drives.keys().isdisjoint(places)}

    def _intact(self, goal: Goal, places: Sequence[DriveId | None]) -> list[DriveId]:
        return [p for p in places if p and p in self._online and p not in goal.marks]

    async def _heal(self, goal: Goal, task: Task) -> Failure | None:
        extent = task.reference.extent
        try:
            await self._data.locations.catch_up(extent.ring_version)
        except ObjstoreError as error:
            return Failure(str(error))
        fill = partial(self._fill, goal, extent)
        outcomes = await in_parallel(self._blocks(goal, extent).items(), fill, BLOCKS_AT_ONCE)
        # A block that can still be rebuilt is retried before the loss of another is reported.
        return min(filter(None, outcomes), key=lambda failure: failure.verdict, default=None)

    async def _fill(
        self, goal: Goal, extent: Extent, located_block: tuple[int, list[DriveId | None]]
    ) -> Failure | None:
        block, places = located_block
        try:
            for item in await self._data.repair(extent, block, expected=goal.drives.keys()):
                if (slot := places[item.shard]) in goal.drives and slot != item.drive:
                    return Failure(f"a rebuilt shard could not be written to drive {slot}")
        except UnreadableData as error:
            return Failure(f"block {block}: {error.message}", Verdict.LOST)
        except ObjstoreError as error:
            return Failure(str(error))
        return None

    async def _settle(
        self, state: HealCheckpoint, found: Entry, failure: Failure | None
    ) -> Failure | None:
        extent = found.reference.extent
        self.blocks_done += len(self._blocks(state.goal, extent))
        if failure is not None and failure.verdict is Verdict.LOST:
            failure = await self._confirm_loss(state, found, failure)
        if failure is not None:
            _log.warning("rebuild_waits", data_id=extent.data_id.hex(), cause=failure.cause)
        return failure

    async def _lose(self, state: HealCheckpoint, found: Entry, failure: Failure) -> None:  # noqa: ARG002 - part of the interface
        await self._on_loss(found.partition, found.reference, failure.cause)
        extent = found.reference.extent
        self._losses.in_round.add((extent.data_id, extent.part))
        _log.error("rebuild_lost", data_id=extent.data_id.hex(), cause=failure.cause)

    def _after_round(self, state: HealCheckpoint) -> None:
        """Count the round's losses only now, because a restart repeats an unfinished round."""
        losses = self._losses
        state.abandoned = losses.count = losses.count + len(losses.in_round - losses.counted)
        if len(losses.counted) < _LOSSES_MAX:
            losses.counted |= losses.in_round
        losses.in_round.clear()
