"""The automatic rebuild of etcd, after failed drives have taken the majority of its members.

With drive tolerance 2, a cluster must keep working without any two drives, but three or four nodes have only three members. The
nodes therefore run the first step of `cluster recover` themselves (`recovery`), if that cannot lose an acknowledged change:

* A change is acknowledged only when the writer's mirror has it. So every node must respond, and the newest mirror has everything.
* A node may be silent only if it is *settled*: another node has followed a working etcd since it went offline.
* The silent nodes are too few to form a quorum of the old etcd, and the others set their data aside before the new one starts.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Collection, Mapping
from contextlib import suppress
from time import monotonic
from typing import Final

import apsw
import structlog

from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.etcd.initial_members import MemberReport
from objstore.cluster.etcd.store import EtcdControlStore
from objstore.cluster.nodes import list_nodes
from objstore.cluster.peers.peers import Peers
from objstore.cluster.rings import DATA_RINGS, newest_ring
from objstore.cluster.tolerance import read_drive_tolerance
from objstore.membership.control.directory import ControlDirectory
from objstore.membership.control.etcd_node import PART, EtcdNode
from objstore.membership.control.rebuild import Recovery
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.rpc.method import Method
from objstore.tasks import until_tick

__all__ = ["EtcdRebuild", "is_rebuild_due"]

REBUILD: Final = Method[None, None]("control.rebuild", 900.0)
"""Makes the called node rebuild etcd, if it finds that necessary and safe."""
_CHECK_S: Final = 0.5
_ALERT_S: Final = 60.0
"""How long a node keeps checking etcd after its member has lost its drive, although its mirror seems connected."""
_SETTLE_S: Final = 3.0
_PROBE_S: Final = 1.0
_RETRY_S: Final = 2.0

_log = structlog.get_logger("objstore.cluster")


def is_rebuild_due(
    reports: Mapping[str, MemberReport],
    silent: Collection[str],
    members: Collection[str] | None,
    members_count: int,
) -> bool:
    """Return whether etcd has lost its quorum with its data, and can be rebuilt without a loss. Pure.

    `silent` are the nodes without a report that an operator has not taken out. `members` is None if no member can list them.
    """
    if members is None:
        if any(part.is_serving for part in reports.values()):
            return False  # That member is only slow. It may be the only voter, as after a rebuild.
        holders = [node for node, part in reports.items() if part.has_data and not part.is_joining]
    else:
        holders = [node for node in members if node in reports and reports[node].has_data]
    unreached = len(silent) if members is None else len(set(members).difference(reports))
    settled = {node for part in reports.values() for node in part.settled}
    return (
        2 * len(holders) <= members_count
        and 2 * unreached < members_count
        and settled.issuperset(silent)
        and len(silent) < len(reports)
    )


class EtcdRebuild:
    """Watches for a lost etcd on one node, and has the first node with a working drive rebuild it."""

    def __init__(
        self,
        node: EtcdNode,
        home: ControlDirectory,
        source: EtcdControlStore,
        peers: Peers,
        recovery: Recovery,
    ) -> None:
        self._node = node
        self._home = home
        self._source = source
        self._peers = peers
        self._recovery = recovery
        self._revision = sys.maxsize
        self._last_error = ""
        peers.router.register(REBUILD, self._serve)

    async def run(self) -> None:
        """Check until cancelled."""
        home = self._home
        while True:
            await asyncio.sleep(until_tick(_CHECK_S))
            is_alert = not home.control.is_following or monotonic() < home.moved_at_s + _ALERT_S
            if not (await self._is_enabled() and is_alert) or self._recovery.is_claimed:
                continue
            try:
                await self._start(await self._assess())
            except (ObjstoreError, apsw.Error) as error:
                if self._last_error != str(error):
                    self._last_error = str(error)
                    _log.warning("etcd_rebuild_failed", cause=self._last_error)
                await asyncio.sleep(_RETRY_S)

    async def settle(self) -> None:
        """Keep `EtcdNode.settled` up to date, until cancelled."""
        node, before = self._node, set[str]()
        while True:
            await asyncio.sleep(until_tick(_SETTLE_S))
            down = node.offline_peers()
            node.settled &= down
            if down <= node.settled or not self._home.control.is_rebuilt_if_lost:
                continue
            # Between two successful reads, the mirror has had time to get the last changes of these nodes.
            works = self._home.control.is_following and await self._serves()
            node.settled |= before & down if works else set()
            before = down if works else set()

    async def _is_enabled(self) -> bool:
        control = self._home.control
        with suppress(ObjstoreError, apsw.Error):  # The mirror's drive may just have failed.
            if await read_drive_tolerance(control) == 1:
                control.is_rebuilt_if_lost = False
            elif not control.is_rebuilt_if_lost:
                checked, self._revision = self._revision, await control.revision()
                is_renumbered = checked > self._revision
                if is_renumbered or control.last_change(DATA_RINGS, after_revision=checked):
                    ring = await newest_ring(control, DATA_RINGS)
                    control.is_rebuilt_if_lost = ring is not None and ring.drive_tolerance > 1
        return control.is_rebuilt_if_lost

    async def _serves(self) -> bool:
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(_PROBE_S):
                return await self._source.get(CLUSTER_KEY) is not None
        return False

    async def _assess(self) -> tuple[str, list[str]] | None:
        """Return the node that should rebuild etcd and the silent nodes, or None if no rebuild is due."""
        if await self._serves():
            return None
        responses, errors = await PART.broadcast(self._peers.others, None)
        reports = {peer.address: part for peer, part in responses.items()}
        reports[self._peers.address] = await self._node.part()
        able = sorted(node for node, part in reports.items() if part.has_drive)
        if not able:
            return None
        members, is_running = None, any(part.is_serving for part in reports.values())
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(None if is_running else _PROBE_S):
                members = [*map(str, await self._node.members())]
        count = self._node.configured_size() if members is None else len(members)
        if self._home.control.finds_etcd_empty:
            members, count = [], 1  # An interrupted rebuild has left it so.
        out = {each.address for each in (await list_nodes(self._home.control)).values() if each.out}
        silent = [peer.address for peer in errors]
        if not is_rebuild_due(reports, set(silent) - out, members, count):
            return None
        return able[0], silent

    async def _start(self, found: tuple[str, list[str]] | None) -> None:
        """Start a rebuild that is due, here or on the chosen node."""
        if found is None or self._recovery.is_claimed:
            return
        chosen, silent = found
        if chosen == self._peers.address:
            await self._recovery.rebuild(silent)
        for peer in self._peers.others:
            if peer.address == chosen:
                await REBUILD.call(peer, None)

    async def _serve(self, _request: None) -> None:
        found = await self._assess()
        if found is not None and found[0] == self._peers.address:
            await self._start(found)
