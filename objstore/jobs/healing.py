"""The engine of rebuild and rebalance: the coordinator walks the catalog, and all nodes heal the extents that it finds.

    pass      one walk over the partitions, for one urgency (`heal_checkpoint`)
    window    the next few hundred extents that need work; the saved position moves when all of them were tried
    round     the part of a window that the nodes heal at once (`heal_batch`), followed by a pause (`heal_throttle`)

The checkpoint is saved every 2 seconds, so a new coordinator repeats little more than one window.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from time import monotonic
from typing import ClassVar, Final, NamedTuple

from objstore.cluster.control.keys import HEAL_CHECKPOINTS
from objstore.cluster.control.store import ControlStore
from objstore.jobs.heal_batch import Batch, Failure, Outcomes, Task, Verdict, heal_each, spread
from objstore.jobs.heal_checkpoint import (
    Goal,
    HealCheckpoint,
    Urgency,
    load_checkpoint,
    save_checkpoint,
)
from objstore.jobs.heal_progress import HealProgress, RateMeter, cost_of
from objstore.jobs.heal_throttle import HealThrottle
from objstore.jobs.job import Job, JobStatus, Pause, Scope
from objstore.jobs.partition_walk import PartitionWalk, ReferenceWalk, Slice
from objstore.metadata.sqlite.reference_walk import Reference
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.limits import MIB
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import SizedMethod
from objstore.rpc.router import Router
from objstore.tasks import gather

__all__ = ["Found", "HealingJob", "HealingNodes", "LossReport"]

_WINDOW_EXTENTS: Final = 512
_WINDOW_READ_S: Final = 0.25
_REFERENCE_S: Final = 50e-6
"""The work of reading and assessing an extent. The elapsed time is no measure, because under load it is mostly waiting."""
_FULL_SLICE_S: Final = 5e-3
"""The work of reading a full slice of rows without extents: 4,096 inline objects."""
_COUNTING_READS: Final = 16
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

    throttle: HealThrottle = field(default_factory=HealThrottle)
    node_of: Callable[[DriveId], RemoteNode | None] | None = None
    """Returns the remote node that serves a drive."""


class Found(NamedTuple):
    """An extent that the current pass heals."""

    slice: Slice
    reference: Reference
    urgency: Urgency


class HealingJob(Job):
    """A job that heals every extent which does not meet a goal."""

    scope = Scope.COORDINATOR
    method: ClassVar[SizedMethod[Batch, Outcomes]]

    def __init__(
        self,
        control: ControlStore,
        catalog: ReferenceWalk,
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
        self, state: HealCheckpoint, found: Found, failure: Failure | None
    ) -> Failure | None:
        """Take note of an outcome on the coordinator. Return the failure if the extent needs another attempt."""

    @abstractmethod
    async def _lose(self, state: HealCheckpoint, found: Found, failure: Failure) -> Failure | None:
        """Report an unrecoverable extent. Return the failure if the extent needs another attempt."""

    async def _confirm_loss(
        self, state: HealCheckpoint, found: Found, failure: Failure
    ) -> Failure | None:
        """Treat an extent as unrecoverable, unless it was deleted or moved after its slice was read."""
        lost = found.reference.extent
        try:
            reference = await found.slice.look_up(self._references, lost)
            if reference is None:
                return None
            if reference.extent != lost:
                return Failure("the object was being moved")
            return await self._lose(state, found._replace(reference=reference), failure)
        except ObjstoreError as error:
            return Failure(f"an unrecoverable object could not be reported: {error}")

    async def _before_round(self, state: HealCheckpoint) -> None:
        """A job can wait here."""

    def _after_window(self, state: HealCheckpoint) -> None:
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
            while state.walk.pending and await self._goal() == state.goal:
                await self._heal_window(state)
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

    async def _save_if_due(self, state: HealCheckpoint) -> None:
        if monotonic() - self._saved_s >= _SAVE_EVERY_S:
            await self._save(state)

    async def _heal_window(self, state: HealCheckpoint) -> None:
        """Heal the next window and move the position. A catalog error is raised after the extents that were read before it."""
        walk, window = state.walk.copy(), deque[Found]()
        error = await self._read_window(state, walk, window)
        failed: list[Slice] = []
        while window:
            await self._before_round(state)
            if await self._goal() != state.goal:
                return
            failed += await self._heal_round(state, await self._take_round(window))
        walk.retry_later(failed)
        state.advance(walk)
        self._after_window(state)
        if error is not None:
            raise error

    async def _read_window(
        self, state: HealCheckpoint, walk: PartitionWalk, window: deque[Found]
    ) -> ObjstoreError | None:
        """Fill a window and move `walk`. An error ends the window, and is returned."""

        async def read(partition: PartitionId) -> Slice | ObjstoreError:
            try:
                return await walk.read(self._references, partition)
            except ObjstoreError as error:
                return error

        step_s, error = 0.0, None
        at_once = _COUNTING_READS if state.is_counting else 1
        while (
            walk.pending and len(window) < _WINDOW_EXTENTS and step_s < _WINDOW_READ_S and not error
        ):
            for piece in await gather(map(read, list(islice(walk.pending, at_once)))):
                if isinstance(piece, ObjstoreError):
                    error = piece
                    continue
                step_s += _REFERENCE_S * len(piece.references)
                step_s += 0.0 if piece.end is None else _FULL_SLICE_S
                try:
                    await self._select(state, piece, window)
                except ObjstoreError as raised:
                    walk.retry_later([piece])
                    error = raised
        if step_s and await self._nodes.throttle.percent() < 100:
            await self._rest(step_s)
        return error

    async def _select(self, state: HealCheckpoint, piece: Slice, window: deque[Found]) -> None:
        for reference in piece.references:
            urgency = await self._assess(state.goal, reference.extent)
            if urgency >= state.min_urgency:
                window.append(Found(piece, reference, urgency))
            elif urgency:
                state.skipped_urgency = max(state.skipped_urgency, int(urgency))
                if state.is_counting:
                    state.count(piece.partition, reference.extent.size)
        if piece.references or piece.end is not None:
            await asyncio.sleep(0)  # Local reads do not suspend, so let requests run.

    async def _take_round(self, window: deque[Found]) -> list[Found]:
        """Take as many extents as the nodes healed in the time of a round."""
        # The first round is short, because the load is not known before it has been sampled twice.
        if await self._nodes.throttle.is_busy() or not self._cost_per_s:
            budget, count_min = min(self._cost_per_s * _BUSY_ROUND_S, _BUSY_COST_MAX), 1
        else:
            budget, count_min = self._cost_per_s * _IDLE_ROUND_S, _IDLE_EXTENTS_MIN
        budget = max(_ROUND_COST_MIN, budget)
        taken: list[Found] = []
        while window and (budget > 0 or len(taken) < count_min):
            taken.append(window.popleft())
            budget -= cost_of(1, taken[-1].reference.extent.size)
        return taken

    async def _heal_round(self, state: HealCheckpoint, taken: list[Found]) -> list[Slice]:
        """Heal extents on all nodes, and pause. Return the slices to retry."""
        started_s, cost_before = monotonic(), state.cost_left
        outcomes = await self._spread(state.goal, taken)
        step_s, failed, blocking = monotonic() - started_s, [], ""
        for found, outcome in zip(taken, outcomes, strict=True):
            if failure := await self._settle(state, found, outcome):
                state.waiting_lost += failure.verdict is Verdict.LOST
                state.waiting, state.cause = state.waiting + 1, failure.cause
                failed.append(found.slice)
                blocking = failure.cause if failure.verdict is Verdict.BLOCKS_ALL else blocking
            elif found.urgency == state.min_urgency:
                state.count_done(found.slice.partition, found.reference.extent.size)
        if blocking:
            raise DriveUnavailable(blocking)
        size = sum(found.reference.extent.size for found in taken)
        self._cost_per_s = cost_of(len(taken), size) / max(step_s, _STEP_S_MIN)
        await self._save_if_due(state)
        await self._rest(step_s)
        self._overall.add(cost_before - state.cost_left, monotonic() - self._metered_s)
        self._metered_s, state.eta_s = monotonic(), self._overall.seconds_for(state.cost_left)
        return failed

    async def _spread(self, goal: Goal, taken: list[Found]) -> Outcomes:
        """Heal each extent on a node that holds it, the largest first."""
        numbers: dict[RemoteNode | None, list[int]] = {}
        for number in sorted(range(len(taken)), key=lambda n: -taken[n].reference.extent.size):
            node = self._node_for(goal, taken[number].reference.extent)
            numbers.setdefault(node, []).append(number)
        tasks = {
            node: [Task(taken[n].slice.partition, taken[n].reference) for n in own]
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
