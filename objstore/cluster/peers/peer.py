"""The link to one other node: maintains the RPC connection, sends two heartbeats per second, and records connection errors."""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
import structlog

from objstore.cluster.peers.bulk_pool import BulkPool, BulkResponse
from objstore.cluster.peers.bulk_stream import Allocator
from objstore.cluster.peers.dial import Dialed, dial
from objstore.cluster.peers.handshake import CLOCK_ALARM_MS, ClockReading, Handshake, lists_differ
from objstore.cluster.peers.liveness import LivenessMonitor
from objstore.cluster.peers.local_node import HandshakeRejected, LocalNode
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.instant import Instant
from objstore.model.names import NodeId
from objstore.rpc.client import Buffer
from objstore.rpc.framed_transport import FramedConnection
from objstore.rpc.method import CONTROL_METHODS, Method
from objstore.runtime.tasks import QUIET_S, until_tick, wait_for_event

__all__ = ["BEAT", "Beat", "NodeView", "Peer", "explain"]

_BEAT_S: Final = 0.5
_SILENT_S: Final = 10.0
"""The timeout for a heartbeat response. The peer is then redialed, because a new connection may take a working network route."""
_PAUSE_FIRST_S: Final = 0.1
_PAUSE_MAX_S: Final = 1.0
_REJECTED_PAUSE_S: Final = 2.0
"""The delay before redialing after a rejected handshake. It exceeds the usual delay because an operator must fix the cause."""

_log = structlog.get_logger("objstore.peers")


class Beat(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response to a heartbeat."""

    clock: Instant
    control_position: tuple[int, ...] = ()
    """How up to date the responding node's etcd mirror is, as an `etcd.mirror.messages.Position`. Older releases omit it."""
    drives_digest: int = 0
    """Changes with the node's list of drives, so that peers need not poll that list. Older releases omit it."""


BEAT: Final = Method[None, Beat]("beat", _SILENT_S, is_control=True)


class NodeView(msgspec.Struct, frozen=True, kw_only=True):
    """The status of one cluster node, as seen by the node that answers the status request."""

    address: str
    state: str
    """The node's health as the reporting node sees it: `alive`, `suspect`, `down` or `out`.

    It can also be `self` (the reporting node), `refused` (the handshake was rejected) or `unreached` (never connected).
    """
    node_id: str = ""
    zone: str = ""
    version: str = ""
    clock_ahead_ms: int = 0
    """How far the described node's clock is ahead of the reporting node's. 0 if network delay could explain the difference."""
    problem: str = ""
    """A problem that needs an operator's attention, or empty."""


class Peer:
    """The RPC and bulk connections to one other node. They are usable only while the `keep` method is running."""

    def __init__(
        self, address: str, local: LocalNode, watch: LivenessMonitor, take: Allocator
    ) -> None:
        self.address = address
        self.tried = asyncio.Event()
        """Set when the first connection attempt has succeeded or failed."""
        self.refusal = ""
        """Why the handshake was rejected. Empty if the peer is connected or unreachable."""
        self.is_copy = False
        """Whether the handshake was rejected for cloned drives: this node's drives are a copy of the peer's, or the reverse."""
        self.expels = False
        """Whether the peer has reported that the `cluster recover` command declared this node permanently lost."""
        self.control_position: tuple[int, ...] = ()
        """How up to date the peer's local copy of etcd is: the `Position` tuple from its last heartbeat response."""
        self.may_rest = False
        """Set in a worker while its main process hears from the peer. An unused connection then needs few heartbeats."""
        self._is_used = False
        self._resting: asyncio.Timeout | None = None
        self._local = local
        self._liveness = watch
        self._handshake: Handshake | None = None
        self._connection: FramedConnection | None = None
        self._problem = ""
        self._ahead_ms = 0
        self._is_dropped = False
        self._redial = asyncio.Event()
        self._new_pool = partial(BulkPool, address, local, take, expected=lambda: self.node_id)
        self._bulk, self._control_bulk = self._new_pool(), self._new_pool()
        """Large batches of log entries have their own connections, so that they do not wait behind shards."""

    @property
    def node_id(self) -> NodeId:
        """The node ID from the peer's last handshake, or empty if the peer has never been connected."""
        return NodeId("" if self._handshake is None else self._handshake.node_id)

    @property
    def announced_address(self) -> str:
        """The `--peer-address` that the peer sent in its last handshake. It can differ from the address that was dialed."""
        return "" if self._handshake is None else self._handshake.address

    @property
    def objection(self) -> str:
        """The configuration conflict with this peer that should stop this node from starting, or an empty string.

        A conflict is a rejected handshake or an incompatible `--join` list.
        """
        if self.refusal or self._handshake is None:
            return self.refusal
        return lists_differ(self._local.about, self._handshake)

    @property
    def is_connected(self) -> bool:
        return self._connection is not None

    def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> Awaitable[bytes]:
        """Send an RPC request. Raises `Unavailable` immediately if the peer is not connected."""
        if self._connection is None:
            raise Unavailable("not connected; nothing was sent", peer=self.address)
        self.wake()
        return self._connection.call(method, body, deadline_s=deadline_s)

    def send(self, method: str, body: bytes) -> None:
        """Send an RPC request that gets no response. It is dropped if the peer is not connected."""
        if self._connection is not None:
            self._connection.send(method, body)

    def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> Awaitable[BulkResponse]:
        """Send a request over a bulk connection. Use this instead of `call` if the request or its response is large."""
        self.wake()
        pool = self._control_bulk if method in CONTROL_METHODS else self._bulk
        return pool.exchange(method, body, payload, deadline_s=deadline_s)

    def wake(self) -> None:
        """Send the next heartbeat at its usual time, or at once if that has passed."""
        self._is_used, resting, self._resting = True, self._resting, None
        if resting is not None and not resting.expired():
            resting.reschedule(0)

    def on_incoming(self) -> None:
        """Record that the peer has connected to this node. The peer is evidently up, so stop waiting to redial it."""
        self._redial.set()

    def view(self) -> NodeView:
        handshake = self._handshake or Handshake()
        state = self._liveness.health(self.node_id).name.lower() if self._handshake else "unreached"
        if self.refusal:
            state = "refused"
        return NodeView(
            address=self.address,
            state=state,
            node_id=handshake.node_id,
            zone=handshake.zone,
            version=handshake.version,
            clock_ahead_ms=self._ahead_ms,
            problem=self.refusal or self._problem or self.objection,
        )

    def drop(self) -> None:
        """Disconnect from the peer permanently, and make the `keep` coroutine return."""
        self._is_dropped = True
        self._redial.set()
        if self._connection is not None:
            self._connection.close()

    async def keep(self) -> None:
        """Keep the RPC connection to the peer open, redialing after failures, until `drop` is called or the task is cancelled."""
        pause_s = _PAUSE_FIRST_S
        if self.tried.is_set():  # This is a restart, and the last run has closed the pools.
            self._bulk, self._control_bulk = self._new_pool(), self._new_pool()
        try:
            while not self._is_dropped:
                self._redial.clear()
                try:
                    async with dial(self.address, self._local) as dialed:
                        pause_s = 0.0
                        await self._send_heartbeats(dialed)
                except HandshakeRejected as refusal:
                    self.is_copy, self.expels = refusal.is_copy, refusal.is_expelled
                    self._on_rejected(str(refusal))
                except (OSError, ObjstoreError) as error:
                    self._on_dial_failed(error)
                finally:
                    self._connection = None
                    self.tried.set()
                    self._liveness.changes.notify()
                await self._pause(_REJECTED_PAUSE_S if self.refusal else pause_s)
                pause_s = min(max(2 * pause_s, _PAUSE_FIRST_S), _PAUSE_MAX_S)
        finally:
            self.tried.set()
            await asyncio.gather(self._bulk.close(), self._control_bulk.close())

    async def _pause(self, pause_s: float) -> None:
        """Sleep before redialing, but wake early if the peer connects to this node."""
        await wait_for_event(self._redial, pause_s * random.uniform(0.8, 1.2))  # noqa: S311 - jitter

    # --- connection events

    async def _send_heartbeats(self, dialed: Dialed) -> None:
        """Send heartbeats until the connection ends. Raises `Unavailable` if one gets no response."""
        if self._is_dropped:
            return
        self._on_connected(dialed.handshake)
        self._read_clock(dialed.reading)
        connection = self._connection = dialed.connection
        self.tried.set()
        clock, digests = self._local.clock, self._liveness.drive_digests
        self._liveness.changes.notify()
        while not connection.closed.is_set():
            self._is_used = False
            sent_at, started_s = clock.now(), clock.monotonic_s()
            beat = await BEAT.call(connection, None)
            took_s = clock.monotonic_s() - started_s
            # If the remote node changed its address, the `Peer` for the old address may have removed it from the monitor.
            self._liveness.add(self.node_id)
            self._liveness.record_heartbeat(self.node_id, took_s * 1000)
            news = beat.control_position, beat.drives_digest
            if news != (self.control_position, digests.get(self.node_id)):
                self.control_position, digests[self.node_id] = news
                self._liveness.changes.notify()
            self._read_clock(ClockReading(sent_at, clock.now(), beat.clock))
            await wait_for_event(connection.closed, until_tick(_BEAT_S) if took_s < _BEAT_S else 0)
            if self.may_rest and not self._is_used:
                await self._rest(connection)

    async def _rest(self, connection: FramedConnection) -> None:
        try:
            with suppress(TimeoutError), self._liveness.resting(self.node_id):
                async with asyncio.timeout(until_tick(QUIET_S)) as self._resting:
                    await connection.closed.wait()
        finally:
            self._resting = None

    def _on_connected(self, handshake: Handshake) -> None:
        if self.node_id != handshake.node_id:
            self._liveness.remove(self.node_id)
            self._liveness.add(NodeId(handshake.node_id))
        self._handshake = handshake
        self.refusal = self._problem = ""
        self._liveness.record_heartbeat(self.node_id)
        _log.info("node_connected", address=self.address, node=self.node_id)
        if self.objection:
            _log.warning("node_has_another_list", address=self.address, cause=self.objection)

    def _read_clock(self, reading: ClockReading) -> None:
        is_new = abs(self._ahead_ms) < CLOCK_ALARM_MS <= abs(reading.ahead_ms)
        self._ahead_ms = reading.ahead_ms
        if is_new:
            _log.warning("node_clock_differs", address=self.address, ahead_ms=reading.ahead_ms)

    def _on_rejected(self, reason: str) -> None:
        if reason != self.refusal:
            _log.error("node_refused", address=self.address, cause=reason)
        self.refusal = reason

    def _on_dial_failed(self, error: Exception) -> None:
        if isinstance(error, ConnectionRefusedError):
            self._liveness.refused(self.node_id)
        self.refusal = ""
        self._problem = explain(error)


def explain(error: Exception) -> str:
    """Return the likely cause of a failed connection attempt."""
    match error:
        case ConnectionRefusedError():
            return (
                "connection refused: its server is not running, or uses a different --peer-address"
            )
        case socket.gaierror():
            return (
                "its name does not resolve here: check DNS, /etc/hosts and the spelling in --join"
            )
        case TimeoutError():
            return "no response: the machine is off, the address is wrong, or a firewall blocks the port"
    return str(error) or repr(error)
