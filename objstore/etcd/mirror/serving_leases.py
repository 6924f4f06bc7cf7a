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
from objstore.etcd.mirror.sync import MirrorPeer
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
    """Release 0.2.0 also counts nodes without data. Majorities overlap only if all nodes count the same ones."""

    def __init__(self, members: tuple[NodeRecord, ...]) -> None:
        self.members = members
        self.is_mixed = any(0 < member.level < _LONG_LEASE_LEVEL for member in members)
        self.voters: dict[str, NodeRecord] = {
            m.node_id: m
            for m in members
            if (m.has_drives and m.out != REMOVED if self.is_mixed else m.is_data_node)
        }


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
        self._publish: Callable[[float], None] = lambda _end_s: None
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
        self._seen: dict[str, tuple[int, float]] = {}
        """By key: the revision of a lease in etcd, and when this node first saw it."""
        self._applying = asyncio.Lock()
        self._applied = mirror.position.generation, 0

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
        position, loop = self._mirror.newest, asyncio.get_running_loop()
        ends_s = await self._etcd_leases()
        confirmed = {self._node_id}

        def note(granted: dict[str, float]) -> None:
            for node, left_s in granted.items():
                ends_s[node] = max(ends_s.get(node, 0.0), self._now_s() + left_s)

        async def ask(peer: RemoteNode) -> None:
            node = peer.node_id
            with suppress(ObjstoreError):
                note(await CONFIRM.call(peer, tuple(position)))
                confirmed.add(node)

        note(self._outstanding())
        calls = {loop.create_task(ask(peer)) for peer in self._peers if peer.is_connected}
        try:
            await self._apply_locally()
            while True:
                end_s = max((s for node, s in ends_s.items() if node not in confirmed), default=0)
                left_s = end_s - self._now_s()
                if left_s <= 0 and (not calls or self._is_majority(confirmed)):
                    break
                if calls:
                    _, calls = await asyncio.wait(
                        calls,
                        timeout=left_s if left_s > 0 else None,
                        return_when=asyncio.FIRST_COMPLETED,
                    )
                else:
                    await asyncio.sleep(left_s)
        finally:
            await cancel_and_wait(calls)
        if self._is_majority(confirmed) or not self._mirror.is_rebuilt_if_lost():
            return
        # Exactly half suffices, unless the other half could be the majority of an earlier set.
        is_half = not self._is_majority(self._voters().keys() - confirmed)
        if not (is_half and await self.are_voters_known(confirmed)):
            raise public_error(UNCONFIRMED)

    async def are_voters_known(self, confirmed: Collection[str] = ()) -> bool:
        """Return whether most data nodes have the current node records, according to their last heartbeats."""
        items = [item for item in await self._mirror.list(NODES) if decode_node(item).has_drives]
        revision = max((item.revision for item in items), default=0)
        needed = self._mirror.position._replace(revision=revision).order
        informed = [
            p.node_id for p in self._peers if Position.of(p.control_position).order >= needed
        ]
        leaseless = [
            member.node_id for member in self._members() if 0 < member.level < _LEASE_LEVEL
        ]
        return self._is_majority({self._node_id, *confirmed, *informed, *leaseless})

    async def _confirm(self, position: tuple[int, ...]) -> dict[str, float]:
        await self._mirror.reach(Position.of(position))
        if self._mirror.fence > Position.of(position).recoveries:
            raise public_error(UNCONFIRMED)  # The rebuilt etcd may lack the change.
        granted = self._outstanding()
        await self._apply_locally()
        return granted

    def _grant(self, node_id: str) -> tuple[int, ...]:
        self._granted[node_id] = self._now_s()
        return tuple(self._mirror.newest)

    async def _forget_grant(self, node_id: str) -> None:
        self._granted.pop(node_id, None)

    def _outstanding(self) -> dict[str, float]:
        """Return the seconds left of each granted lease. The previous run of this node may have granted one to every member."""
        oldest_s = self._now_s() - timeouts.current.lease_s
        self._granted = {node: at_s for node, at_s in self._granted.items() if at_s > oldest_s}
        earlier = self._members() if self._started_s > oldest_s else ()
        granted = {str(member.node_id): self._started_s for member in earlier} | self._granted
        return {node: at_s - oldest_s for node, at_s in granted.items()}

    async def _etcd_leases(self) -> dict[str, float]:
        """Return, by node, the latest possible end of a lease from etcd: it began before this node saw its item."""
        for item in await self._mirror.list(LEASES):
            if self._seen.get(item.key, (0, 0.0))[0] != item.revision:
                self._seen[item.key] = item.revision, self._now_s()
        lease_s = timeouts.current.lease_s
        return {key.removeprefix(LEASES): at_s + lease_s for key, (_, at_s) in self._seen.items()}

    async def _apply_locally(self) -> None:
        async with self._applying:
            generation, revision = self._mirror.position.generation, await self._mirror.revision()
            if self._apply_iam is None or (generation, revision) == self._applied:
                return
            known, after = self._applied
            if generation != known or revision < after:
                await self._apply_iam(Write(IAM, RENUMBERED))
            elif changed := self._mirror.last_change(IAM, after_revision=after):
                await self._apply_iam(Write(IAM, changed))
            self._applied = generation, revision

    # --- the lease of this node

    async def renew(self, apply_iam: Propagate, publish: Callable[[float], None]) -> None:
        """Keep the lease until cancelled. `publish` passes each new expiry time to the workers.

        `apply_iam` waits until all local processes have applied an IAM change. Their other caches follow the mirror at once.
        """
        self._apply_iam, self._publish = apply_iam, publish
        pending: Counter[RemoteNode | None] = Counter()
        had_problem, position = False, Position()
        self._due_s = self._now_s()
        async with asyncio.TaskGroup() as group:
            while True:
                self._rounds += 1
                for source in self._sources():
                    if pending[source] < (1 if source is None else _PENDING_MAX):
                        pending[source] += 1
                        renewal = group.create_task(self._renew_at(source))
                        renewal.add_done_callback(partial(_release, pending, source))
                if self._is_majority({self._node_id}):
                    await self._extend(self._now_s())
                if position != self._mirror.newest:
                    position = self._mirror.newest
                    await self._etcd_leases()  # Seen early, an old item delays no change.
                await asyncio.sleep(until_tick(_ROUND_S))
                if (problem := self.problem()) and not had_problem:
                    _log.error("serving_lease_lost", cause=problem)
                had_problem = bool(problem)

    async def release(self) -> None:
        """End the lease at a shutdown, and tell the peers. `renew` must have ended."""
        self._end_s = 0.0
        self._publish(0.0)
        await _RELEASE.broadcast([peer for peer in self._peers if peer.is_connected], self._node_id)

    def _voters(self) -> dict[str, NodeRecord]:
        return self._electorate().voters

    def _electorate(self) -> _Electorate:
        if (members := tuple(self._members())) != self._last_electorate.members:
            self._last_electorate = _Electorate(members)
        return self._last_electorate

    def _is_majority(self, nodes: Collection[str]) -> bool:
        voters = self._voters()
        return 2 * len(voters.keys() & nodes) > len(voters)

    def _sources(self) -> Sequence[RemoteNode | None]:
        """Return the peers to ask in this round. None stands for etcd."""
        if self._mirror.is_behind:
            return ()  # This node could not use a grant, but every change would wait for it.
        voters = self._voters()
        peers = [peer for peer in self._peers if peer.is_connected and peer.node_id in voters]
        if self._rounds == 1:
            peers.sort(key=lambda peer: -self._received.get(peer.node_id, 0.0))
            return peers[: len(voters) // 2 + 1 - (self._node_id in voters)]
        has_etcd = self._mirror.is_following or self._mirror.find_relay() is not None
        is_catching_up = self._catching_up_count and self._rounds * _ROUND_S <= _NOT_READY_S
        is_last = self._rounds >= self._usable_s() // _ROUND_S
        return [*peers, None] if has_etcd and is_last and not is_catching_up else peers

    def _usable_s(self) -> float:
        """Return how long a renewal lasts. Any member can be a writer, so the one that waits least decides."""
        is_mixed = self._electorate().is_mixed
        return _USABLE_SHARE * (_OLD_LEASE_S if is_mixed else timeouts.current.lease_s)

    async def _renew_at(self, source: RemoteNode | None) -> None:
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
        try:
            return Position.of(await _GRANT.call(peer, self._node_id))
        except ObjstoreError as error:
            member = self._voters().get(peer.node_id)
            if is_unknown_method(error) and member is not None and member.level < _LEASE_LEVEL:
                return Position()  # The guarantee begins when the upgrade is complete.
            raise

    async def _extend(self, asked_s: float) -> None:
        await self._apply_locally()
        if (end_s := asked_s + self._usable_s()) > self._end_s:
            self._end_s, self._rounds = end_s, 0
            self._due_s = self._now_s() + self._usable_s()
            self._publish(self._end_s)


def _release(pending: Counter[RemoteNode | None], source: RemoteNode | None, _task: object) -> None:
    pending[source] -= 1
    if not pending[source]:
        pending.pop(source)
