"""A node and the steward: what it tells him, and what it does where it is the steward itself."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.consensus import ReplicaId
from objstore.metadata.coordinator.core import Coordinator, NodeReport
from objstore.metadata.coordinator.driver import CoordinatorDriver, Duty
from objstore.metadata.coordinator.election import ElectionControl
from objstore.metadata.nodes.bootstrap import end_founding, members_of
from objstore.metadata.nodes.host import NodeHost
from objstore.metadata.nodes.partition_map import PartitionMap
from objstore.metadata.nodes.remote_node import RemoteNode, RpcMethods
from objstore.model.errors import ObjstoreError
from objstore.model.names import NodeId, PartitionId

__all__ = ["REJOINED", "Coordination"]

REPORT: Final = "steward.report"
"""`NodeReport` -> what the node is to hand over, and to whom."""
DOWN: Final = "steward.down"
"""Id of a node -> 1 where it is taken for down."""
REJOINED: Final = "replicas.rejoined"
"""Replicas of a node that began anew, or could not be reached."""
REPORT_S: Final = 0.5
CALL_S: Final = 1.0

_MOVES: Final = msgspec.msgpack.Decoder(dict[PartitionId, ReplicaId])


class Coordination:
    """One node's part. Use from one event loop."""

    def __init__(
        self,
        control: ElectionControl,
        own: NodeId,
        partitions: PartitionMap,
        host: NodeHost,
        peers: Sequence[RemoteNode],
        is_down: Callable[[NodeId], bool],
    ) -> None:
        self._own = own
        self._map = partitions
        self._host = host
        self._peers = peers
        self._is_down = is_down
        self._is_founded = False
        self._ring_version = 0
        self._down: frozenset[NodeId] = frozenset()
        self._greeted: dict[int, Sequence[ReplicaId]] = {}
        """What was said to whom, since he can be reached."""
        self._news = asyncio.Event()
        host.on_news = self._news.set
        self.driver = CoordinatorDriver(control, own, begin=self._begin, nodes=self._nodes)
        self.methods: RpcMethods = {
            REPORT: self._hear,
            DOWN: self._answer_down,
            REJOINED: self._rejoined,
        }

    async def run(self, duties: Sequence[Duty] = ()) -> None:
        """Report, and be the steward where that falls to this node, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(
                self.driver.run(self._is_down, self._ask_down, (self._look_at_ring, *duties))
            )
            group.create_task(self._report())

    # --- the steward

    def _nodes(self) -> Collection[NodeId]:
        """Return all nodes of the list; one that was never heard has no name yet."""
        unheard = (NodeId(f"unheard {number}") for number in range(len(self._peers)))
        return [self._own, *(peer.node_id or next(unheard) for peer in self._peers)]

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

    async def _ask_down(self, node: NodeId) -> Collection[NodeId]:
        others = [peer for peer in self._peers if peer.node_id != node and peer.is_connected]
        said = await asyncio.gather(*(self._says_down(peer, node) for peer in others))
        return [peer.node_id for peer, is_so in zip(others, said, strict=True) if is_so]

    async def _says_down(self, peer: RemoteNode, node: NodeId) -> bool:
        with suppress(ObjstoreError):
            return await peer.call(DOWN, node.encode(), deadline_s=CALL_S) == b"\x01"
        return False

    async def _answer_down(self, body: bytes) -> bytes:
        return bytes([self._is_down(NodeId(body.decode()))])

    async def _hear(self, body: bytes) -> bytes:
        moves = self.driver.hear(msgspec.msgpack.decode(body, type=NodeReport))
        return msgspec.msgpack.encode(moves)

    # --- telling

    async def _report(self) -> None:
        while True:
            self._news.clear()
            self._note_down()
            await self._tell(self._host.report(sorted(self._down)))
            await self._greet()
            with suppress(TimeoutError):
                async with asyncio.timeout(REPORT_S):
                    await self._news.wait()

    async def _tell(self, report: NodeReport) -> None:
        steward = self._map.steward
        if steward == self._own:
            self._host.hand_over(self.driver.hear(report))
        elif (peer := self._map.peer(steward)) is not None and peer.is_connected:
            with suppress(ObjstoreError):
                body = msgspec.msgpack.encode(report)
                answer = await peer.call(REPORT, body, deadline_s=CALL_S)
                self._host.hand_over(_MOVES.decode(answer))

    def _note_down(self) -> None:
        down = frozenset(
            peer.node_id for peer in self._peers if peer.node_id and self._is_down(peer.node_id)
        )
        for node in down - self._down:
            self._host.miss(node)
        self._down = down

    async def _greet(self) -> None:
        """Let leaders elsewhere look at what the replicas here have: when a node can be reached again, or a drive is back."""
        own = [store.replica for store in self._host.stores]
        for peer in self._peers:
            if not peer.is_connected:
                self._greeted.pop(id(peer), None)
            elif own and self._greeted.get(id(peer)) != own:
                with suppress(ObjstoreError):
                    await peer.call(REJOINED, msgspec.msgpack.encode(own), deadline_s=CALL_S)
                    self._greeted[id(peer)] = own

    async def _rejoined(self, body: bytes) -> bytes:
        self._host.rejoined(msgspec.msgpack.decode(body, type=list[ReplicaId]))
        return b""
