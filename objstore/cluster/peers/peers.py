"""The cluster as one node sees it: the peer listener, a `Peer` for every other node, and the failure detector."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from typing import Final, Self

import msgspec
import structlog

from objstore.cluster.failure_detector import DetectorSettings
from objstore.cluster.peers.bulk_service import BulkService
from objstore.cluster.peers.bulk_stream import Allocator, fresh_buffer
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.listener import PeerListener
from objstore.cluster.peers.liveness import LivenessMonitor
from objstore.cluster.peers.local_node import LocalNode
from objstore.cluster.peers.payload_budget import PayloadBudget
from objstore.cluster.peers.peer import BEAT, Beat, NodeView, Peer
from objstore.cluster.peers.roster import DiscoveryReport, Roster
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.runtime.tasks import TaskScope

__all__ = ["DISCOVER", "VIEWS", "Peers"]

VIEWS: Final = Method[None, list[NodeView]]("nodes", 10.0)
"""RPC that returns the status of every cluster node as the called node sees it."""
DISCOVER: Final = Method[None, DiscoveryReport]("cluster.discover", 5.0)
"""RPC that returns the cluster's members or, if the called node is in no cluster yet, the nodes that will bootstrap one."""

_DEFAULT_DETECTOR: Final = DetectorSettings()
_log = structlog.get_logger("objstore.peers")


class Peers:
    """An async context manager that owns the listening sockets and stays connected to every other cluster node."""

    def __init__(
        self,
        local: LocalNode,
        listening: Sequence[socket.socket],
        detector: DetectorSettings = _DEFAULT_DETECTOR,
        take: Allocator = fresh_buffer,
        roster: Roster | None = None,
        *,
        drives_digest: Callable[[], int] = lambda: 0,
    ) -> None:
        """`take` allocates buffers for large payloads. `roster` lists the cluster's nodes, by default those in `--join`.

        Heartbeat responses include the result of `drives_digest`. The default suits a process that publishes no drives.
        """
        about = local.about
        self.local = local
        self.roster = roster or Roster(
            address=about.address, node_id=about.node_id, seeds=about.nodes, provisional=about.nodes
        )
        """The list of nodes that belong to the cluster. Call `refresh` after changing it."""
        self.router = Router()
        """The registry of the RPC methods that other nodes and the command line can call on this node."""
        self.router.register_immediate(BEAT, self._beat)
        self.router.register(VIEWS, self._views)
        self.router.register(DISCOVER, self._report)
        self.watch = LivenessMonitor(local.clock, detector)
        self.changes = self.watch.changes
        self._others: list[Peer] = []
        self.others: Sequence[Peer] = self._others
        """A `Peer` for each other node. The list changes as nodes join or leave, so copy it before a loop that awaits."""
        self.addresses: Sequence[str] = ()
        """The peer addresses of all nodes, including this one. A membership change replaces the list instead of modifying it."""
        self.surveyed: Mapping[str, str] = {}
        """The peer address of each node that responded when the `--join` addresses were last queried, by node ID."""
        self.control_position: Callable[[], tuple[int, ...]] | None = None
        """A callback that returns how up to date this node's local copy of etcd is. Heartbeat responses include the result.

        It is None until that copy is open, and always in a worker or a command. The responses then have an empty position.
        """
        self._drives_digest = drives_digest
        self.expelled = local.expelled
        """The IDs of the nodes that `cluster recover` declared permanently lost. If one sends a request, it is disconnected."""
        self._listener: PeerListener | None = None
        """None until the context is entered."""
        self.payload_budget = PayloadBudget()
        self._allocate = take
        self._listening = listening
        self._tasks = TaskScope("peers_ended")
        self._stack = AsyncExitStack()
        self.refresh()

    @property
    def address(self) -> str:
        return self.local.about.address

    async def __aenter__(self) -> Self:
        for listening in self._listening:
            self._stack.callback(listening.close)
        service = BulkService(self.local, self.router, self._allocate, self.payload_budget)
        self._stack.push_async_callback(service.close)
        listener = PeerListener(
            self._listening, self.local, self.router, service.take, self._on_incoming
        )
        self._listener = listener
        await self._stack.enter_async_context(self._tasks.add(listener.run, self.watch.run))
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._stack.__aexit__(*exception)  # type: ignore[arg-type]  # passed on unchanged

    def callers(self) -> Sequence[Handshake]:
        """Return the handshakes of the nodes that have an RPC connection to this node."""
        return () if self._listener is None else self._listener.callers()

    def refresh(self, cluster: str = "") -> None:
        """Connect to nodes that were added to `roster`, and disconnect those that were removed.

        `cluster` is the cluster ID, if known.
        """
        about = self.local.about
        if self.roster.knows_cluster:
            cluster = cluster or about.cluster
            self.local.about = msgspec.structs.replace(about, nodes=(), cluster=cluster)
        located = dict(self.surveyed)
        located.update((caller.node_id, caller.address) for caller in self.callers())
        located.update((p.node_id, p.announced_address) for p in self.others if p.is_connected)
        addresses = self.roster.addresses(located)
        if addresses == self.addresses:
            return
        self.addresses = addresses
        self.changes.notify()
        former = {peer.address: peer for peer in self.others}
        self._others[:] = [
            former.pop(address) if address in former else self._add(address)
            for address in addresses
            if address != self.address
        ]
        for peer in former.values():
            _log.info("node_left", address=peer.address, node=peer.node_id)
            peer.drop()
            if all(other.node_id != peer.node_id for other in self.others):
                self.watch.remove(peer.node_id)

    def _add(self, address: str) -> Peer:
        peer = Peer(address, self.local, self.watch, self._allocate)
        self._tasks.add(peer.keep, may_return=True)
        return peer

    def views(self) -> list[NodeView]:
        """Return the state of every node, including this one, in the order of `addresses`."""
        about = self.local.about
        local = NodeView(
            address=about.address,
            state="self",
            node_id=about.node_id,
            zone=about.zone,
            version=about.version,
        )
        views = {local.address: local} | {peer.address: peer.view() for peer in self.others}
        return [views[address] for address in self.addresses]

    async def first_contact(self, retry_timeout_s: float) -> tuple[str, ...]:
        """At startup, wait for the first connection attempt to each peer, and return any errors that must stop this node.

        The wait ends after `retry_timeout_s`. An offline peer is not an error. A rejected handshake is an error only if no peer
        accepts this node, or if this node's drives are a clone of a running node's drives. A clone would vote under the same ID.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(retry_timeout_s):
                for peer in tuple(self.others):
                    await peer.tried.wait()
        if any(peer.expels for peer in self.others):
            return ()  # `node_management.recovery.expulsion` records this and stops the node.
        if copies := tuple(peer.refusal for peer in self.others if peer.is_copy and peer.refusal):
            return copies
        if any(peer.is_connected and not peer.objection for peer in self.others):
            return ()
        return tuple(peer.objection for peer in self.others if peer.objection)

    def _on_incoming(self, handshake: Handshake) -> None:
        self.refresh()
        for peer in self.others:
            if peer.address == handshake.address:
                peer.on_incoming()

    def _beat(self, _request: None) -> Beat:
        position = () if self.control_position is None else self.control_position()
        return Beat(self.local.clock.now(), position, self._drives_digest())

    async def _report(self, _request: None) -> DiscoveryReport:
        return self.roster.report(self.addresses)

    async def _views(self, _request: None) -> list[NodeView]:
        return self.views()
