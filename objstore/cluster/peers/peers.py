"""The cluster as one node sees it: the peer listener, a `Peer` for every other node, and the failure detector."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, Self

import structlog

from objstore.cluster.failure_detector import DetectorSettings
from objstore.cluster.peers.bulk_service import BulkService
from objstore.cluster.peers.bulk_stream import TakeBuffer, fresh_buffer
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.listener import PeerListener
from objstore.cluster.peers.liveness import LivenessMonitor
from objstore.cluster.peers.local_node import LocalNode
from objstore.cluster.peers.peer import BEAT, Beat, NodeView, Peer
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["VIEWS", "Peers"]

VIEWS: Final = Method[None, list[NodeView]]("nodes", 10.0)
"""Returns a node's `Peers.views`."""

_USUAL: Final = DetectorSettings()
_log = structlog.get_logger("objstore.peers")


class Peers:
    """An async context manager: entered, it listens on its sockets, which it owns, and calls all others of the list."""

    def __init__(
        self,
        local: LocalNode,
        listening: Sequence[socket.socket],
        detector: DetectorSettings = _USUAL,
        take: TakeBuffer = fresh_buffer,
    ) -> None:
        """Make it; what comes over bulk connections lands in memory from `take`."""
        self.router = Router()
        """The methods that other nodes and the command line can call."""
        self.router.register(BEAT, self._beat)
        self.router.register(VIEWS, self._views)
        self.watch = LivenessMonitor(local.clock, detector)
        self.others: Sequence[Peer] = [
            Peer(address, local, self.watch, take)
            for address in local.about.nodes
            if address != local.about.address
        ]
        """Changes in place when nodes join or leave: keep the reference, and iterate over a copy across an `await`."""
        self.control_position: Callable[[], tuple[int, ...]] = tuple
        """Returns what heartbeats report about the local control-store mirror."""
        self.expelled = local.expelled
        """See `LocalNode`. Adding a node ID also ends that node's open connections."""
        self._local = local
        self._take = take
        self._listening = listening
        self._running: asyncio.Task[None] | None = None

    @property
    def address(self) -> str:
        """That of this node."""
        return self._local.about.address

    async def __aenter__(self) -> Self:
        self._running = asyncio.get_running_loop().create_task(self._run())
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait([self._running])
        for listening in self._listening:
            listening.close()

    def views(self) -> list[NodeView]:
        """Return what is known of all nodes of the list, in its order, this one included."""
        about = self._local.about
        local = NodeView(
            address=about.address,
            state="self",
            node_id=about.node_id,
            zone=about.zone,
            version=about.version,
        )
        views = {local.address: local} | {peer.address: peer.view() for peer in self.others}
        return [views[address] for address in about.nodes]

    async def first_contact(self, retry_timeout_s: float) -> tuple[str, ...]:
        """Call all others once, for so long at most; return why this node must not go on.

        One node that agrees is enough: what a third one has to object is its own trouble. Nobody there is no objection either.
        A copy of a node that runs is one too many whoever agrees: both would promise and forget under one name.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(retry_timeout_s):
                for peer in self.others:
                    await peer.tried.wait()
        if any(peer.expels for peer in self.others):
            return ()  # `membership.expulsion` records this and stops the node.
        if copies := tuple(peer.refusal for peer in self.others if peer.is_copy):
            return copies
        if any(peer.is_connected and not peer.objection for peer in self.others):
            return ()
        return tuple(peer.objection for peer in self.others if peer.objection)

    async def _run(self) -> None:
        """Do everything at once until cancelled."""
        service = BulkService(self._local, self.router, self._take)
        try:
            async with asyncio.TaskGroup() as group:
                listener = PeerListener(self._listening, self._local, self.router, service.take)
                listener.on_call = self._note_call
                group.create_task(listener.run())
                for peer in self.others:
                    group.create_task(peer.keep())
                group.create_task(self.watch.run())
        except Exception:  # noqa: BLE001 - a bug: the node is isolated from here on, and serves what it has
            _log.exception("peers_ended")
        finally:
            await service.close()

    def _note_call(self, handshake: Handshake) -> None:
        for peer in self.others:
            if peer.address == handshake.address:
                peer.has_called()

    async def _beat(self, _request: None) -> Beat:
        return Beat(self._local.clock.now(), self.control_position())

    async def _views(self, _request: None) -> list[NodeView]:
        return self.views()
