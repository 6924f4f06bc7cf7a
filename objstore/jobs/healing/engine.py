"""The engine of rebuild and rebalance: the coordinator reads the catalog, and all nodes heal the extents that it finds.

    plan      the extents that need work, by urgency and then in the order of the disks (`sorted_extents`)
    round     the next part of the plan, which the nodes heal at once (`batch`), followed by a pause (`throttle`)

Usually, the walk that counts the work also makes the only plan. The checkpoint holds the position in the plan, and is saved every
2 seconds. After a restart or an election, the plan is made again and continues from there.

If a plan cannot hold all extents, each urgency gets a pass over the catalog (`checkpoint`), with a plan for each part of it.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from time import monotonic
from typing import ClassVar, Final

from objstore.cluster.control.keys import HEAL_CHECKPOINTS
from objstore.cluster.control.store import ControlStore
from objstore.jobs.heal_progress import HealProgress, RateMeter, cost_of
from objstore.jobs.healing.batch import Batch, Failure, Outcomes, Task, Verdict, heal_each, spread
from objstore.jobs.healing.checkpoint import (
    Goal,
    HealCheckpoint,
    Urgency,
    load_checkpoint,
    save_checkpoint,
)
from objstore.jobs.healing.partition_walk import WalkReader
from objstore.jobs.healing.reference_lookup import look_up
from objstore.jobs.healing.sorted_extents import Entry, ScratchDrives, SortedExtents, disk_key
from objstore.jobs.healing.throttle import HealThrottle
from objstore.jobs.job import Job, JobStatus, Pause, Scope
from objstore.metadata.reference_scan import ScannedCatalog
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.limits import MIB
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import SizedMethod
from objstore.rpc.router import Router

__all__ = ["HealingJob", "HealingNodes", "LossReport"]

_ROUND_EXTENTS_MAX: Final = 2_048
_READ_STEP_S: Final = 0.25
_REFERENCE_S: Final = 50e-6
"""The work of reading and assessing an extent. The elapsed time is no measure, because under load it is mostly waiting."""
_READ_S_MAX: Final = 5e-3
"""The work of a full catalog read, apart from its extents."""
_SAVE_EVERY_S: Final = 2.0
_IDLE_ROUND_S: Final = 1.0
_BUSY_ROUND_S: Final = 0.2
"""Short rounds keep the latency of clients low, and long ones lose less time to their slowest extent."""
_ROUND_COST_MIN: Final = 32 * MIB
"""Under load, a smaller round would spend most of its time waiting behind clients, with few extents in flight."""
_BUSY_COST_MAX: Final = 64 * MIB
_STEP_S_MIN: Final = 0.1
"""A shorter round may have found its shards in place, and would overstate the rate."""
_IDLE_EXTENTS_MIN: Final = 4
"""Extents that take longer than a round still run in parallel."""

LossReport = Callable[[PartitionId, Reference, str], Awaitable[bool]]
"""Stores durably that an extent is unrecoverable, and why. Returns False if the operator has superseded the damaged version."""


@dataclass(frozen=True)
class HealingNodes:
    """The nodes that heal. The default is a standalone node without clients."""

    throttle: HealThrottle = field(default_factory=HealThrottle.at_full_speed)
    node_of: Callable[[DriveId], RemoteNode | None] | None = None
    """Returns the remote node that serves a drive."""
    scratch: ScratchDrives = lambda: ()
    """Returns the local drives that may hold the temporary files of a plan."""


class HealingJob(Job):
    """A job that heals every extent which does not meet a goal."""

    scope = Scope.COORDINATOR
    method: ClassVar[SizedMethod[Batch, Outcomes]]

    def __init__(
        self,
        control: ControlStore,
        catalog: ScannedCatalog,
        nodes: HealingNodes | None,
        pause: Pause | None,
    ) -> None:
        super().__init__(pause)
        self._control = control
        self._references = catalog
        self._nodes = nodes or HealingNodes()
        self._key = HEAL_CHECKPOINTS + self.title
        self._overall, self._cost_per_s = RateMeter(), 0.0
        """The rate including pauses and catalog reads, and the rate within the last round."""
        self._metered_s = self._saved_s = 0.0
        self._blocked: tuple[Goal, Entry] | None = None
        """An extent whose failure has blocked all others."""
        self.saved_progress: HealProgress | None = None
        """As of the last checkpoint that this node saved; None after the end of the run."""

    @abstractmethod
    async def _goal(self) -> Goal:
        """Return the current goal. A run ends when its own differs."""

    @abstractmethod
    async def _assess(self, goal: Goal, extent: Extent) -> Urgency: ...

    @abstractmethod
    def _sources(self, goal: Goal, extent: Extent) -> Sequence[DriveId]:
        """Return the drives from which the data of an extent is best read."""

    @abstractmethod
    async def _accept(self, goal: Goal) -> None:
        """Raise `Unavailable` unless this node knows the ring and the drives of a goal."""

    @abstractmethod
    async def _heal(self, goal: Goal, task: Task) -> Failure | None:
        """Heal one extent. This runs on any node."""

    @abstractmethod
    async def _settle(
        self, state: HealCheckpoint, found: Entry, failure: Failure | None
    ) -> Failure | None:
        """Take note of an outcome on the coordinator. Return the failure if the extent needs another attempt."""

    @abstractmethod
    async def _lose(self, state: HealCheckpoint, found: Entry, failure: Failure) -> Failure | None:
        """Report an unrecoverable extent. Return the failure if the extent needs another attempt."""

    async def _confirm_loss(
        self, state: HealCheckpoint, found: Entry, failure: Failure
    ) -> Failure | None:
        """Treat an extent as unrecoverable, unless it was deleted or moved after it was planned."""
        lost = found.reference.extent
        try:
            reference = await look_up(self._references, found.partition, found.reference)
            if reference is None:
                return None
            if reference.extent != lost:
                return Failure("the object was being moved")
            return await self._lose(state, found._replace(reference=reference), failure)
        except ObjstoreError as error:
            return Failure(f"an unrecoverable object could not be reported: {error}")

    async def _before_round(self, state: HealCheckpoint) -> None:
        """A job can wait here."""

    def _after_round(self, state: HealCheckpoint) -> None:
        """A job can change the checkpoint here, so that the change is saved together with the new position."""

    def register(self, router: Router) -> None:
        router.register(self.method, self._serve)

    async def _serve(self, batch: Batch) -> Outcomes:
        await self._accept(batch.goal)
        return await self._run_batch(batch)

    async def _run_batch(self, batch: Batch) -> Outcomes:
        heal = partial(self._heal, batch.goal)
        return await heal_each(
            batch.tasks, heal, lambda task: task.reference.extent, batch.extents_at_once
        )

    async def _running_status(self, goal: Goal) -> JobStatus:
        """Return the status of an unfinished run. Every node reads it from the checkpoint."""
        state = await self._load(goal)
        progress = HealProgress(is_counting=True) if state is None else state.progress()
        if progress.is_counting:
            return JobStatus(is_running=True, progress=progress)
        left = progress.extents_left
        return JobStatus(
            is_running=True, left=left or None, done=progress.extents - left, progress=progress
        )

    async def _load(self, goal: Goal) -> HealCheckpoint | None:
        return await load_checkpoint(self._control, self._key, goal)

    async def _end(self) -> None:
        self.saved_progress = None
        await self._control.delete(self._key)

    async def _save(self, state: HealCheckpoint) -> None:
        self.saved_progress = state.progress()
        with suppress(ObjstoreError):  # Healing continues while etcd is down.
            await save_checkpoint(self._control, self._key, state)
        self._saved_s = monotonic()

    async def _run(self, state: HealCheckpoint) -> None:
        """Heal until the run is complete, only failed extents are left, or the goal changes."""
        if not state.walk.pending and not state.skipped_urgency:
            state.retry()
        self._overall, self._cost_per_s = RateMeter(), 0.0
        self._metered_s = self._saved_s = monotonic()
        try:
            await self._retry_blocked(state)
            while state.walk.pending and await self._goal() == state.goal:
                with SortedExtents(self._nodes.scratch) as plan:
                    await self._run_plan(state, plan)
                if not state.walk.pending and state.next_pass():
                    await self._save(state)
                await self._save_if_due(state)
        except ObjstoreError:
            if not state.walk.pending:
                state.next_pass()
            state.eta_s = None
            await self._save(state)
            raise
        if not state.is_complete:
            state.eta_s = None
            await self._save(state)

    async def _retry_blocked(self, state: HealCheckpoint) -> None:
        """Raise if the run is still blocked. That saves the walk for a plan that could not start."""
        blocked, self._blocked = self._blocked, None
        if blocked is not None and blocked[0] == state.goal:
            await self._before_round(state)
            if await self._goal() == state.goal:
                await self._heal_round(state, [blocked[1]])

    async def _save_if_due(self, state: HealCheckpoint) -> None:
        if monotonic() - self._saved_s >= _SAVE_EVERY_S:
            await self._save(state)

    async def _run_plan(self, state: HealCheckpoint, plan: SortedExtents) -> None:
        """Make a plan, heal it and move the position. A catalog error is raised after the extents of the other partitions."""
        reader, is_whole = WalkReader(self._references, state.walk), not state.skipped_urgency
        if state.is_counting:
            await self._count(state, reader, plan)
            if reader.error is not None:
                raise reader.error
            if reader.walk.pending or plan.is_full or not is_whole or not state.next_pass():
                return
            await self._save(state)
        else:
            await self._collect(state, reader, plan)
        is_whole = is_whole and not reader.walk.pending
        if not await self._heal_plan(state, plan, is_whole=is_whole):
            return
        state.advance(reader)
        if plan.is_full:
            state.walk.by_key()
        if reader.error is not None:
            raise reader.error

    async def _count(self, state: HealCheckpoint, reader: WalkReader, plan: SortedExtents) -> None:
        state.forget_unfinished()
        while reader.walk.pending and await self._goal() == state.goal:
            for partition, reference, urgency in await self._read(state, reader):
                state.skipped_urgency = max(state.skipped_urgency, int(urgency))
                state.count(partition, reference.extent.size)
                if not plan.is_full:
                    plan.add(partition, reference, urgency)
            state.advance(reader)
            await plan.make_room()
            await self._save_if_due(state)
        state.forget_unfinished()

    async def _collect(
        self, state: HealCheckpoint, reader: WalkReader, plan: SortedExtents
    ) -> None:
        counted = HealCheckpoint(state.goal)
        while reader.walk.pending and not plan.is_full and await self._goal() == state.goal:
            for partition, reference, urgency in await self._read(state, reader):
                if rank := state.planned_urgency(urgency, disk_key(reference.extent)):
                    plan.add(partition, reference, rank)
                if 0 < rank <= state.min_urgency:
                    counted.count(partition, reference.extent.size)
            await plan.make_room()
        # Before `tried_until` moves, or a resumed pass would take the extents that were not read as tried.
        state.walk.add_failures(reader)
        state.recount(reader, counted.remaining)

    async def _read(
        self, state: HealCheckpoint, reader: WalkReader
    ) -> list[tuple[PartitionId, Reference, Urgency]]:
        """Read the catalog for a moment, and pause. Return the extents that need work."""
        found: list[tuple[PartitionId, Reference, Urgency]] = []
        step_s, unknown_rings = 0.0, set[int]()
        while reader.walk.pending and step_s < _READ_STEP_S and len(found) < _ROUND_EXTENTS_MAX:
            started_s = monotonic()
            references = await reader.read()
            step_s += min(monotonic() - started_s, _READ_S_MAX) + _REFERENCE_S * len(references)
            for partition, reference in references:
                if (version := reference.extent.ring_version) not in unknown_rings:
                    try:
                        if urgency := await self._assess(state.goal, reference.extent):
                            found.append((partition, reference, urgency))
                        continue
                    except ObjstoreError as error:
                        reader.error = error
                        unknown_rings.add(version)
                state.walk.retry_extent(partition, reference)
            await asyncio.sleep(0)  # Local reads may not suspend, so let requests run.
        if await self._nodes.throttle.percent() < 100:
            await self._rest(step_s)
        return found

    async def _heal_plan(
        self, state: HealCheckpoint, plan: SortedExtents, *, is_whole: bool
    ) -> bool:
        """Return False if the goal has changed. A plan that is not the whole pass leaves the lower urgencies to the next one."""
        window = deque[Entry]()
        self._metered_s = monotonic()
        while True:
            window += await plan.take(_ROUND_EXTENTS_MAX - len(window))
            if not window:
                return await self._goal() == state.goal
            if window[0].rank < state.min_urgency:
                if not is_whole:
                    state.skipped_urgency = max(state.skipped_urgency, window[0].rank)
                    return True
                state.lower_urgency(window[0].rank)
            await self._before_round(state)
            if await self._goal() != state.goal:
                return False
            taken = await self._take_round(window)
            cost_before, step_s = state.cost_left, await self._heal_round(state, taken)
            if is_whole and taken[-1].rank == state.min_urgency:
                state.tried_until = max(state.tried_until, disk_key(taken[-1].reference.extent))
                state.lowest_urgency = plan.lowest_rank
            self._after_round(state)
            await self._save_if_due(state)
            await self._rest(step_s)
            self._overall.add(cost_before - state.cost_left, monotonic() - self._metered_s)
            self._metered_s, state.eta_s = monotonic(), self._overall.seconds_for(state.cost_left)

    async def _take_round(self, window: deque[Entry]) -> list[Entry]:
        """Take as many extents of one urgency as the nodes healed in the time of a round."""
        # The first round is short, because the load is not known before it has been sampled twice.
        if await self._nodes.throttle.is_busy() or not self._cost_per_s:
            budget, count_min = min(self._cost_per_s * _BUSY_ROUND_S, _BUSY_COST_MAX), 1
        else:
            budget, count_min = self._cost_per_s * _IDLE_ROUND_S, _IDLE_EXTENTS_MIN
        budget = max(_ROUND_COST_MIN, budget)
        taken: list[Entry] = []
        rank = window[0].rank
        while window and window[0].rank == rank and (budget > 0 or len(taken) < count_min):
            taken.append(window.popleft())
            budget -= cost_of(1, taken[-1].reference.extent.size)
        return taken

    async def _heal_round(self, state: HealCheckpoint, taken: list[Entry]) -> float:
        """Heal extents on all nodes, and return how long that took."""
        started_s, distinct = monotonic(), [found for found in taken if not found.is_repeated]
        outcomes = await self._spread(state.goal, distinct) if distinct else []
        step_s, failed, blocking = monotonic() - started_s, [], ""
        done = [found for found in taken if found.is_repeated]
        for found, outcome in zip(distinct, outcomes, strict=True):
            if failure := await self._settle(state, found, outcome):
                state.waiting_lost += failure.verdict is Verdict.LOST
                state.waiting, state.cause = state.waiting + 1, failure.cause
                failed.append(found)
                if failure.verdict is Verdict.BLOCKS_ALL:
                    blocking, self._blocked = failure.cause, (state.goal, found)
            else:
                done.append(found)
        for found in done if taken[0].rank == state.min_urgency else ():
            state.count_done(found.partition, found.reference.extent.size)
        if blocking:
            raise DriveUnavailable(blocking)
        for found in failed:
            state.walk.retry_extent(found.partition, found.reference)
            await asyncio.sleep(0)  # That takes a millisecond when many ranges have failed.
        size = sum(found.reference.extent.size for found in taken)
        self._cost_per_s = cost_of(len(taken), size) / max(step_s, _STEP_S_MIN)
        return step_s

    async def _spread(self, goal: Goal, taken: list[Entry]) -> Outcomes:
        """Heal each extent on a node that holds it. Those with the most blocks start first, and the others keep their order."""
        numbers: dict[RemoteNode | None, list[int]] = {}
        for number in sorted(
            range(len(taken)), key=lambda n: -taken[n].reference.extent.blocks_count
        ):
            node = self._node_for(goal, taken[number].reference.extent)
            numbers.setdefault(node, []).append(number)
        tasks = {
            node: [Task(taken[n].partition, taken[n].reference) for n in own]
            for node, own in numbers.items()
        }
        results = await spread(self.method, goal, tasks, self._run_batch)
        outcomes: Outcomes = [None] * len(taken)
        for own, result in zip(numbers.values(), results, strict=True):
            for number, outcome in zip(own, result, strict=True):
                outcomes[number] = outcome
        return outcomes

    def _node_for(self, goal: Goal, extent: Extent) -> RemoteNode | None:
        if self._nodes.node_of is None or not (sources := self._sources(goal, extent)):
            return None
        return self._nodes.node_of(sources[extent.data_id[-1] % len(sources)])

    async def _rest(self, step_s: float) -> None:
        await self._nodes.throttle.rest(self.pause, step_s)
