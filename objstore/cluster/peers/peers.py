"""All nodes of a cluster as one of them sees them: the door for those who call, a peer for each that is called, and verdicts."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, Self

import msgspec
import structlog

from objstore.cluster.failure_detector import DetectorSettings
from objstore.cluster.peers.bulk_service import BulkMethod, BulkService
from objstore.cluster.peers.bulk_stream import TakeBuffer, fresh_buffer
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.listener import PeerListener
from objstore.cluster.peers.liveness import LivenessMonitor
from objstore.cluster.peers.local_node import LocalNode
from objstore.cluster.peers.peer import BEAT, Beat, NodeView, Peer

__all__ = ["VIEWS", "Peers"]

VIEWS: Final = "nodes"
"""Asks a node for what `Peers.views` returns, as MessagePack."""

_USUAL: Final = DetectorSettings()
_log = structlog.get_logger("objstore.peers")


class Peers:
    """An async context manager: entered, it listens on its sockets, which it owns, and calls all others of the list."""

    def __init__(
        self,
        own: LocalNode,
        listening: Sequence[socket.socket],
        detector: DetectorSettings = _USUAL,
        take: TakeBuffer = fresh_buffer,
    ) -> None:
        """Make it; what comes over bulk connections lands in memory from `take`."""
        self.methods: dict[str, Callable[[bytes], Awaitable[bytes]]] = {
            BEAT: self._answer_beat,
            VIEWS: self._answer_views,
        }
        """What other nodes may ask for over talk connections: name -> body -> body. May get more at any time."""
        self.bulk_methods: dict[str, BulkMethod] = {}
        """The same over bulk connections."""
        self.watch = LivenessMonitor(own.clock, detector)
        self.others = tuple(
            Peer(address, own, self.watch, take)
            for address in own.about.nodes
            if address != own.about.address
        )
        self._own = own
        self._take = take
        self._listening = listening
        self._running: asyncio.Task[None] | None = None

    @property
    def address(self) -> str:
        """That of this node."""
        return self._own.about.address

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
        about = self._own.about
        own = NodeView(
            address=about.address,
            state="self",
            node_id=about.node_id,
            zone=about.zone,
            version=about.version,
        )
        views = {own.address: own} | {peer.address: peer.view() for peer in self.others}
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
        if copies := tuple(peer.refusal for peer in self.others if peer.is_copy):
            return copies
        if any(peer.is_connected and not peer.objection for peer in self.others):
            return ()
        return tuple(peer.objection for peer in self.others if peer.objection)

    async def _run(self) -> None:
        """Do everything at once until cancelled."""
        service = BulkService(self._own, self.bulk_methods, self._take)
        try:
            async with asyncio.TaskGroup() as group:
                door = PeerListener(self._listening, self._own, self.methods, service.take)
                door.on_call = self._note_call
                group.create_task(door.run())
                for peer in self.others:
                    group.create_task(peer.keep())
                group.create_task(self.watch.run())
        except Exception:
            _log.exception(
                "peers_ended"
            )  # a bug: this node is alone from here on, and serves what it has
            raise
        finally:
            await service.close()

    def _note_call(self, greeting: Handshake) -> None:
        for peer in self.others:
            if peer.address == greeting.address:
                peer.has_called()

    async def _answer_beat(self, _body: bytes) -> bytes:
        return msgspec.msgpack.encode(Beat(self._own.clock.now()))

    async def _answer_views(self, _body: bytes) -> bytes:
        return msgspec.msgpack.encode(self.views())
