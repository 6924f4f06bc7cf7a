"""The coordinator driver: runs on every node, and acts on the one that is elected.

What reports say goes into the pure core, what it decides goes to the control store through `TermStore`. Other duties of the
coordinator, as publishing rings, are given to `run`: each is called with that store, again and again, by whoever has the office.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore, Precondition
from objstore.consensus import ReplicaId
from objstore.metadata.coordinator.core import Coordinator, NodeReport
from objstore.metadata.coordinator.election import AskDown, Election, ElectionControl, TermStore
from objstore.metadata.replicas.leader_assignments import LeaderAssignments
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.names import NodeId, PartitionId

__all__ = ["CoordinatorDriver", "Duty"]

TICK_S: Final = 0.5
WRITE_S: Final = 2.5
"""After so long a write is made again. One that reaches etcd while it elects its own leader is dropped there, and
answered seconds later; whether it happened is seen by what the item says then."""

Duty = Callable[[ControlStore], Awaitable[None]]

_log = structlog.get_logger("objstore.steward")


class CoordinatorDriver:
    """The coordinator's work on one node."""

    def __init__(
        self,
        control: ElectionControl,
        own: NodeId,
        *,
        begin: Callable[[], Coordinator | None],
        nodes: Callable[[], Collection[NodeId]],
    ) -> None:
        """Make it; `begin` makes the core of a new term from what is known then, None as long as there is nothing to lead."""
        self._control = control
        self._own = own
        self._begin = begin
        self._nodes = nodes
        self._office = Election(control, own)
        self._term: Precondition | None = None
        self._core: Coordinator | None = None
        self._names: LeaderAssignments | None = None
        self._told = ""
        self._news = asyncio.Event()

    @property
    def is_coordinator(self) -> bool:
        """Whether this node had the office when it last looked."""
        return self._term is not None

    @property
    def is_balanced(self) -> bool:
        """Whether this node is the coordinator and every partition has the replicas that the ring assigns."""
        return self._core is not None and self._core.is_balanced

    def hear(self, report: NodeReport) -> dict[PartitionId, ReplicaId]:
        """Take the report of a node, and return what it is to hand over; only the coordinator needs it."""
        names = self._names
        if self._core is None or names is None:
            return {}
        self._core.hear(report, asyncio.get_running_loop().time())
        if report.handed_over:
            self._news.set()
        return self._core.moves_from(report.node_id, lambda partition: names[partition].leader)

    def begin_anew(self) -> None:
        """Decide by what is known now: nodes or rings have changed."""
        self._core = None

    async def run(
        self, is_down: Callable[[NodeId], bool], ask: AskDown, duties: Sequence[Duty] = ()
    ) -> None:
        """Do what is to be done until cancelled."""
        while True:
            self._news.clear()
            try:
                await self._work(is_down, ask, duties)
                self._told = ""
            except ObjstoreError as error:
                if self._told != str(error):
                    self._told = str(error)
                    _log.warning("steward_cannot_work", cause=self._told)
            with suppress(TimeoutError):
                async with asyncio.timeout(TICK_S):
                    await self._news.wait()

    async def _work(
        self, is_down: Callable[[NodeId], bool], ask: AskDown, duties: Sequence[Duty]
    ) -> None:
        async with _in_time():
            term = await self._office.term(self._nodes(), is_down, ask)
        if term != self._term:
            self._term = term
            self._core = self._names = None
            if term is not None:
                _log.info("steward_begins", node=self._own)
        if term is None:
            return
        store = TermStore(self._control, term)
        await self._name_leaders(store)
        for duty in duties:
            await duty(store)

    async def _name_leaders(self, store: ControlStore) -> None:
        if self._core is None or self._names is None:
            self._core, self._names = self._begin(), LeaderAssignments(store)
            await self._names.load()
        if self._core is None:
            return
        clock = asyncio.get_running_loop().time
        names = {partition: self._names[partition] for partition in self._core.partitions}
        leaders = self._core.missing(names, clock())
        if leaders:
            async with _in_time():
                await self._names.name(leaders, above=self._core.promised)
            self._core.note_named(leaders, clock())
            _log.info("leaders_named", partitions=len(leaders))


@asynccontextmanager
async def _in_time() -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(WRITE_S):
            yield
    except TimeoutError:
        raise Unavailable("etcd did not answer in time: the outcome is unknown") from None
