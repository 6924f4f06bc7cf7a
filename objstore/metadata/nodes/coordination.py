"""A node's part in coordination: it reports to the coordinator, and does that work itself when elected."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.consensus import ReplicaId
from objstore.metadata.coordinator.core import Coordinator, NodeReport
from objstore.metadata.coordinator.driver import CoordinatorDriver, Duty
from objstore.metadata.coordinator.election import ElectionControl
from objstore.metadata.nodes.bootstrap import end_founding, members_of
from objstore.metadata.nodes.host import NodeHost
from objstore.metadata.nodes.partition_map import PartitionMap
from objstore.model.errors import ObjstoreError
from objstore.model.names import NodeId, PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import TEXT, Codec, Method
from objstore.rpc.router import Router

__all__ = ["REJOINED", "Coordination"]

REPORT_S: Final = 0.5

_FLAG: Final = Codec[bool](lambda is_set: bytes([is_set]), lambda data: data == b"\x01")

REPORT: Final = Method[NodeReport, Mapping[PartitionId, ReplicaId]]("steward.report", 1.0)
"""Returns the leadership transfers that the reporting node must prepare."""
DOWN: Final = Method[str, bool]("steward.down", 1.0, request=TEXT, response=_FLAG)
"""Returns whether the called node considers the node with this ID down."""
REJOINED: Final = Method[list[ReplicaId], None]("replicas.rejoined", 1.0)
"""Announces replicas that restarted or were unreachable."""


class Coordination:
    """One node's part. Use from one event loop."""

    def __init__(
        self,
        control: ElectionControl,
        node_id: NodeId,
        partitions: PartitionMap,
        host: NodeHost,
        peers: Sequence[RemoteNode],
        is_down: Callable[[NodeId], bool],
    ) -> None:
        self._node_id = node_id
        self._map = partitions
        self._host = host
        self._peers = peers
        self._is_down = is_down
        self._is_founded = False
        self._ring_version = 0
        self._down: frozenset[NodeId] = frozenset()
        self._announced: dict[int, Sequence[ReplicaId]] = {}
        """The replicas announced to each peer since it connected."""
        self._news = asyncio.Event()
        host.on_news = self._news.set
        self.driver = CoordinatorDriver(control, node_id, begin=self._begin, nodes=self._nodes)

    def register(self, router: Router) -> None:
        router.register(REPORT, self._hear)
        router.register(DOWN, self._considers_down)
        router.register(REJOINED, self._rejoined)

    async def run(self, duties: Sequence[Duty] = ()) -> None:
        """Report, and act as the coordinator when elected, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(
                self.driver.run(self._is_down, self._confirm_down, (self._look_at_ring, *duties))
            )
            group.create_task(self._report())

    # --- as the coordinator

    def _nodes(self) -> Collection[NodeId]:
        """Return all nodes of the list; one that was never heard has no name yet."""
        unheard = (NodeId(f"unheard {number}") for number in range(len(self._peers)))
        return [self._node_id, *(peer.node_id or next(unheard) for peer in self._peers)]

    def _begin(self) -> Coordinator | None:
        ring = self._map.ring
        if ring is None or not self._is_founded:
            return None
        homes = {ReplicaId(member.drive): member.node for member in ring.members}
        members = members_of(ring)
        wanted = {partition: each.voters for partition, each in members.items()}
        return Coordinator(frozenset(homes.values()), homes, members, wanted)

    async def _look_at_ring(self, store: ControlStore) -> None:
        """Begin to name leaders when there are replicas, and anew when they are wanted elsewhere."""
        ring = self._map.ring
        if ring is None:
            return
        if not self._is_founded:
            self._is_founded = await end_founding(store, ring)
        if self._is_founded and ring.version != self._ring_version:
            self._ring_version = ring.version
            self.driver.begin_anew()

    async def _confirm_down(self, node: NodeId) -> Collection[NodeId]:
        others = [peer for peer in self._peers if peer.node_id != node and peer.is_connected]
        results = await DOWN.broadcast(others, node)
        return [peer.node_id for peer, is_down in results.responses.items() if is_down]

    async def _considers_down(self, node: str) -> bool:
        return self._is_down(NodeId(node))

    async def _hear(self, report: NodeReport) -> Mapping[PartitionId, ReplicaId]:
        return self.driver.hear(report)

    # --- reporting

    async def _report(self) -> None:
        while True:
            self._news.clear()
            self._note_down()
            await self._send_report(self._host.report(sorted(self._down)))
            await self._announce()
            with suppress(TimeoutError):
                async with asyncio.timeout(REPORT_S):
                    await self._news.wait()

    async def _send_report(self, report: NodeReport) -> None:
        coordinator = self._map.coordinator
        if coordinator == self._node_id:
            self._host.hand_over(self.driver.hear(report))
        elif (peer := self._map.peer(coordinator)) is not None and peer.is_connected:
            with suppress(ObjstoreError):
                self._host.hand_over(await REPORT.call(peer, report))

    def _note_down(self) -> None:
        down = frozenset(
            peer.node_id for peer in self._peers if peer.node_id and self._is_down(peer.node_id)
        )
        for node in down - self._down:
            self._host.miss(node)
        self._down = down

    async def _announce(self) -> None:
        """Let leaders elsewhere look at what the replicas here have: when a node can be reached again, or a drive is back."""
        local = [store.replica for store in self._host.stores]
        for peer in self._peers:
            if not peer.is_connected:
                self._announced.pop(id(peer), None)
            elif local and self._announced.get(id(peer)) != local:
                with suppress(ObjstoreError):
                    await REJOINED.call(peer, local)
                    self._announced[id(peer)] = local

    async def _rejoined(self, replicas: list[ReplicaId]) -> None:
        self._host.rejoined(replicas)
