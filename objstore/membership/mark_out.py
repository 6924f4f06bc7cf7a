"""The mark-out job: marks a node out after 15 minutes offline, so that its data is rebuilt on the others.

The delay allows for a reboot, and at least half of the other nodes must agree. A node stays in if too few would remain for the
ring's width. A node that returns is marked in again, and its shards are verified and reused.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import ABSENT, NodeRecord, list_nodes, record_node
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.cluster.rings import DATA_RINGS, read_rings
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.instant import Clock
from objstore.placement import count_domains
from objstore.replication.data_rings import open_rings
from objstore.rpc.client import RemoteNode

__all__ = ["MarkOutJob"]

ABSENT_S: Final = 15 * 60.0
_LOOK_S: Final = 5.0
_TIMEOUT_S: Final = 5.0
_AWAY: Final = frozenset({"down", "out", "unreached"})

_log = structlog.get_logger("objstore.cluster")


class MarkOutJob(Job):
    """Marks nodes out after they have been offline too long, and back in when they return."""

    name = "absence-watch"
    scope = Scope.COORDINATOR

    def __init__(
        self,
        control: ControlStore,
        peers: Sequence[RemoteNode],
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
        results = await VIEWS.broadcast(others, None, timeout_s=_TIMEOUT_S)
        agreeing = sum(
            any(view.address == record.address and view.state in _AWAY for view in views)
            for views in results.responses.values()
        )
        return 2 * agreeing >= len(others)
