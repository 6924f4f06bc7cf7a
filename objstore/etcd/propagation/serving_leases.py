"""Serving leases, which make an acknowledged control store change apply on every node that serves.

A node serves only while it holds a lease. It renews the lease by asking a majority of the data nodes, itself included, for
the position of their mirrors, and counts a response only after all its processes have reached that position.

A node that has written a change asks every node to confirm it. Each confirmation also reports the leases that the confirming node
has granted. The writer responds when a majority has confirmed, and every other lease that may predate the change has expired. The
two majorities share a node, so no such lease is missed. A node that has been offline for `lease_s` holds none and delays nothing.

A node that reaches no majority renews its lease with a write to etcd. A writer sees that item in its own mirror.

A node that lags may count the previous set of data nodes. As in Raft, the majorities of two sets overlap if they differ by one
node. So nodes are marked out and in one at a time, and only when a majority knows the current set (`are_voters_known`).
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import structlog

from objstore.cluster.control.keys import IAM, LEASES
from objstore.cluster.control.lease import WAIT_S, Lease
from objstore.cluster.control.problems import (
    LATE_MAJORITY,
    NO_LEASE,
    NO_MAJORITY,
    UNCONFIRMED,
    public_error,
)
from objstore.cluster.control.propagating_store import Propagate
from objstore.cluster.control.view import RENUMBERED, Write
from objstore.cluster.nodes import NODES, REMOVED, NodeRecord, decode_node
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.mirror.messages import Position
from objstore.etcd.propagation.peer_sync import MirrorPeer
from objstore.model.errors import ObjstoreError
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime import timeouts
from objstore.runtime.tasks import cancel_and_wait, until_tick

__all__ = ["CONFIRM", "LEASES", "ServingLeases"]

_USABLE_SHARE: Final = 0.9 / 1.1
"""The holder ends its lease early, because its clock may run 10% slow and a writer's 10% fast. chrony slews by up to 8.3%."""
_OLD_LEASE_S: Final = 1.8
"""How long release 0.2.0 waits for a lease. It uses its own for 1.71 s, which `lease_s` covers."""
_LONG_LEASE_LEVEL: Final = 4
"""Releases below this feature level wait only `_OLD_LEASE_S` for a lease."""
_ROUND_S: Final = 0.5
"""After a renewal, round 1 asks the fewest peers that suffice, and later rounds ask all. The last before the expiry adds etcd."""
_PENDING_MAX: Final = 8
"""Requests for a grant in flight to one peer. A round does not wait for the last, so late responses still come in every round."""
_NOT_READY_S: Final = 3.0
"""A node is not ready if it has had no lease for this long."""
_LEASE_LEVEL: Final = 3
"""Releases below this feature level neither hold nor grant leases."""

_GRANT = Method[str, tuple[int, ...]]("control.lease", timeouts.current.lease_s, is_control=True)
"""Takes the ID of the calling node, and returns the position that it must reach."""
_RELEASE: Final = Method[str, None]("control.release", 0.5)
"""Takes the ID of a node that has stopped serving, so that no change waits for its lease."""
CONFIRM: Final = Method[tuple[int, ...], dict[str, float]]("control.confirm", 5.0)
"""Returns when the node has applied a position. The response has the seconds left of each lease that it has granted."""

_log = structlog.get_logger("objstore.control")


class _Electorate:
    """The nodes that count toward a majority: the data nodes, or all nodes with drives while one runs release 0.2.0.

    That release also counts nodes without data, and majorities overlap only if all nodes count the same ones.
    """

    def __init__(self, members: tuple[NodeRecord, ...]) -> None:
        self.members = members
        self.is_mixed = any(0 < member.level < _LONG_LEASE_LEVEL for member in members)
        if self.is_mixed:
            voters = [member for member in members if member.has_drives and member.out != REMOVED]
        else:
            voters = [member for member in members if member.is_data_node]
        self.voters: dict[str, NodeRecord] = {voter.node_id: voter for voter in voters}


class ServingLeases:
    """Renews the lease of one node, grants those of its peers, and waits for them after a change. Use it from one event loop."""

    def __init__(
        self,
        node_id: str,
        mirror: EtcdMirror,
        peers: Sequence[MirrorPeer],
        members: Callable[[], Collection[NodeRecord]],
        now_s: Callable[[], float],
    ) -> None:
        """`now_s` is a clock that the worker processes share, and that keeps counting while the machine is suspended."""
        self.lease = Lease(lambda: self._end_s, now_s)
        self._apply_iam: Propagate | None = None
        """None until `renew` runs. Until then the node has no lease, so it can confirm a change without waiting."""
        self._publish: Callable[[float], None] | None = None
        """Passes the end of the lease to the workers. None until `renew` runs, which a failed start may never reach."""
        self._node_id = node_id
        self._mirror = mirror
        self._peers = peers
        self._members = members
        self._last_electorate = _Electorate(())
        self._now_s = now_s
        self._started_s = now_s()
        self._end_s = 0.0
        self._due_s = 0.0
        """When the last renewal would end if it had not been late. Late renewals serve requests, so the node stays ready."""
        self._catching_up_count = 0
        """Grants that wait for the mirror. A lease from etcd would wait too, and give every mirror more to catch up with."""
        self._rounds = 0
        """Rounds that have begun since the last renewal."""
        self._received: dict[str, float] = {}
        """By peer: when this node asked for the last grant that counts."""
        self._granted: dict[str, float] = {}
        """By peer: when this node last granted it a lease."""
        self._etcd_lease_items: dict[str, tuple[int, float]] = {}
        """By key: the revision of a lease in etcd, and when this node first saw it."""
        self._applying = asyncio.Lock()
        self._applied = (mirror.position.generation, 0)
        """The generation and revision of the mirror up to which all local processes have applied the IAM changes."""

    def register(self, router: Router) -> None:
        router.register_immediate(_GRANT, self._grant)
        router.register(_RELEASE, self._forget_grant)
        router.register(CONFIRM, self._confirm)

    def problem(self) -> str:
        """Return why the node is not ready, or an empty string. A mirror that is behind reports that itself."""
        if self._now_s() <= self._due_s + _NOT_READY_S or self._mirror.is_behind:
            return ""
        connected = {self._node_id, *(peer.node_id for peer in self._peers if peer.is_connected)}
        return NO_LEASE + (LATE_MAJORITY if self._is_majority(connected) else NO_MAJORITY)

    # --- changes

    async def propagate(self, _write: Write) -> None:
        """Return when every node has applied all changes of the local mirror, or cannot serve without them.

        Raises `Unavailable` if so few nodes have confirmed the changes that an automatic rebuild of etcd could miss them.
        """
        position = self._mirror.newest
        loop = asyncio.get_running_loop()
        lease_ends_s = await self._etcd_leases()
        confirmed = {self._node_id}

        def record_leases(granted: dict[str, float]) -> None:
            for node, remaining_s in granted.items():
                lease_ends_s[node] = max(lease_ends_s.get(node, 0.0), self._now_s() + remaining_s)

        async def request_confirmation(peer: RemoteNode) -> None:
            node = peer.node_id
            with suppress(ObjstoreError):
                record_leases(await CONFIRM.call(peer, tuple(position)))
                confirmed.add(node)

        record_leases(self._outstanding())
        connected = [peer for peer in self._peers if peer.is_connected]
        calls = {loop.create_task(request_confirmation(peer)) for peer in connected}
        try:
            await self._apply_locally()
            while True:
                # A node that has not confirmed may serve without the changes until its lease ends.
                ends_s = [end_s for node, end_s in lease_ends_s.items() if node not in confirmed]
                wait_s = max(ends_s, default=0) - self._now_s()
                if wait_s <= 0 and (not calls or self._is_majority(confirmed)):
                    break
                if calls:
                    _, calls = await asyncio.wait(
                        calls,
                        timeout=wait_s if wait_s > 0 else None,
                        return_when=asyncio.FIRST_COMPLETED,
                    )
                else:
                    await asyncio.sleep(wait_s)
        finally:
            await cancel_and_wait(calls)
        if self._is_majority(confirmed) or not self._mirror.is_rebuilt_if_lost():
            return
        # Exactly half suffices, unless the other half could be the majority of an earlier set.
        is_half = not self._is_majority(self._voters().keys() - confirmed)
        if not (is_half and await self.are_voters_known(confirmed)):
            raise public_error(UNCONFIRMED)

    async def are_voters_known(self, confirmed: Collection[str] = ()) -> bool:
        """Return whether most data nodes have the current node records, according to their last heartbeats.

        The `confirmed` nodes are known to have them. A release without leases does not need them, and so counts too.
        """
        items = [item for item in await self._mirror.list(NODES) if decode_node(item).has_drives]
        revision = max((item.revision for item in items), default=0)
        needed = self._mirror.position._replace(revision=revision).order
        informed = [
            peer.node_id
            for peer in self._peers
            if Position.of(peer.control_position).order >= needed
        ]
        leaseless = [
            member.node_id for member in self._members() if 0 < member.level < _LEASE_LEVEL
        ]
        return self._is_majority({self._node_id, *confirmed, *informed, *leaseless})

    async def _confirm(self, position: tuple[int, ...]) -> dict[str, float]:
        """Wait until all local processes have applied a writer's `position`. Return the seconds left of each granted lease."""
        await self._mirror.reach(Position.of(position))
        if self._mirror.fence > Position.of(position).recoveries:
            raise public_error(UNCONFIRMED)  # The rebuilt etcd may lack the change.
        granted = self._outstanding()
        await self._apply_locally()
        return granted

    def _grant(self, node_id: str) -> tuple[int, ...]:
        """Grant a lease to a peer, and return the position that its mirror must reach before it uses the lease."""
        self._granted[node_id] = self._now_s()
        return tuple(self._mirror.newest)

    async def _forget_grant(self, node_id: str) -> None:
        self._granted.pop(node_id, None)

    def _outstanding(self) -> dict[str, float]:
        """Return the seconds left of each granted lease. The previous run of this node may have granted one to every member."""
        oldest_s = self._now_s() - timeouts.current.lease_s
        self._granted = {node: at_s for node, at_s in self._granted.items() if at_s > oldest_s}
        granted: dict[str, float] = {}
        if self._started_s > oldest_s:
            granted = {str(member.node_id): self._started_s for member in self._members()}
        granted.update(self._granted)
        return {node: at_s - oldest_s for node, at_s in granted.items()}

    async def _etcd_leases(self) -> dict[str, float]:
        """Return, by node, the latest possible end of a lease from etcd: it began before this node saw its item."""
        for item in await self._mirror.list(LEASES):
            known_revision, _ = self._etcd_lease_items.get(item.key, (0, 0.0))
            if known_revision != item.revision:
                self._etcd_lease_items[item.key] = item.revision, self._now_s()
        lease_s = timeouts.current.lease_s
        return {
            key.removeprefix(LEASES): at_s + lease_s
            for key, (_, at_s) in self._etcd_lease_items.items()
        }

    async def _apply_locally(self) -> None:
        """Wait until all processes of this node have applied the IAM changes that are in the mirror."""
        async with self._applying:
            generation = self._mirror.position.generation
            revision = await self._mirror.revision()
            if self._apply_iam is None or (generation, revision) == self._applied:
                return
            applied_generation, applied_revision = self._applied
            if generation != applied_generation or revision < applied_revision:
                await self._apply_iam(Write(IAM, RENUMBERED))
            else:
                last_change = self._mirror.last_change(IAM, after_revision=applied_revision)
                if last_change:
                    await self._apply_iam(Write(IAM, last_change))
            self._applied = (generation, revision)

    # --- the lease of this node

    async def renew(self, apply_iam: Propagate, publish: Callable[[float], None]) -> None:
        """Keep the lease until cancelled. `publish` passes each new expiry time to the workers.

        `apply_iam` waits until all local processes have applied an IAM change. Their other caches follow the mirror at once.
        """
        self._apply_iam = apply_iam
        self._publish = publish
        pending: Counter[RemoteNode | None] = Counter()
        had_problem = False
        position = Position()
        self._due_s = self._now_s()
        async with asyncio.TaskGroup() as group:
            while True:
                self._rounds += 1
                for source in self._sources():
                    pending_max = 1 if source is None else _PENDING_MAX
                    if pending[source] < pending_max:
                        pending[source] += 1
                        renewal = group.create_task(self._renew_at(source))
                        renewal.add_done_callback(partial(_count_finished, pending, source))
                if self._is_majority({self._node_id}):
                    await self._extend(self._now_s())
                if position != self._mirror.newest:
                    position = self._mirror.newest
                    await self._etcd_leases()  # Seen early, an old item delays no change.
                await asyncio.sleep(until_tick(_ROUND_S))
                problem = self.problem()
                if problem and not had_problem:
                    _log.error("serving_lease_lost", cause=problem)
                had_problem = bool(problem)

    async def release(self) -> None:
        """End the lease at a shutdown, and tell the peers. `renew` must have ended."""
        self._end_s = 0.0
        if self._publish is not None:
            self._publish(0.0)
        await _RELEASE.broadcast([peer for peer in self._peers if peer.is_connected], self._node_id)

    def _voters(self) -> dict[str, NodeRecord]:
        return self._electorate().voters

    def _electorate(self) -> _Electorate:
        """Return the nodes that count toward a majority. The result is cached until the node records change."""
        members = tuple(self._members())
        if members != self._last_electorate.members:
            self._last_electorate = _Electorate(members)
        return self._last_electorate

    def _is_majority(self, nodes: Collection[str]) -> bool:
        voters = self._voters()
        return 2 * len(voters.keys() & nodes) > len(voters)

    def _sources(self) -> Sequence[RemoteNode | None]:
        """Return the peers to ask for a grant in this round. None stands for etcd."""
        if self._mirror.is_behind:
            return ()  # This node could not use a grant, but every change would wait for it.
        voters = self._voters()
        peers = [peer for peer in self._peers if peer.is_connected and peer.node_id in voters]
        if self._rounds == 1:
            # Ask only as many as a majority needs, those with the latest grants first.
            needed = len(voters) // 2 + 1
            if self._node_id in voters:
                needed -= 1
            peers.sort(key=lambda peer: -self._received.get(peer.node_id, 0.0))
            return peers[:needed]
        reaches_etcd = self._mirror.is_following or self._mirror.find_relay() is not None
        is_catching_up = self._catching_up_count > 0 and self._rounds * _ROUND_S <= _NOT_READY_S
        is_about_to_expire = self._rounds >= self._usable_s() // _ROUND_S
        if reaches_etcd and is_about_to_expire and not is_catching_up:
            return [*peers, None]
        return peers

    def _usable_s(self) -> float:
        """Return how long a renewal lasts. Any member can be a writer, so the one that waits least decides."""
        is_mixed = self._electorate().is_mixed
        return _USABLE_SHARE * (_OLD_LEASE_S if is_mixed else timeouts.current.lease_s)

    async def _renew_at(self, source: RemoteNode | None) -> None:
        """Try once to renew the lease: with a grant from a peer, or with a write to etcd if `source` is None."""
        asked_s = self._now_s()
        with suppress(ObjstoreError, TimeoutError):
            if source is None:
                await self._mirror.put(LEASES + self._node_id, b"")
                await self._extend(asked_s)
                return
            node = source.node_id
            await self._catch_up(await self._position_at(source), asked_s)
            await self._count_grant(node, asked_s)

    async def _catch_up(self, position: Position, asked_s: float) -> None:
        """Wait until the mirror has reached the position of a grant. Raises `TimeoutError` `WAIT_S` after the request."""
        if self._mirror.position.order >= position.order:
            return
        self._catching_up_count += 1
        try:
            async with asyncio.timeout(asked_s + WAIT_S - self._now_s()):
                await self._mirror.reach(position)
        finally:
            self._catching_up_count -= 1

    async def _count_grant(self, node_id: str, asked_s: float) -> None:
        """Extend the lease from the oldest of the most recent grants that form a majority."""
        self._received[node_id] = max(asked_s, self._received.get(node_id, 0.0))
        granted = {self._node_id}
        for node, at_s in sorted(self._received.items(), key=lambda pair: -pair[1]):
            granted.add(node)
            if self._is_majority(granted):
                await self._extend(at_s)
                return

    async def _position_at(self, peer: RemoteNode) -> Position:
        """Request a grant from a peer, and return the position that the mirror must reach to use it."""
        try:
            return Position.of(await _GRANT.call(peer, self._node_id))
        except ObjstoreError as error:
            member = self._voters().get(peer.node_id)
            if is_unknown_method(error) and member is not None and member.level < _LEASE_LEVEL:
                return Position()  # The guarantee begins when the upgrade is complete.
            raise

    async def _extend(self, asked_s: float) -> None:
        """Apply the mirror's changes in all processes, and then extend the lease by a renewal that was requested at `asked_s`."""
        await self._apply_locally()
        end_s = asked_s + self._usable_s()
        if end_s > self._end_s:
            self._end_s = end_s
            self._rounds = 0
            self._due_s = self._now_s() + self._usable_s()
            if self._publish is not None:
                self._publish(end_s)


def _count_finished(
    pending: Counter[RemoteNode | None], source: RemoteNode | None, _task: object
) -> None:
    """Lower the number of requests in flight to `source`, after one has ended."""
    pending[source] -= 1
    if not pending[source]:
        pending.pop(source)
