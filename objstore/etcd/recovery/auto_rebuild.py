"""The automatic rebuild of etcd, after failed drives have taken the majority of its members.

With drive tolerance 2, a cluster must keep working without any two drives, but three or four nodes have only three members. A
cluster of one or two nodes has a single member, but must keep working without a drive, as a standalone server does. So each node
collects evidence while etcd is down, `rebuild_rules.decide` evaluates it, and the chosen node runs `Recovery.rebuild`.
`rebuild_rules` defines the terms *settled*, *fence* and *founder*.
"""

from __future__ import annotations

import asyncio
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
from objstore.cluster.stored_rings import DATA_RINGS, newest_ring
from objstore.cluster.tolerance import read_drive_tolerance
from objstore.drive_management.startup.plan import REPLICATED_MIN
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.node_role import MEMBER_REPORT, EtcdNode
from objstore.etcd.recovery.rebuild import Recovery
from objstore.etcd.recovery.rebuild_rules import EtcdView, Evidence, decide
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.plural import counted
from objstore.placement import Ring, active_drives, count_nodes
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime.tasks import Pacer

__all__ = ["AutoRebuild", "RebuildSetting"]

REBUILD: Final = Method[None, None]("control.rebuild", 900.0)
"""Makes the called node rebuild etcd, if it finds that necessary and safe."""
_EVIDENCE: Final = Method[None, Evidence]("control.evidence", 2.0)
"""Returns the called node's evidence for the decision on a rebuild."""
_CHECK_S: Final = 0.5
"""How often a node checks etcd during an outage. Changes to buckets and users wait until the rebuild has ended."""
_CHECK_AFTER_MOVE_S: Final = 60.0
"""How long a node keeps checking etcd after its member has lost its drive, although its mirror seems connected."""
_PROBE_S: Final = 1.0
"""How long a check waits for etcd. Without a quorum, etcd lets a request time out instead of rejecting it."""
_RETRY_S: Final = 2.0
"""The additional pause after a check or a rebuild has failed."""
_REDUNDANT_NODES_MIN: Final = 3
"""With fewer nodes than this, etcd does not survive the loss of one member."""
_WAITING_NOTICE: Final = (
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
        self._is_permanent = False
        """Whether the data ring has had drive tolerance 2. If so, no later ring changes the setting."""
        self._checked_revision: int | None = None
        """The mirror's revision at the last check of the data ring. None if the ring must be read again."""

    def is_on(self) -> bool:
        return self._is_on

    async def refresh(self, control: EtcdMirror) -> None:
        """Update the setting from the mirror. It stays as it is if the mirror cannot be read."""
        with suppress(ObjstoreError, apsw.Error):  # The mirror's drive may just have failed.
            if await read_drive_tolerance(control) == 1:
                self._is_on = False
                self._is_permanent = False
                self._checked_revision = None
            elif not self._is_permanent:
                revision = await control.revision()
                if self._may_ring_have_changed(control, revision):
                    ring = await newest_ring(control, DATA_RINGS)
                    if ring is not None:
                        self._derive_from(ring)
                self._checked_revision = revision

    def _may_ring_have_changed(self, control: EtcdMirror, revision: int) -> bool:
        """Return whether the data ring may have changed since the last check. `revision` is the mirror's current one."""
        if self._checked_revision is None:
            return True
        if revision < self._checked_revision:
            return True  # A rebuild has renumbered the revisions.
        return control.last_change(DATA_RINGS, after_revision=self._checked_revision) != 0

    def _derive_from(self, ring: Ring) -> None:
        """Turn the automatic rebuild on if the data in `ring` survives a loss of drives that etcd does not survive."""
        # One or two nodes run a single etcd member, which is lost with its drive.
        has_single_member = count_nodes(ring.members) < _REDUNDANT_NODES_MIN
        survives_a_drive = len(active_drives(ring.members)) >= REPLICATED_MIN
        self._is_permanent = ring.drive_tolerance > 1
        self._is_on = self._is_permanent or (has_single_member and survives_a_drive)


class _Settlement(NamedTuple):
    """A record of the last time that the mirror reached the revision of etcd while nodes were offline.

    It proves that the mirror has every change of those nodes. The proof for a node ends when that node responds again.
    """

    heartbeats: dict[str, int]
    """For each offline node, by ID, how many heartbeats it had responded to until then."""
    recoveries: int = 0
    """The number of the rebuild that created that etcd, or 0 for the first etcd."""
    voters: tuple[str, ...] = ()
    """The addresses of that etcd's voters. Empty if there is no settlement."""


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
        self._settlement = _Settlement({})
        self._needed: list[str] = []
        """The addresses of the nodes that a lost etcd waits for. Empty while etcd is not lost."""
        self._last_error = ""

    def register(self, router: Router) -> None:
        router.register(REBUILD, lambda _: self._check(is_requested=True))
        router.register(_EVIDENCE, lambda _: self._local_evidence())

    def notice(self) -> str:
        """Return what a lost etcd waits for, or an empty string.

        The text is served without authentication, so only the log names the nodes.
        """
        if self._control.is_following:
            return ""
        if self._recovery.is_claimed:
            return "etcd is being rebuilt from the nodes' mirrors: wait for that to end"
        if self._needed:
            return _WAITING_NOTICE.format(counted(len(self._needed), "node"))
        return ""

    async def is_possible(self) -> bool:
        """Return whether the nodes would rebuild etcd if its members lost their drives now."""
        if not self._setting.is_on():
            return False
        try:
            reports = await self._collect_evidence()
        except Unavailable:  # The drive of this node's member hangs.
            return False
        etcd = await self._view_of_etcd(reports, serving=None)
        return not decide(reports, etcd).needed

    # --- detecting a lost etcd

    async def run(self) -> None:
        """Check whether etcd must be rebuilt, whenever the mirror does not follow it. Runs until cancelled."""
        pacer = Pacer(self._control.changes)
        is_healthy = False
        while True:
            await pacer.pause(_CHECK_S, is_quiet=is_healthy)
            await self._setting.refresh(self._control)
            has_member_moved = monotonic() < self._node.home.moved_at_s + _CHECK_AFTER_MOVE_S
            is_healthy = self._control.is_following and not has_member_moved
            if is_healthy:
                self._needed = []
                continue
            try:
                await self._check()
            except (ObjstoreError, apsw.Error) as error:
                if self._last_error != str(error):
                    self._last_error = str(error)
                    _log.warning("etcd_rebuild_failed", cause=self._last_error)
                await asyncio.sleep(_RETRY_S)

    async def _check(self, *, is_requested: bool = False) -> None:
        """Decide whether etcd must be rebuilt. If so, rebuild it here, or call the node that is chosen as the founder.

        `is_requested` means that another node has chosen this one. The request is checked again, and never passed on.
        """
        if not self._setting.is_on() or self._recovery.is_claimed:
            return
        serving = await self._serving_etcd_number()
        is_current_etcd_serving = serving is not None and serving >= self._control.fence
        # A requesting node may know of a higher fence than this one.
        if is_current_etcd_serving and not is_requested:
            self._needed = []
            return
        reports = await self._collect_evidence()
        etcd = await self._view_of_etcd(reports, serving)
        decision = decide(reports, etcd)
        self._record_needed(list(decision.needed) if decision.is_lost else [])
        if decision.founder == self._peers.address and not self._recovery.is_claimed:
            await self._recovery.rebuild(reports)
        elif not is_requested:
            founders = [peer for peer in self._peers.others if peer.address == decision.founder]
            for founder in founders:
                await REBUILD.call(founder, None)

    def _record_needed(self, needed: list[str]) -> None:
        """Record the nodes that a lost etcd waits for, and log them whenever they change."""
        if needed and needed != self._needed:
            _log.error("etcd_rebuild_waits", cause=_WAITING_NOTICE.format(" and ".join(needed)))
        self._needed = needed

    async def _serving_etcd_number(self) -> int | None:
        """Return the number of the rebuild that created the etcd which serves now, or 0 for the first etcd.

        Return None if no etcd with a cluster ID serves a quorum read in time.
        """
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(_PROBE_S):
                if await self._source.get(CLUSTER_KEY) is not None:
                    recoveries = await self._source.get(RECOVERIES_KEY)
                    return 0 if recoveries is None else int(recoveries.value)
        return None

    async def _view_of_etcd(self, reports: dict[str, Evidence], serving: int | None) -> EtcdView:
        """Request the list of voters from etcd, and return it with the rest of what `decide` must know about etcd."""
        # A member that serves can list the voters even if it is slow, so the call then has its full timeout.
        is_any_member_serving = any(report.member.is_serving for report in reports.values())
        timeout_s = None if is_any_member_serving else _PROBE_S
        voters = None
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(timeout_s):
                voters = [str(member) for member in await self._node.members()]
        return EtcdView(serving=serving, voters=voters, size=self._node.configured_size())

    # --- settling offline nodes

    async def settle(self) -> None:
        """While etcd works, keep proving that the mirror has the last changes of the offline nodes. Runs until cancelled.

        The proof must exist before etcd is lost. It includes etcd's voters, so a node without a drive also keeps it up to date.
        """
        pacer = Pacer(self._control.changes)
        while True:
            has_open_drive = self._node.has_drive and self._node.home.is_open
            is_healthy = has_open_drive and not self._offline_nodes()
            await pacer.pause(_CHECK_S, is_quiet=is_healthy and not self._settlement.voters)
            if not self._setting.is_on() or not self._control.is_following:
                continue
            offline = self._offline_nodes()
            if offline or not self._node.has_drive:
                with suppress(Unavailable):
                    await self._settle_nodes(offline)
            else:
                self._settlement = _Settlement({})

    async def _settle_nodes(self, offline: set[str]) -> None:
        """Wait until the mirror has reached the revision of etcd, and record the `offline` nodes as settled.

        *Settled* means that this mirror has every change that they wrote, so a rebuild of etcd need not wait for them.
        """
        # The heartbeats are counted first, so a node that returns during the wait is not settled.
        heartbeats = {node_id: self._peers.watch.heartbeats[node_id] for node_id in offline}
        start = self._control.position
        revision = await self._source.revision()
        voters = await self._source.voters()
        await self._control.reach(start._replace(revision=revision))
        # A rebuild or a repair during the wait renumbers the revisions, and so voids the proof.
        if self._control.position.generation == start.generation:
            self._settlement = _Settlement(heartbeats, start.recoveries, voters)

    def _offline_nodes(self) -> set[str]:
        """Return the IDs of the other nodes with drives that are disconnected or down. Removed nodes do not count."""
        roster = self._peers.roster
        offline = {
            str(record.node_id)
            for record in roster.records
            if record.has_drives and record.out != REMOVED
        }
        offline.discard(roster.node_id)
        for peer in self._peers.others:
            if peer.is_connected and self._peers.watch.health(peer.node_id) < Health.DOWN:
                offline.discard(peer.node_id)
        return offline

    # --- evidence

    async def _collect_evidence(self) -> dict[str, Evidence]:
        """Return the evidence of this node and of the peers that respond, by address."""
        responses, errors = await _EVIDENCE.broadcast(self._peers.others, None)
        older_peers = [peer for peer, error in errors.items() if is_unknown_method(error)]
        local = await self._local_evidence()
        # An older release sends no evidence. Its member's report and its last heartbeat stand in for that.
        member_reports, _ = await MEMBER_REPORT.broadcast(older_peers, None)
        for peer, member in member_reports.items():
            responses[peer] = Evidence(
                node_id=peer.node_id,
                member=member,
                position=peer.control_position,
                fence=member.recoveries,
                nodes=local.nodes,
                owners=local.owners,
            )
        reports = {self._peers.address: local}
        for peer, report in responses.items():
            reports[peer.address] = report
        return reports

    async def _local_evidence(self) -> Evidence:
        """Return this node's evidence. Raises `Unavailable` if the drive of its member hangs."""
        # These two calls wait for the drive. Nothing after them waits, so the rest describes one moment.
        has_space = await self._node.home.has_space()
        member = await self._node.member_report()

        control = self._control
        heartbeats = self._peers.watch.heartbeats
        voters = self._known_voters()
        settled = []
        if voters:  # Otherwise there is no valid settlement.
            for node_id, count_at_settlement in self._settlement.heartbeats.items():
                if heartbeats[node_id] == count_at_settlement:
                    settled.append(node_id)
        later_founders = {
            founder
            for number, founder in self._recovery.founders.items()
            if number > control.position.recoveries
        }
        nodes = [
            record
            for record in (await list_nodes(control)).values()
            if record.has_drives and record.address and record.out != REMOVED
        ]
        drive_records = records_in(await control.list(DRIVES))
        return Evidence(
            node_id=self._peers.roster.node_id,
            member=member,
            position=tuple(control.position),
            fence=control.fence,
            nodes=tuple(nodes),
            owners={str(drive_id): record.node for drive_id, record in drive_records.items()},
            drives=self._node.home.found_drives,
            settled=tuple(settled),
            unsettled=tuple(node_id for node_id in heartbeats if node_id not in settled),
            voters=voters,
            founders=tuple(sorted(later_founders)),
            has_space=has_space,
            is_open=self._node.home.is_open,
        )

    def _known_voters(self) -> tuple[str, ...]:
        """Return the voters of the etcd in the mirror, according to the last settlement. Empty if there is no valid one.

        A settlement is what `_settle_nodes` records when the mirror has caught up with etcd. It stays valid through the rebuilds
        in which this process took part, but not through one that it has missed.
        """
        settlement = self._settlement
        founders = self._recovery.founders
        mirror_number = self._control.position.recoveries
        known_numbers = {settlement.recoveries, *founders.keys()}
        if mirror_number not in known_numbers or self._control.fence not in known_numbers:
            return ()
        if settlement.voters and settlement.recoveries != mirror_number:
            # A rebuilt etcd begins with its founder, the node that rebuilt it, as the only voter.
            return (founders[mirror_number],)
        return settlement.voters
