"""Synchronization of the etcd mirror with its peers, so that a revocation reaches every node that serves.

Heartbeats report the position of each mirror. A node that is behind a peer fetches the changes from that peer: at once if it is
not following etcd, otherwise after `LAG_S`. If it is still behind after `BEHIND_S`, it stops serving until it has caught up. At
startup there is no such grace period. A node that cannot reach etcd also forwards its writes and lookups to a peer that can.

Mirrors are never copied across a recovery, because a node's etcd member learns from the mirror whether it is obsolete.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol

import structlog

from objstore.cluster.control.lineage import ControlDump
from objstore.cluster.control.problems import BEHIND, ETCD_UNREACHABLE, public_error
from objstore.cluster.control.store import Item
from objstore.cluster.peers.peer import BEAT
from objstore.etcd.mirror.etcd_mirror import EtcdMirror, Relay
from objstore.etcd.mirror.messages import Cursor, EtcdCall, Link, Position, Update
from objstore.model.errors import ObjstoreError, OtherCluster, Unavailable
from objstore.model.names import NodeId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import SizedMethod
from objstore.rpc.router import Router
from objstore.runtime.tasks import Pacer, TaskScope, gather

__all__ = ["FORWARD", "UPDATES", "MirrorPeer", "PeerSync", "Repairer", "await_current"]

LAG_S: Final = 1.0
"""How long a node that follows etcd waits for a change before it fetches that from a peer."""
BEHIND_S: Final = 10.0
"""How long a node keeps serving although a peer has changes that it lacks."""
_TICK_S: Final = 0.2
"""How often the peers' positions are compared while the mirror lags or does not follow etcd."""
_RETRY_S: Final = 2.0
"""The pause after a failed fetch, connection or repair."""
_FETCHES_MAX: Final = 2
"""The most fetches in flight. A second one from another peer covers one that hangs."""
_FIRST_BEAT_S: Final = 2.0
"""How long a start waits for the peers' positions."""
_POLL_S: Final = 0.02
"""The pause in the short waits for a mirror to catch up."""

UPDATES: Final = SizedMethod[Cursor, Update]("control.updates", 30.0)
"""Returns what the caller's mirror lacks."""
FORWARD: Final = SizedMethod[tuple[Cursor, EtcdCall], Item | None]("control.forward", 10.0)
"""Sends a call to etcd for a node that cannot reach it."""

_log = structlog.get_logger("objstore.control")


class MirrorPeer(RemoteNode, Protocol):
    """A peer, and the position from its last heartbeat."""

    control_position: tuple[int, ...]


class Repairer(Protocol):
    """The repair of an etcd that was rolled back. `ControlRepair` implements it."""

    @property
    def has_conflicts(self) -> bool:
        """Whether the last repair needs an operator's decision."""
        ...

    async def repair(self, mirror: ControlDump) -> bool:
        """Write the changes of a mirror back to etcd. Return whether etcd now has all of them. Raises `Unavailable`."""
        ...


@dataclass
class _Lag:
    """A position that a peer has reported and this node has not reached."""

    position: Position
    since_s: float


async def await_current(mirror: EtcdMirror) -> None:
    """Delay a start while the mirror is behind, so that the node serves requests as soon as it announces that it is ready.

    The wait is bounded, because an operator needs the node's status to find out why it stays behind.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(BEHIND_S):
            while mirror.is_behind:  # noqa: ASYNC110 - the flag has no event
                await asyncio.sleep(_POLL_S)


class PeerSync:
    """Runs a mirror, and keeps it up to date with the mirrors of its peers."""

    def __init__(
        self,
        mirror: EtcdMirror,
        peers: Sequence[MirrorPeer],
        repairer: Repairer,
        is_alive: Callable[[NodeId], bool],
    ) -> None:
        """`is_alive` is the failure detector's verdict: a peer that hangs stays connected for several seconds."""
        self._is_alive = is_alive
        self._mirror = mirror
        self._peers = peers
        self._repairer = repairer
        self._lags: dict[str, _Lag] = {}
        self._without_news: dict[str, Position] = {}
        """By address: a position that is higher than the local one, but has nothing new."""
        self._fetching: set[str] = set()
        self._retry_at_s: dict[str, float] = {}
        self._load_at_s: float | None = None
        """When a start stops waiting for etcd and uses a peer instead; None before the first comparison."""
        self._group: asyncio.TaskGroup | None = None
        mirror.find_relay = self.find_relay
        mirror.is_behind = True

    def register(self, router: Router) -> None:
        router.register(UPDATES, self._mirror.updates_after)
        router.register(FORWARD, self._execute)

    async def run(self) -> None:
        """Follow etcd and the peers until cancelled."""
        try:
            loops = TaskScope("control_task_failed").add(self._repair_own)
            loops.add(self._follow, may_return=True)
            async with loops, asyncio.TaskGroup() as self._group:
                if self._load_at_s is None:
                    await self._compare_first()
                pacer = Pacer(self._mirror.changes)
                while True:
                    self._tick()
                    await pacer.pause(
                        _TICK_S, is_quiet=self._mirror.is_following and not self._lags
                    )
        except Exception:
            self._mirror.is_behind = True  # No revocation would arrive any more.
            raise
        finally:
            self._group = None

    async def _follow(self) -> None:
        """Follow etcd until the drive fails. Another cluster's etcd goes away when its nodes get their original volumes back."""
        await self._mirror.follow()
        while isinstance(self._mirror.problem, OtherCluster):
            await asyncio.sleep(_RETRY_S)
            self._mirror.reconnect()
            await self._mirror.follow()

    async def _compare_first(self) -> None:
        """Get the positions of the peers without waiting for a heartbeat. Any lag counts as overdue."""
        beats, _ = await BEAT.broadcast(self._peers, None, timeout_s=_FIRST_BEAT_S)
        for peer, beat in beats.items():
            peer.control_position = beat.control_position
        now_s = asyncio.get_running_loop().time()
        self._note_lags(now_s - BEHIND_S)
        self._load_at_s = now_s + LAG_S

    async def poll_peers(self, changed: asyncio.Event) -> None:
        """After each change, learn that the peers have it without waiting for their heartbeats. Runs until cancelled."""

        async def poll(peer: MirrorPeer, wanted: Position) -> None:
            with suppress(ObjstoreError, TimeoutError):
                async with asyncio.timeout(_TICK_S):
                    while Position.of(peer.control_position).order < wanted.order:
                        peer.control_position = (await BEAT.call(peer, None)).control_position
                        self._mirror.changes.notify()
                        await asyncio.sleep(_POLL_S)

        while True:
            await changed.wait()
            changed.clear()
            online = [peer for peer in self._peers if self._is_online(peer)]
            await gather(poll(peer, self._mirror.position) for peer in online)

    def _tick(self) -> None:
        """Start the fetches that are due, and decide whether the mirror is so far behind that the node must not serve."""
        now_s = asyncio.get_running_loop().time()
        mirror = self._mirror
        self._note_lags(now_s)
        for peer in self._peers:
            lag = self._lags.get(peer.address)
            if lag is not None and self._is_due(lag, now_s) and self._start_fetch(peer):
                break
        if not mirror.loaded.is_set() and not self._is_waiting_for_etcd(now_s):
            relay = self._relay_peer()
            if relay is not None:
                self._start_fetch(relay)
        is_overdue = any(now_s - lag.since_s >= BEHIND_S for lag in self._lags.values())
        is_behind = is_overdue or (self._repairer.has_conflicts and not mirror.is_following)
        if is_behind and not mirror.is_behind:
            _log.error("control_mirror_behind", peers=sorted(self._lags), cause=BEHIND)
        elif mirror.is_behind and not is_behind:
            _log.info("control_mirror_current")
        mirror.is_behind = is_behind

    def _is_due(self, lag: _Lag, now_s: float) -> bool:
        """Return whether to fetch now. A fetch waits while etcd may deliver the change, or a diverged peer may repair etcd."""
        if not self._mirror.position.revision and self._is_waiting_for_etcd(now_s):
            return False  # A blank mirror takes its cluster from etcd, if that responds.
        waits = self._mirror.is_following or lag.position.link == Link.DIVERGED
        return not waits or now_s - lag.since_s >= LAG_S

    def _is_waiting_for_etcd(self, now_s: float) -> bool:
        """Return whether a starting node still gives etcd time to load the mirror, before it uses a peer."""
        return self._load_at_s is not None and now_s < self._load_at_s

    def _note_lags(self, now_s: float) -> None:
        """Record which peers have changes that the local mirror lacks. A lag keeps its start until its position is reached."""
        lags = {}
        has_source = self._mirror.is_following or self.find_relay() is not None
        for peer in self._peers:
            position = Position.of(peer.control_position)
            if not self._has_news(peer, position):
                continue
            if has_source and not self._is_online(peer):
                continue  # Changes that only an offline peer has are unavailable, so waiting for them would never end.
            earlier = self._lags.get(peer.address)
            if earlier is not None and self._has_news(peer, earlier.position):
                lags[peer.address] = earlier
            else:
                lags[peer.address] = _Lag(position, since_s=now_s)
        self._lags = lags

    def _is_online(self, peer: MirrorPeer) -> bool:
        return peer.is_connected and self._is_alive(peer.node_id)

    def _has_news(self, peer: MirrorPeer, position: Position) -> bool:
        """Return whether a peer's mirror at `position` may have changes that the local mirror lacks."""
        if not position.revision:
            return False
        fetched = self._without_news.get(peer.address, Position())
        is_diverged = position.link == Link.DIVERGED
        # A peer that has diverged since the last fetch is fetched from again, because etcd needs its changes.
        if fetched == position or (fetched.order == position.order and not is_diverged):
            return False
        local = self._mirror.position
        if not local.revision:  # While etcd is lost, a recovery must see that this mirror is blank.
            return position.link == Link.FOLLOWING
        return position.order > local.order or (is_diverged and position != local)

    def _start_fetch(self, peer: MirrorPeer) -> bool:
        """Fetch from a peer in the background. Return False if it is offline, busy, or has just failed."""
        address = peer.address
        loop = asyncio.get_running_loop()
        is_free = address not in self._fetching and len(self._fetching) < _FETCHES_MAX
        may_retry = loop.time() >= self._retry_at_s.get(address, 0.0)
        if self._group is None or not (self._is_online(peer) and is_free and may_retry):
            return False

        def finish(fetch: asyncio.Task[bool]) -> None:
            self._fetching.remove(address)
            if fetch.cancelled() or fetch.exception() or not fetch.result():
                self._retry_at_s[address] = loop.time() + _RETRY_S

        self._fetching.add(address)
        self._group.create_task(self._fetch(peer)).add_done_callback(finish)
        return True

    async def _fetch(self, peer: MirrorPeer) -> bool:
        """Bring the mirror up to date from a peer. Return whether it now has all changes that the peer had.

        If the peer has changes that etcd has lost, write them back to etcd. If it follows a newer etcd, only raise the fence.
        """
        mirror = self._mirror
        position = Position.of(peer.control_position)
        is_rebuilt = (
            mirror.position.revision != 0 and position.recoveries > mirror.position.recoveries
        )
        if is_rebuilt or mirror.awaits_rebuild:
            mirror.raise_fence(position.recoveries)
            return False
        cursor = mirror.cursor()
        try:
            update = await UPDATES.call(peer, cursor, framed_bytes_max=0)
            diverged = await mirror.apply(cursor, update)
            if diverged is not None:
                is_repaired = mirror.is_following and await self._repairer.repair(diverged)
                if not is_repaired:
                    return False
        except OtherCluster:
            self._without_news[peer.address] = position
            return False
        except ObjstoreError as error:
            _log.warning("control_updates_failed", peer=peer.address, cause=str(error))
            return False
        self._without_news[peer.address] = position
        self._lags.pop(peer.address, None)
        if position.link == Link.FOLLOWING:
            mirror.loaded.set()
        return True

    async def _repair_own(self) -> None:
        """Whenever etcd has lost changes of the local mirror, write them back. Runs until cancelled."""
        pacer = Pacer(self._mirror.changes)
        while True:
            await pacer.pause(_TICK_S, is_quiet=self._mirror.is_following)
            if self._mirror.position.link != Link.DIVERGED:
                continue
            with suppress(Unavailable):  # The repairer has logged it.
                if await self._repairer.repair(self._mirror.dump()):
                    self._mirror.reconnect()
            await asyncio.sleep(_RETRY_S)

    # --- forwarding

    def find_relay(self) -> Relay | None:
        """Return a function that sends a call through a peer, if any peer is following etcd."""
        peer = self._relay_peer()
        return None if peer is None else partial(self._forward, peer)

    def _relay_peer(self) -> MirrorPeer | None:
        """Return the most advanced online peer that follows the same etcd as the local mirror, or None."""
        local = self._mirror.position
        if not local.revision:
            return None
        positions = {peer: Position.of(peer.control_position) for peer in self._peers}
        usable = [
            peer
            for peer, position in positions.items()
            if self._is_online(peer)
            and position.link == Link.FOLLOWING
            and position.generation == local.generation
            and position.revision != 0
        ]
        return max(usable, key=lambda peer: positions[peer], default=None)

    async def _forward(self, peer: MirrorPeer, call: EtcdCall) -> Item | None:
        """Run a call on etcd through a peer. After a write, fetch the changes from that peer, so that the mirror has it."""
        try:
            item = await FORWARD.call(peer, (self._mirror.cursor(), call), framed_bytes_max=0)
        except Unavailable as error:
            if (
                "component" in error.detail
            ):  # The peer has already explained the error for a client.
                raise
            raise public_error(ETCD_UNREACHABLE) from error
        if call.operation == "get":
            return item
        if self._group is None:
            raise public_error(ETCD_UNREACHABLE)
        # The fetch is a task of its own, because cancelling the request must not interrupt a write to the mirror.
        fetch = self._group.create_task(self._fetch(peer))
        await asyncio.wait([fetch])
        if fetch.cancelled() or not fetch.result():
            raise public_error(ETCD_UNREACHABLE)
        return item

    async def _execute(self, request: tuple[Cursor, EtcdCall]) -> Item | None:
        """Run a call that a peer has forwarded. Its revisions are valid here only if both mirrors have the same history."""
        cursor, call = request
        if not self._mirror.shares_history(cursor):
            raise Unavailable("the two mirrors have different histories")
        return await self._mirror.execute(call)
