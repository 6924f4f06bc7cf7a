"""A node's role in the managed etcd: whether it runs a member, and what it reports to the other members."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import structlog

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.etcd.client import EtcdClient
from objstore.cluster.etcd.initial_members import (
    MemberReport,
    MemberState,
    NodeAddress,
    first_members,
    initial_cluster_option,
    members_count,
    missing_members,
)
from objstore.cluster.etcd.local_member import LocalMember, MemberCredentials
from objstore.cluster.etcd.member_files import MemberFiles
from objstore.cluster.etcd.membership import member_nodes
from objstore.cluster.etcd.program import EtcdProgram, find_program
from objstore.cluster.etcd.server_pool import EtcdSettings
from objstore.cluster.etcd.zone_spread import ZoneSpread
from objstore.cluster.feature_level import mirrored_level
from objstore.cluster.live_sequence import LiveSequence
from objstore.cluster.nodes import REMOVED
from objstore.cluster.peers.credentials import etcd_client_context, etcd_pem_files
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.roster import Roster
from objstore.cluster.tolerance import read_tolerance
from objstore.config.cluster_secret import read_secret_file
from objstore.config.control_address import (
    KEY_PREFIX,
    OWN_ETCD,
    WATCH_PROBE_S,
)
from objstore.config.nodes import own_node
from objstore.config.settings import ClusterSettings
from objstore.membership.control_directory import ControlDirectory
from objstore.membership.recovery import Seat
from objstore.membership.removal import node_address
from objstore.model.errors import ControlStoreUnfit, OtherCluster, Unavailable
from objstore.model.features import ETCD_ZONES
from objstore.model.startup import StartupError
from objstore.rpc.method import Method

__all__ = ["EtcdNode", "needed_program"]

PART: Final = Method[None, MemberReport]("etcd.part", 2.0)
"""Returns the state of a node's etcd member."""
_CHECK_S: Final = 2.0

_log = structlog.get_logger("objstore.cluster")


async def needed_program(cluster: ClusterSettings, roster: Roster) -> EtcdProgram | None:
    """Return the etcd program, if it is installed and the nodes manage etcd. Call before anything is formatted.

    Raises `StartupError` if an initial member lacks it.
    """
    if cluster.control != OWN_ETCD:
        return None
    founders = () if roster.is_joining else roster.founders
    members = first_members([node_address(text) for text in founders])
    try:
        return await find_program()
    except ControlStoreUnfit as error:
        if node_address(roster.address) not in members:
            return None
        raise StartupError(str(error)) from error


class EtcdNode:
    """This node's role in the managed etcd."""

    def __init__(
        self, cluster: ClusterSettings, peers: Peers, folder: Path, *, had_part: bool
    ) -> None:
        if cluster.cluster_secret_file is None:
            raise StartupError("cluster_secret_file is missing")
        self._secrets = read_secret_file(cluster.cluster_secret_file)
        self._nodes = LiveSequence(self._current_nodes)
        self._local = node_address(own_node(cluster))
        self._is_foreign = cluster.control != OWN_ETCD
        self._peers = peers
        self._folder = folder
        self._had_part = had_part
        self._calling = etcd_client_context(self._secrets)
        self._member: LocalMember | None = None
        self.control: EtcdMirror | None = None
        self.home: ControlDirectory | None = None
        self._failure: Exception | None = None
        self._has_failed = asyncio.Event()
        peers.router.register(PART, self._respond)

    def note_failure(self, error: Exception) -> None:
        """Take note that the control store is followed no longer; where its drive has failed it goes on elsewhere."""
        _log.error("cluster_control_ended", cause=str(error))
        if self.home is not None and not isinstance(error, OtherCluster):
            self.home.leave()
        self._failure = error
        self._has_failed.set()

    async def check_cluster(self, control: EtcdMirror) -> None:
        """Refuse a start with the etcd of another cluster. One that does not answer soon is not waited for."""
        if not control.cluster:
            return
        async with asyncio.TaskGroup() as group:
            waiting = [
                group.create_task(event.wait()) for event in (control.loaded, self._has_failed)
            ]
            await asyncio.wait(waiting, timeout=_CHECK_S, return_when=asyncio.FIRST_COMPLETED)
            for task in waiting:
                task.cancel()
        if isinstance(self._failure, OtherCluster):
            raise StartupError(
                str(self._failure), next_step="set --control to the etcd of this node's cluster"
            )

    def _current_nodes(self) -> Sequence[NodeAddress]:
        """Return the founders until the cluster exists, and then the nodes that may have directories."""
        roster = self._peers.roster
        if roster.founders and not roster.knows_cluster:
            return [node_address(address) for address in roster.founders]
        gateways = roster.gateways()
        addresses = [address for address in self._peers.addresses if address not in gateways]
        return [node_address(address) for address in addresses] or [self._local]

    def etcd(self) -> EtcdSettings:
        """Return the client settings. The endpoints follow the nodes, because any of them may take a seat."""
        urls = LiveSequence(lambda: [node.client_url for node in self._nodes])
        return EtcdSettings(
            urls, key_prefix=KEY_PREFIX, tls=self._calling, watch_probe_s=WATCH_PROBE_S
        )

    def seat(self, program: EtcdProgram | None) -> Seat:
        """Return what a recovery needs to know about this node."""
        files = None if program is None else MemberFiles(self._folder / "etcd", self._local)
        return Seat(str(self._local), files, self.members_count)

    async def members_count(self) -> int:
        """Return the number of etcd members, including offline ones. Needs no quorum."""
        try:
            return len(await self.members())
        except Unavailable:
            return self._configured_size()

    def _configured_size(self) -> int:
        """Estimate the number of members from the records. A removed node may have left an even number."""
        recorded = sum(record.has_drives for record in self._peers.roster.records)
        return min(len(self._nodes), members_count(max(recorded, len(self._nodes))))

    async def members(self) -> Sequence[NodeAddress]:
        """Return the nodes that run a member. Needs no quorum. Raises `Unavailable`."""
        if self._is_foreign:
            raise Unavailable("the nodes do not manage this etcd")
        client = EtcdClient(self.etcd())
        try:
            return await member_nodes(client)
        finally:
            client.close()

    async def run_member(self, program: EtcdProgram) -> None:
        """Run the member of this node until cancelled."""
        files = etcd_pem_files(self._secrets, [self._local.host, "127.0.0.1"])
        self._member = LocalMember(
            self._folder / "etcd",
            self._nodes,
            self._local,
            program=program,
            proof=MemberCredentials(*files, self._calling),
            knowledge=self,
        )
        await self._member.run(self._remote_part)

    async def _remote_part(self, node: NodeAddress) -> MemberReport:
        for peer in self._peers.others:
            if peer.address == str(node):
                return await PART.call(peer, None)
        raise Unavailable("not a peer", peer=str(node))

    async def _respond(self, _request: None) -> MemberReport:
        if self.control is None:
            raise Unavailable("this node has not opened its control store yet")
        return await self._part()

    async def _part(self) -> MemberReport:
        standing = MemberState.MEMBER if self.has_cluster() else MemberState.BLANK
        is_serving = False
        if self._member is not None:
            standing, is_serving = self._member.part.standing, self._member.part.is_serving
        return MemberReport(
            standing,
            initial_cluster_option(self._nodes),
            await self.recoveries(),
            is_serving,
            has_program=self._member is not None,
        )

    async def missing(self) -> tuple[str, ...]:
        """Return the nodes whose etcd must serve before any one node can be lost."""
        if self._is_foreign:
            return ()
        members, serving = await self._members_and_serving()
        return tuple(map(str, missing_members(self._nodes, members, serving)))

    async def member_states(self) -> Mapping[str, bool]:
        """Return whether each member serves, by the address of its node. Empty for an external etcd."""
        members, serving = ((), ()) if self._is_foreign else await self._members_and_serving()
        return {str(member): member in serving for member in members}

    async def _members_and_serving(self) -> tuple[Sequence[NodeAddress], Sequence[NodeAddress]]:
        parts = await self.parts(list(self._nodes))
        serving = [node for node, part in parts.items() if part.is_serving]
        try:
            members = await self.members()
        except Unavailable:
            members = first_members(self._nodes)
        return members, serving

    async def zone_spread(self) -> ZoneSpread:
        """Return the zones of the nodes that may run a member. Reads only the mirror."""
        zones = {
            node_address(record.address): record.zone
            for record in self._peers.roster.records
            if record.address and record.has_drives and record.out != REMOVED
        }
        return ZoneSpread(zones, 1 if self.control is None else await read_tolerance(self.control))

    async def parts(self, nodes: Sequence[NodeAddress]) -> dict[NodeAddress, MemberReport]:
        """Return the reports of the nodes that respond."""
        parts = await asyncio.gather(*map(self._part_of, nodes))
        return {node: part for node, part in zip(nodes, parts, strict=True) if part is not None}

    async def _part_of(self, node: NodeAddress) -> MemberReport | None:
        try:
            return await (self._part() if node == self._local else self._remote_part(node))
        except Unavailable:
            return None

    # --- what its etcd has to know

    async def target_size(self) -> int:
        roster = self._peers.roster
        if not roster.knows_cluster:
            initial = first_members(self._nodes)
            return len(initial) if self._local in initial else 0
        members = await self.members()
        # A mirror that has not been loaded since the start may not show that this node was removed.
        is_current = self.control is not None and self.control.loaded.is_set()
        # A new member that stops at once, because its directory turns out to be offline, can cost etcd its quorum.
        site = None if self.home is None else self.home.site
        is_eligible = is_current and site is not None and site.drive is not None
        spread = await self.zone_spread()
        nodes = list(spread.zones) if is_eligible else []
        if self.control is None or await mirrored_level(self.control) < ETCD_ZONES.level:
            spread = ZoneSpread({})
        if not spread.target_size(self._local, members, nodes):
            return 0
        parts = await self.parts(nodes)
        candidates = [node for node, part in parts.items() if part.has_program]
        size = spread.target_size(self._local, members, candidates)
        is_move = size % 2 == 0 and self._local not in members
        are_serving = all(member in parts and parts[member].is_serving for member in members)
        return 0 if is_move and not are_serving else size

    def has_cluster(self) -> bool:
        is_mirrored = self.control is not None and bool(self.control.cluster)
        return self._had_part or is_mirrored or self._peers.roster.knows_cluster

    async def recoveries(self) -> int:
        """See `Knowledge`: of this node's copy, without etcd."""
        items = [] if self.control is None else await self.control.list(RECOVERIES_KEY)
        return int(items[0].value) if items else 0
