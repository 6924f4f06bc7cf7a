"""The coordinator's I/O loop. It runs on every node, but assigns leaders and runs jobs only on the elected coordinator.

It passes node status reports to `core.Coordinator`, and writes the resulting decisions to the control store through `TermStore`,
which rejects writes once this node is no longer the coordinator. The other coordinator jobs, such as publishing rings, are
`CoordinatorJob` callbacks that it calls repeatedly with the same `TermStore`.

A coordinator that cannot use etcd rejects reports. The other nodes then consider it down and elect another one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

import structlog

from objstore.cluster.control.keys import PROBE_KEY
from objstore.cluster.control.store import ControlStore, Precondition
from objstore.consensus import ReplicaId
from objstore.metadata.coordinator.core import Coordinator, NodeReport
from objstore.metadata.coordinator.election import (
    Election,
    ElectionControl,
    HasFailed,
    TermStore,
)
from objstore.metadata.coordinator.layout import Layout
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignments
from objstore.model.errors import NotLeader, ObjstoreError
from objstore.model.names import NodeId, PartitionId
from objstore.runtime import timeouts
from objstore.runtime.tasks import QUIET_S, TimedEvent, supervise, until_tick, wait_for_event

__all__ = ["CoordinatorDriver", "CoordinatorJob"]

TICK_S: Final = 0.5
PROBE_S: Final = 1.5
CALM_PROBE_S: Final = 2.0
"""The interval between the coordinator's checks of etcd while no node is down. `wake` starts one at once."""
_TIMEOUT_TICK_S: Final = 0.1
RETRY_S: Final = 0.1
QUICK_RETRIES: Final = 5
"""How many times a failing coordinator task is retried after a short delay, before it falls back to its normal interval."""

CoordinatorJob = Callable[[ControlStore], Awaitable[None]]

_log = structlog.get_logger("objstore.steward")


class CoordinatorDriver:
    """Takes part in the coordinator election on one node, and runs the coordinator while that node is elected."""

    def __init__(
        self,
        control: ElectionControl,
        node: NodeId,
        *,
        layout: Callable[[], Layout | None],
        has_failed: HasFailed,
        clock: Callable[[], float],
        is_calm: Callable[[], bool],
    ) -> None:
        """`layout` returns the catalog layout, or None until bootstrap is complete. `clock` returns monotonic seconds.

        `is_calm` returns whether all nodes respond and the coordinator accepts reports. Call `wake` when that may have ended.
        """
        self._control = control
        self._node = node
        self._layout = layout
        self._clock = clock
        self._election = Election(control, node, has_failed)
        self._term: Precondition | None = None
        self._core: Coordinator | None = None
        self._assignments: LeaderAssignments | None = None
        self._problems: dict[str, str] = {}
        """The last error message of each coordinator activity that is currently failing, such as the election or a job."""
        self._early: dict[NodeId, tuple[NodeReport, float]] = {}
        """The status reports that arrived before this node was ready to act as coordinator, each with its arrival time."""
        self._wake_step = TimedEvent()
        self._wake_jobs = TimedEvent()
        self._wake_probe = TimedEvent()
        self._is_calm = is_calm

    def wake(self) -> None:
        """Run the coordinator election and leader assignment now, instead of at the next periodic run."""
        self._wake_step.set()
        self._wake_probe.set()

    @property
    def is_coordinator(self) -> bool:
        """Whether this node was the coordinator when it last checked the election."""
        return self._term is not None

    @property
    def is_balanced(self) -> bool:
        """Whether this node is the coordinator and every partition has the replicas that the metadata ring assigns."""
        core = self._current_core()
        return core is not None and core.is_balanced

    def is_balanced_for(self, ring_version: int) -> bool:
        """Like `is_balanced`, but False until this node has received this version of the metadata ring, or a later one."""
        core = self._current_core()
        return core is not None and core.layout.ring_version >= ring_version and core.is_balanced

    def record_report(self, report: NodeReport) -> dict[PartitionId, ReplicaId]:
        """Record a node's status report, and return the leadership transfers that the node must prepare.

        Raises `NotLeader` if this node is not the coordinator or cannot use etcd.
        """
        core, assignments = self._current_core(), self._assignments
        if core is None:
            self._early[report.node_id] = report, self._clock()
        elif core.record_report(report, self._clock()):
            self.wake()
        if self._term is None or "step" in self._problems or "probe" in self._problems:
            raise NotLeader("this node is not the coordinator, or cannot use etcd")
        if core is None or assignments is None:
            return {}
        return core.moves_from(report.node_id, lambda partition: assignments[partition].leader)

    async def run(self, jobs: Sequence[CoordinatorJob] = ()) -> None:
        """Run three loops until cancelled: one assigns leaders, one checks the etcd connection, and one calls the `jobs`.

        Each loop has its own task, so that a slow job cannot delay the replacement of a failed leader.
        """
        await supervise(
            partial(self._repeat, "step", self.step, timeouts.current.election_s, self._wake_step),
            partial(self._repeat, "probe", self.probe, PROBE_S, self._wake_probe),
            partial(self._repeat, "duties", partial(self.run_jobs, jobs), None, self._wake_jobs),
        )

    async def attempt(self, activity: str, work: Awaitable[None]) -> None:
        """Await one attempt of a coordinator activity, such as the election or a job, and record whether it failed."""
        try:
            await work
        except (ObjstoreError, TimeoutError) as error:
            cause = str(error) or "etcd did not respond in time"
            if cause not in self._problems.values():
                _log.warning("steward_cannot_work", cause=cause)
            self._problems[activity] = cause
        else:
            self._problems.pop(activity, None)

    async def step(self) -> None:
        """Take part in the coordinator election. If elected, assign a leader to each partition that needs a new one."""
        term = await self._election.term()
        if term != self._term:
            self._term = term
            self._core = self._assignments = None
            if term is not None:
                _log.info("steward_begins", node=self._node)
                self._wake_jobs.set()
                self._wake_probe.set()
        if term is not None:
            await self._assign_leaders(term)

    async def probe(self) -> None:
        """Check that the coordinator can reach etcd, so that an outage is detected even while there is nothing to write."""
        if self._term is not None:
            await self._control.get(PROBE_KEY)

    async def run_jobs(self, jobs: Sequence[CoordinatorJob]) -> None:
        if self._term is not None:
            store = TermStore(self._control, self._term)
            for job in jobs:
                await job(store)
            if self._assignments is None and self._layout() is not None:
                self.wake()

    async def _repeat(
        self,
        activity: str,
        work: Callable[[], Awaitable[None]],
        timeout_s: float | None,
        wake: asyncio.Event,
    ) -> None:
        failures = 0
        while True:
            wake.clear()
            await self.attempt(activity, _within(timeout_s, work))
            failures = failures + 1 if activity in self._problems else 0
            calm_s = CALM_PROBE_S if activity == "probe" else TICK_S
            if failures or not self._is_calm():
                pause_s = RETRY_S if 0 < failures <= QUICK_RETRIES else until_tick(TICK_S)
            else:
                pause_s = until_tick(calm_s if self.is_coordinator else QUIET_S)
            await wait_for_event(wake, pause_s)

    def _current_core(self) -> Coordinator | None:
        layout = None if self._term is None else self._layout()
        if layout is None:
            return None
        if self._core is None:
            self._core = Coordinator(layout)
            while self._early:
                _, (report, arrived_at) = self._early.popitem()
                if self._clock() - arrived_at < TICK_S:
                    self._core.record_report(report, arrived_at)
        elif layout is not self._core.layout:
            self._core.change_layout(layout)
        return self._core

    async def _assign_leaders(self, term: Precondition) -> None:
        core = self._current_core()
        if core is None:
            return
        if self._assignments is None:
            loaded = LeaderAssignments(TermStore(self._control, term))
            await loaded.load()
            self._assignments = loaded
        assignments = {partition: self._assignments[partition] for partition in core.layout.wanted}
        if leaders := core.missing(assignments, self._clock()):
            await self._assignments.assign(leaders, above=core.promised)
            core.record_assigned(leaders, self._clock())
            _log.info("leaders_named", partitions=len(leaders))


async def _within(timeout_s: float | None, work: Callable[[], Awaitable[None]]) -> None:
    """Run `work` with a timeout that is counted in ticks of the event loop, so that a saturated node does not blame etcd."""
    if timeout_s is None:
        return await work()
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def tick(left: int) -> None:
        nonlocal timer
        if left > 1:
            timer = loop.call_later(_TIMEOUT_TICK_S, tick, left - 1)
        else:
            timeout.reschedule(loop.time())

    timer = loop.call_later(_TIMEOUT_TICK_S, tick, round(timeout_s / _TIMEOUT_TICK_S))
    try:
        async with asyncio.timeout(None) as timeout:
            return await work()
    finally:
        timer.cancel()
