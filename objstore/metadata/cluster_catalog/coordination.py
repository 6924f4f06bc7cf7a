"""A node's part in coordination: it reports to the coordinator, takes part in the election, and coordinates when elected.

A node that cannot reach the coordinator reports through a peer. The coordinator therefore hears from both ends of a broken
network link, and a node that does not report can be treated as failed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from time import monotonic
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.consensus import ReplicaId
from objstore.metadata.cluster_catalog.bootstrap import complete_bootstrap
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.coordinator.connectivity import is_quorum
from objstore.metadata.coordinator.core import NodeReport
from objstore.metadata.coordinator.driver import CoordinatorDriver, CoordinatorJob
from objstore.metadata.coordinator.election import ElectionControl
from objstore.model.errors import NotLeader, ObjstoreError, Unavailable
from objstore.model.names import NodeId, PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import TEXT, Codec, Method
from objstore.rpc.router import Router
from objstore.runtime.tasks import TimedEvent, supervise, until_tick, wait_for_event

__all__ = ["REJOINED", "Coordination"]

REPORT_S: Final = 0.5
REJECTED_S: Final = 3.0
"""How long a node's status reports must keep failing before it considers the coordinator down, even if heartbeats succeed."""

_FLAG: Final = Codec[bool](lambda is_set: bytes([is_set]), lambda data: data == b"\x01")
_Transfers = Mapping[PartitionId, ReplicaId]

REPORT: Final = Method[NodeReport, _Transfers]("steward.report", 1.0, is_control=True)
"""The RPC that sends a `NodeReport` to the coordinator. It returns the leadership transfers that the sender must prepare."""
RELAY: Final = Method[NodeReport, _Transfers]("steward.relay", 1.0, is_control=True)
"""The RPC that asks a peer to forward a `NodeReport` to the coordinator. It returns the coordinator's response."""
DOWN: Final = Method[str, bool]("steward.down", 1.0, request=TEXT, response=_FLAG, is_control=True)
"""The RPC that asks a peer whether it considers the node with a given ID down."""
REJOINED: Final = Method[list[ReplicaId], None]("replicas.rejoined", 1.0, is_control=True)
"""The RPC that tells a peer which replicas are back online, so that the partition leaders on that peer bring them up to date."""


class Coordination:
    """Sends this node's status to the coordinator, and takes part in the coordinator election. Use it from one event loop."""

    def __init__(
        self,
        control: ElectionControl,
        partitions: PartitionMap,
        host: NodeHost,
        peers: Sequence[RemoteNode],
        is_down: Callable[[NodeId], bool],
        clock: Callable[[], float] = monotonic,
    ) -> None:
        """`is_down` queries the failure detector. It must return True for a node that has never sent a heartbeat."""
        self._node_id = partitions.node_id
        self._map = partitions
        self._host = host
        self._peers = peers
        self._is_down = is_down
        self._clock = clock
        self._is_bootstrapped = False
        self._rejected: tuple[NodeId, float] | None = None
        """The coordinator to which this node's status reports keep failing, and the time of the first failure."""
        self._relay_number = 0
        self._announced: dict[RemoteNode, Sequence[ReplicaId]] = {}
        """For each connected peer, the list of online local replicas that it last received. A disconnect clears the entry."""
        self._report_now = TimedEvent()
        host.on_change_to_report = self._report_now.set
        partitions.on_coordinator = self.wake
        self.driver = CoordinatorDriver(
            control,
            self._node_id,
            layout=lambda: partitions.layout if self._is_bootstrapped else None,
            has_failed=self._has_failed,
            clock=clock,
            is_calm=self._is_calm,
        )

    def register(self, router: Router) -> None:
        router.register_immediate(REPORT, self._receive_report)
        router.register(RELAY, self._deliver)
        router.register(DOWN, self._considers_down)
        router.register(REJOINED, self._rejoined)

    async def run(self, duties: Sequence[CoordinatorJob] = ()) -> None:
        """Send status reports to the coordinator until cancelled. While elected, also coordinate and run the jobs in `duties`."""
        await supervise(
            partial(self.driver.run, (self.finish_bootstrap, *duties)),
            partial(_repeat_report, self.report, self._report_now),
            partial(_repeat_report, self._announce, TimedEvent()),
        )

    def wake(self) -> None:
        """Send a status report and wake the coordinator loop now, because the failure detector has changed a node's health."""
        self._report_now.set()
        self.driver.wake()

    async def finish_bootstrap(self, store: ControlStore) -> None:
        """Let the coordinator assign leaders once all initial nodes of the cluster have created their replicas."""
        if not self._is_bootstrapped and self._map.ring is not None:
            self._is_bootstrapped = await complete_bootstrap(store, self._map.ring)

    # --- the election

    def _is_calm(self) -> bool:
        coordinator = self._map.coordinator
        is_up = self.driver.is_coordinator or not self._is_down(coordinator)
        return is_up and self._rejected is None and not self._host.down

    async def _has_failed(self, coordinator: NodeId) -> bool:
        """Return whether the coordinator is down according to both this node and a majority of the electing nodes."""
        if not await self._considers_down(coordinator):
            return False
        electorate = self._map.electorate
        voters = [peer for peer in self._reachable() if peer.node_id in electorate - {coordinator}]
        results = await DOWN.broadcast(voters, coordinator)
        agreeing = {peer.node_id for peer, is_down in results.responses.items() if is_down}
        return is_quorum({self._node_id, *agreeing}, electorate)

    async def _considers_down(self, node: str) -> bool:
        if node == self._node_id:
            return False
        rejected = self._rejected
        if (
            rejected is not None
            and rejected[0] == node
            and self._clock() - rejected[1] >= REJECTED_S
        ):
            return True
        return self._is_down(NodeId(node))

    # --- reports

    async def report(self) -> None:
        """Send this node's status (`NodeReport`) to the coordinator, through a peer if the direct connection fails."""
        nodes = self._map.nodes.union(peer.node_id for peer in self._peers if peer.node_id)
        self._host.note_down(frozenset(filter(self._is_down, nodes - {self._node_id})))
        report, coordinator, sent_at = self._host.report(), self._map.coordinator, self._clock()
        try:
            self._host.hand_over(await self._deliver_or_relay(report))
        except ObjstoreError:
            if self._rejected is None or self._rejected[0] != coordinator:
                self._rejected = coordinator, sent_at
                self.driver.wake()
        else:
            self._rejected = None

    async def _deliver_or_relay(self, report: NodeReport) -> _Transfers:
        try:
            return await self._deliver(report)
        except NotLeader:
            raise
        except Unavailable:
            relays = [peer for peer in self._reachable() if peer.node_id != self._map.coordinator]
            if not relays:
                raise
        try:
            return await RELAY.call(relays[self._relay_number % len(relays)], report)
        except ObjstoreError:
            self._relay_number += 1
            raise

    async def _deliver(self, report: NodeReport) -> _Transfers:
        coordinator = self._map.coordinator
        if coordinator == self._node_id:
            return self.driver.record_report(report)
        peer = self._map.peer(coordinator)
        if peer is None or not peer.is_connected or self._is_down(coordinator):
            raise Unavailable("the coordinator cannot be reached")
        return await REPORT.call(peer, report)

    def _receive_report(self, report: NodeReport) -> _Transfers:
        return self.driver.record_report(report)

    def _reachable(self) -> list[RemoteNode]:
        return [p for p in self._peers if p.is_connected and not self._is_down(p.node_id)]

    # --- announcements

    async def _announce(self) -> None:
        """Send the list of this node's online replicas to each connected peer that does not have the current list.

        The partition leaders on those peers then bring these replicas up to date.
        """
        local = [store.replica for store in self._host.stores]
        connected = [peer for peer in self._peers if peer.is_connected]
        self._announced = {peer: self._announced.get(peer, []) for peer in connected}
        if local and (due := [peer for peer in connected if self._announced[peer] != local]):
            results = await REJOINED.broadcast(due, local)
            self._announced.update(dict.fromkeys(results.responses, local))

    async def _rejoined(self, replicas: list[ReplicaId]) -> None:
        self._host.rejoined(replicas)


async def _repeat_report(work: Callable[[], Awaitable[None]], wake: asyncio.Event) -> None:
    while True:
        wake.clear()
        await work()
        await wait_for_event(wake, until_tick(REPORT_S))
