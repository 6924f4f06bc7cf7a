"""Gives up on nodes that do not come back: their data is made anew on the others.

A reboot is no reason to move anything, so it takes a quarter of an hour, and most of the other nodes have to say the same.
Where too few nodes would be left for as many copies there is nothing to gain, and everything stays as it is. A node that
returns after that is one like all others again: its shards are verified, and used where they are right.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import ABSENT, NodeRecord, list_nodes, record_node
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.cluster.rings import DATA_RINGS, read_rings
from objstore.drives.cluster_drives import DrivePeer
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.placement import count_domains
from objstore.replication.data_rings import open_rings

__all__ = ["MarkOutJob"]

ABSENT_S: Final = 15 * 60.0
_LOOK_S: Final = 5.0
_ANSWER_S: Final = 5.0
_AWAY: Final = frozenset({"down", "out", "unreached"})

_log = structlog.get_logger("objstore.cluster")


class MarkOutJob(Job):
    """Marks nodes out after they have been offline too long, and back in when they return."""

    name = "absence-watch"
    scope = Scope.COORDINATOR

    def __init__(
        self,
        control: ControlStore,
        peers: Sequence[DrivePeer],
        views: Callable[[], Sequence[NodeView]],
        clock: Clock,
    ) -> None:
        """Make it; `views` is what this node thinks of all."""
        super().__init__()
        self.interval_s = _LOOK_S
        self._control = control
        self._peers = peers
        self._views = views
        self._clock = clock
        self._seen_s = {peer.address: clock.monotonic_s() for peer in peers}

    async def work(self) -> JobState:
        """Look once."""
        now_s = self._clock.monotonic_s()
        states = {view.address: view.state for view in self._views()}
        for address, state in states.items():
            if state not in _AWAY:
                self._seen_s[address] = now_s
        for record in (await list_nodes(self._control)).values():
            is_away = now_s - self._seen_s.get(record.address, now_s) > ABSENT_S
            if record.out == ABSENT and states.get(record.address) == "alive":
                await self._note(record, "")
            elif is_away and not record.out and await self._may_go(record):
                await self._note(record, ABSENT)
        return JobState.IDLE

    async def _note(self, record: NodeRecord, out: str) -> None:
        def change(before: NodeRecord) -> NodeRecord:
            return msgspec.structs.replace(before, out=out)

        _log.warning("node_given_up" if out else "node_is_back", address=record.address)
        await record_node(self._control, record.node_id, change)
        await open_rings(self._control, ())

    async def _may_go(self, record: NodeRecord) -> bool:
        """Tell whether most of the others miss a node, too, and enough would be left without it."""
        rings = await read_rings(self._control, DATA_RINGS)
        newest = rings[max(rings)]
        left = [member for member in newest.members if member.node != record.node_id]
        if len(left) == len(newest.members) or count_domains(left) < newest.width:
            return False
        others = [peer for peer in self._peers if peer.address != record.address]
        answers = await asyncio.gather(*(_misses(peer.call, record.address) for peer in others))
        return 2 * sum(answers) >= len(others)


async def _misses(ask: Callable[..., Awaitable[bytes]], address: str) -> bool:
    """Tell whether another node takes one for gone; silence is no answer."""
    try:
        answer = await ask(VIEWS, deadline_s=_ANSWER_S)
    except ObjstoreError:
        return False
    views = msgspec.msgpack.decode(answer, type=list[NodeView])
    return any(view.address == address and view.state in _AWAY for view in views)
