"""The automatic rebuild of etcd, after failed drives have taken the majority of its members.

With drive tolerance 2, a cluster must keep working without any two drives, but three or four nodes have only three members. A
cluster of one or two nodes has a single member, but must keep working without a drive, as a standalone server does. So
each node collects evidence while etcd is down, `rebuild_rules.decide` judges it, and the chosen node runs `rebuild`.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from time import monotonic
from typing import Final, NamedTuple

import apsw
import structlog

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.drive_records import DRIVES, records_in
from objstore.cluster.failure_detector import Health
from objstore.cluster.nodes import REMOVED, list_nodes
from objstore.cluster.peers.peers import Peers
from objstore.cluster.rings import DATA_RINGS, newest_ring
from objstore.cluster.tolerance import read_drive_tolerance
from objstore.drive_management.startup.plan import REPLICATED_MIN
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.node_role import PART, EtcdNode
from objstore.etcd.recovery.rebuild import Recovery
from objstore.etcd.recovery.rebuild_rules import EtcdView, Evidence, decide
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.plural import counted
from objstore.placement import Ring, active_drives, count_nodes
from objstore.rpc.method import Method
from objstore.rpc.router import is_unknown_method
from objstore.runtime.tasks import Pacer

__all__ = ["AutoRebuild", "RebuildSetting"]

REBUILD: Final = Method[None, None]("control.rebuild", 900.0)
"""Makes the called node rebuild etcd, if it finds that necessary and safe."""
_EVIDENCE: Final = Method[None, Evidence]("control.evidence", 2.0)
_CHECK_S: Final = 0.5
_ALERT_S: Final = 60.0
"""How long a node keeps checking etcd after its member has lost its drive, although its mirror seems connected."""
_PROBE_S: Final = 1.0
_RETRY_S: Final = 2.0
_THREE_MEMBERS: Final = 3
"""With fewer nodes than this, etcd does not survive the loss of one member."""
_WAITS: Final = (
    "etcd has lost its majority, and is not rebuilt without {}, whose drives may have newer changes: "
    "start the nodes that are offline or have empty directories with their original drives. "
    "Only if those drives are permanently lost, run `objstore-node cluster recover`"
)

_log = structlog.get_logger("objstore.cluster")


class RebuildSetting:
    """Whether the nodes rebuild etcd by themselves. They never do if the operator has chosen drive tolerance 1.

    Otherwise they do once the data ring has drive tolerance 2, and while one or two nodes store the data on several drives.
    """

    def __init__(self) -> None:
        self._is_on = False
        self._is_lasting = False
        """The data ring has had drive tolerance 2, so no later ring changes the setting."""
        self._revision = sys.maxsize

    def is_on(self) -> bool:
        return self._is_on

    async def refresh(self, control: EtcdMirror) -> None:
        with suppress(ObjstoreError, apsw.Error):  # The mirror's drive may just have failed.
            if await read_drive_tolerance(control) == 1:
                self._is_on = self._is_lasting = False
                self._revision = sys.maxsize
            elif not self._is_lasting:
                checked, revision = self._revision, await control.revision()
                is_renumbered = checked > revision
                if is_renumbered or control.last_change(DATA_RINGS, after_revision=checked):
                    self._follow(await newest_ring(control, DATA_RINGS))
                self._revision = revision

    def _follow(self, ring: Ring | None) -> None:
        if ring is None:
            return
        is_small = count_nodes(ring.members) < _THREE_MEMBERS
        has_spare_drive = len(active_drives(ring.members)) >= REPLICATED_MIN
        self._is_lasting = ring.drive_tolerance > 1
        self._is_on = self._is_lasting or (is_small and has_spare_drive)


class _Settled(NamedTuple):
    """The last time that the mirror reached the revision of etcd while nodes were offline."""

    heartbeats: dict[str, int]
    """For each of those nodes, how often it had responded. The proof ends when it responds again."""
    recoveries: int = 0
    voters: tuple[str, ...] = ()


class AutoRebuild:
    """Watches for a lost etcd on one node. Keep `run` and `settle` running."""

    def __init__(
        self,
        node: EtcdNode,
        source: EtcdControlStore,
        peers: Peers,
        recovery: Recovery,
        setting: RebuildSetting,
    ) -> None:
        self._node = node
        self._control = node.control
        self._source = source
        self._peers = peers
        self._recovery = recovery
        self._setting = setting
        self._settled = _Settled({})
        self._needed: list[str] = []
        self._last_error = ""
        peers.router.register(REBUILD, lambda _: self._check(is_asked=True))
        peers.router.register(_EVIDENCE, lambda _: self._evidence())

    def notice(self) -> str:
        """Return what a lost etcd waits for. The text is served without authentication, so only the log names the nodes."""
        if self._control.is_following:
            return ""
        if self._recovery.is_claimed:
            return "etcd is being rebuilt from the nodes' mirrors: wait for that to end"
        return _WAITS.format(counted(len(self._needed), "node")) if self._needed else ""

    async def is_possible(self) -> bool:
        """Return whether the nodes would rebuild etcd if its members lost their drives now."""
        if not self._setting.is_on():
            return False
        try:
            reports = await self._collect()
        except Unavailable:  # The drive of this node's member hangs.
            return False
        return not decide(reports, await self._view(reports, None)).needed

    async def run(self) -> None:
        """Check until cancelled."""
        pacer, is_quiet = Pacer(self._control.changes), False
        while True:
            await pacer.pause(_CHECK_S, is_quiet=is_quiet)
            await self._setting.refresh(self._control)
            has_moved = monotonic() < self._node.home.moved_at_s + _ALERT_S
            is_quiet = self._control.is_following and not has_moved
            try:
                if is_quiet:
                    self._needed = []
                else:
                    await self._check()
            except (ObjstoreError, apsw.Error) as error:
                if self._last_error != str(error):
                    self._last_error = str(error)
                    _log.warning("etcd_rebuild_failed", cause=self._last_error)
                await asyncio.sleep(_RETRY_S)

    async def settle(self) -> None:
        """Prove that the mirror has the last changes of the offline nodes, until cancelled."""
        control, watch = self._control, self._peers.watch
        pacer = Pacer(control.changes)
        while True:
            is_whole = self._node.has_drive and self._node.home.is_open and not self._offline()
            await pacer.pause(_CHECK_S, is_quiet=is_whole and not self._settled.voters)
            if not (self._setting.is_on() and control.is_following):
                continue
            if not (offline := self._offline()) and self._node.has_drive:
                self._settled = _Settled({})
                continue
            heartbeats, before = {n: watch.heartbeats[n] for n in offline}, control.position
            with suppress(Unavailable):
                revision, voters = await self._source.revision(), await self._source.voters()
                await control.reach(before._replace(revision=revision))
                if control.position.generation == before.generation:
                    self._settled = _Settled(heartbeats, before.recoveries, voters)

    def _offline(self) -> set[str]:
        peers = self._peers
        online = {
            p.node_id
            for p in peers.others
            if p.is_connected and peers.watch.health(p.node_id) < Health.DOWN
        }
        known = {str(r.node_id) for r in peers.roster.records if r.has_drives and r.out != REMOVED}
        return known - online - {peers.roster.node_id}

    async def _evidence(self) -> Evidence:
        # These wait for the drive. All that follows is read at one moment.
        has_space, member = await self._node.home.has_space(), await self._node.part()
        control, heartbeats = self._control, self._peers.watch.heartbeats
        counts, recoveries, voters = self._settled
        founders, mirrored = self._recovery.founders, control.position.recoveries
        if not {mirrored, control.fence} <= {recoveries, *founders}:
            voters = ()
        elif voters and recoveries != mirrored:  # A rebuilt etcd begins with one voter.
            voters = (founders[mirrored],)
        settled = [node for node, count in counts.items() if voters and heartbeats[node] == count]
        records = (await list_nodes(control)).values()
        return Evidence(
            node_id=self._peers.roster.node_id,
            member=member,
            position=tuple(control.position),
            fence=control.fence,
            nodes=tuple(r for r in records if r.has_drives and r.address and r.out != REMOVED),
            owners={str(d): r.node for d, r in records_in(await control.list(DRIVES)).items()},
            drives=self._node.home.found_drives,
            settled=tuple(settled),
            unsettled=tuple(node for node in heartbeats if node not in settled),
            voters=voters,
            founders=tuple(sorted({at for number, at in founders.items() if number > mirrored})),
            has_space=has_space,
            is_open=self._node.home.is_open,
        )

    async def _collect(self) -> dict[str, Evidence]:
        """Return the evidence of the nodes that respond. That of an older release comes from its heartbeat."""
        responses, errors = await _EVIDENCE.broadcast(self._peers.others, None)
        older = [peer for peer, error in errors.items() if is_unknown_method(error)]
        own = await self._evidence()
        for peer, part in (await PART.broadcast(older, None)).responses.items():
            responses[peer] = Evidence(
                node_id=peer.node_id,
                member=part,
                position=peer.control_position,
                fence=part.recoveries,
                nodes=own.nodes,
                owners=own.owners,
            )
        return {self._peers.address: own} | {peer.address: each for peer, each in responses.items()}

    async def _serving(self) -> int | None:
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(_PROBE_S):
                if await self._source.get(CLUSTER_KEY) is not None:
                    recoveries = await self._source.get(RECOVERIES_KEY)
                    return 0 if recoveries is None else int(recoveries.value)
        return None

    async def _view(self, reports: dict[str, Evidence], serving: int | None) -> EtcdView:
        voters, is_running = None, any(each.member.is_serving for each in reports.values())
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(None if is_running else _PROBE_S):
                voters = [*map(str, await self._node.members())]
        return EtcdView(serving, voters, self._node.configured_size())

    async def _check(self, *, is_asked: bool = False) -> None:
        """Start a rebuild that is due, here or on the chosen node."""
        if not self._setting.is_on() or self._recovery.is_claimed:
            return
        serving = await self._serving()
        if serving is not None and serving >= self._control.fence and not is_asked:
            self._needed = []
            return
        reports = await self._collect()
        is_lost, needed, founder = decide(reports, await self._view(reports, serving))
        before, self._needed = self._needed, [*needed] if is_lost else []
        if self._needed not in ([], before):
            _log.error("etcd_rebuild_waits", cause=_WAITS.format(" and ".join(needed)))
        if founder == self._peers.address and not self._recovery.is_claimed:
            await self._recovery.rebuild(reports)
        elif not is_asked:
            for peer in [peer for peer in self._peers.others if peer.address == founder]:
                await REBUILD.call(peer, None)
