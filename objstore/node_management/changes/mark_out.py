"""The mark-out job: marks a node out after `node_out_after_s` offline, so that its data is rebuilt on the others.

The delay allows for a reboot, and at least half of the other nodes must agree. A node stays in if too few would remain for the
ring's scheme. A node that returns is marked in again, and its shards are verified and reused.

A gateway holds nothing, so its record is deleted after 60 seconds offline (`objstore.node_management.changes.gateways`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from typing import Final

import msgspec
import structlog

from objstore.cluster.absences import ABSENT_NODES, Absence, AbsenceTimer
from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import ABSENT, NODES, REMOVED, NodeRecord, list_nodes, record_node
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.cluster.stored_rings import DATA_RINGS, read_rings
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.features import BASE_LEVEL
from objstore.model.instant import Clock
from objstore.placement import count_domains
from objstore.replication.data_rings import open_rings
from objstore.replication.erasure_code_choice import keep_layout
from objstore.replication.scheme import scheme_for_nodes, schemes_of
from objstore.rpc.client import RemoteNode

__all__ = ["MarkOutJob"]

GATEWAY_ABSENT_S: Final = 60.0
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
        out_after_s: float,
        *,
        are_voters_known: Callable[[], Awaitable[bool]],
    ) -> None:
        """`views` returns this node's view of all nodes. With an `out_after_s` of 0, no node is marked out."""
        super().__init__()
        self.interval_s = min(_LOOK_S, out_after_s or _LOOK_S)
        self._control = control
        self._peers = peers
        self._views = views
        self._are_voters_known = are_voters_known
        self._out_after_s = out_after_s
        self._timer = AbsenceTimer(control, ABSENT_NODES, clock, max(out_after_s, GATEWAY_ABSENT_S))

    async def work(self) -> JobState:
        views = self._views()
        records = [each for each in (await list_nodes(self._control)).values() if each.address]
        absences = await self._timer.count([one.node_id for one in records if _is_away(one, views)])
        await self._timer.save(absences)
        voters = {each.address for each in records if each.has_drives}
        for record in records:
            away_s = absences.get(record.node_id, Absence()).offline_s
            if record.out == ABSENT and _state(record, views) in {"alive", "self"}:
                await self._note(record, "")
            elif _expires(record) and away_s >= GATEWAY_ABSENT_S:
                if await self._is_confirmed(record, voters):
                    _log.info("gateway_forgotten", address=record.address)
                    await self._control.delete(NODES + record.node_id)
            elif (
                0 < self._out_after_s <= away_s
                and not record.out
                and await self._may_go(record, voters)
            ):
                await self._note(record, ABSENT)
        return JobState.IDLE

    async def _note(self, record: NodeRecord, out: str) -> None:
        def change(before: NodeRecord) -> NodeRecord:
            return msgspec.structs.replace(before, out=out)

        if not await self._are_voters_known():
            return  # The serving leases allow one change at a time. The next round tries again.
        _log.warning("node_given_up" if out else "node_is_back", address=record.address)
        await record_node(self._control, record.node_id, change)
        await open_rings(self._control, ())

    async def _may_go(self, record: NodeRecord, voters: Collection[str]) -> bool:
        """Return whether enough nodes would remain without an offline one, and its absence is confirmed."""
        rings = await read_rings(self._control, DATA_RINGS)
        newest = rings[max(rings)]
        left = [member for member in newest.members if member.node != record.node_id]
        if len(left) == len(newest.members) or not count_domains(left):
            return False
        if newest.parity:
            fits = (
                keep_layout(left, newest.goal, schemes_of(newest).large, is_strict=False)
                is not None
            )
        else:
            count = count_domains(left)
            fits = min(count, scheme_for_nodes(count, newest.tolerance).width) >= newest.width
        return fits and await self._is_confirmed(record, voters)

    async def _is_confirmed(self, record: NodeRecord, voters: Collection[str]) -> bool:
        """Return whether at least half of the other nodes with drives cannot reach a node either."""
        others = [p for p in self._peers if p.address in voters and p.address != record.address]
        results = await VIEWS.broadcast(others, None, timeout_s=_TIMEOUT_S)
        agreeing = sum(_is_away(record, views) for views in results.responses.values())
        return 2 * agreeing >= len(others)


def _state(record: NodeRecord, views: Iterable[NodeView]) -> str:
    """Return a node's state. It is unreached if another node responds at its address."""
    for view in views:
        if view.node_id == record.node_id or (not view.node_id and view.address == record.address):
            return view.state
    return "unreached"


def _is_away(record: NodeRecord, views: Iterable[NodeView]) -> bool:
    return _state(record, views) in _AWAY


def _expires(record: NodeRecord) -> bool:
    """An older gateway would not register again, and a removed one must stay removed."""
    return not record.has_drives and record.out != REMOVED and record.level > BASE_LEVEL
