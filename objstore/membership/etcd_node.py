"""A node's role in the managed etcd: whether it runs a member, and what it reports to the other members."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from pathlib import Path
from typing import Final

import structlog

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.etcd.initial_members import (
    MemberState,
    NodeAddress,
    Part,
    first_members,
    founding_list,
    missing_members,
)
from objstore.cluster.etcd.local_member import LocalMember, MemberProof
from objstore.cluster.etcd.member_files import MemberFiles
from objstore.cluster.etcd.members import EtcdSettings
from objstore.cluster.etcd.program import EtcdProgram, find_program
from objstore.cluster.peers.credentials import files_for, program_caller
from objstore.cluster.peers.peers import Peers
from objstore.config.cluster_secret import read_secret_file
from objstore.config.control_address import (
    KEY_PREFIX,
    OWN_ETCD,
    WATCH_PROBE_S,
)
from objstore.config.nodes import listed_nodes, own_node
from objstore.config.settings import ClusterSettings
from objstore.membership.control_directory import ControlDirectory
from objstore.membership.recovery import Seat
from objstore.membership.removal import RemovedNodes, node_address
from objstore.model.errors import ControlStoreUnfit, OtherCluster, Unavailable
from objstore.model.startup import StartupError
from objstore.rpc.method import Method

__all__ = ["EtcdNode", "needed_program"]

PART: Final = Method[None, Part]("etcd.part", 2.0)
"""Returns the state of a node's etcd member."""
_CHECK_S: Final = 2.0

_log = structlog.get_logger("objstore.cluster")


async def needed_program(cluster: ClusterSettings) -> EtcdProgram | None:
    """Return the etcd that this node runs, or may have to one day; asked before anything is formatted.

    Raises `StartupError` where one of the first nodes has none.
    """
    if cluster.control != OWN_ETCD:
        return None
    members = first_members([node_address(text) for text in listed_nodes(cluster)])
    try:
        return await find_program()
    except ControlStoreUnfit as error:
        if node_address(own_node(cluster)) not in members:
            return None
        raise StartupError(str(error)) from error


class EtcdNode:
    """This node's part in the etcd of the list."""

    def __init__(
        self, cluster: ClusterSettings, peers: Peers, folder: Path, *, had_part: bool
    ) -> None:
        if cluster.cluster_secret_file is None:
            raise StartupError("cluster_secret_file is missing")
        self._secrets = read_secret_file(cluster.cluster_secret_file)
        self._nodes = [node_address(text) for text in listed_nodes(cluster)]
        self._local = node_address(own_node(cluster))
        self._is_foreign = cluster.control != OWN_ETCD
        self._peers = {node_address(peer.address): peer for peer in peers.others}
        self._folder = folder
        self._had_part = had_part
        self._calling = program_caller(self._secrets)
        self._member: LocalMember | None = None
        self.control: EtcdMirror | None = None
        self.home: ControlDirectory | None = None
        self.removal: RemovedNodes | None = None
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
                str(self._failure), next_step="name the etcd of its own cluster with --control"
            )

    def etcd(self) -> EtcdSettings:
        """Return how the members that nodes run are reached: others of the list may have taken the place of the first."""
        urls = tuple(node.client_url for node in self._nodes)
        return EtcdSettings(
            urls, key_prefix=KEY_PREFIX, tls=self._calling, watch_probe_s=WATCH_PROBE_S
        )

    def seat(self, program: EtcdProgram | None) -> Seat:
        """Return what a recovery has to know of this node."""
        files = None if program is None else MemberFiles(self._folder / "etcd", self._local)
        return Seat(str(self._local), files, len(first_members(self._nodes)))

    async def run_member(self, program: EtcdProgram) -> None:
        """Run the member of this node until cancelled."""
        files = files_for(self._secrets, [self._local.host, "127.0.0.1"])
        self._member = LocalMember(
            self._folder / "etcd",
            self._nodes,
            self._local,
            program=program,
            proof=MemberProof(*files, self._calling),
            knowledge=self,
        )
        await self._member.run(self._remote_part)

    async def _remote_part(self, node: NodeAddress) -> Part:
        return await PART.call(self._peers[node], None)

    async def _respond(self, _request: None) -> Part:
        if self.control is None:
            raise Unavailable("this node does not know yet what it knows")
        return await self._part()

    async def _part(self) -> Part:
        standing = MemberState.MEMBER if self.has_cluster() else MemberState.BLANK
        is_serving = False
        if self._member is not None:
            standing, is_serving = self._member.part.standing, self._member.part.is_serving
        return Part(standing, founding_list(self._nodes), await self.recoveries(), is_serving)

    async def missing(self) -> tuple[str, ...]:
        """Return whose etcd does not serve, where another loss would leave no majority."""
        if self._is_foreign:
            return ()
        parts = await asyncio.gather(*map(self._part_of, self._nodes))
        serving = {
            node
            for node, part in zip(self._nodes, parts, strict=True)
            if part is not None and part.is_serving
        }
        return tuple(map(str, missing_members(self._nodes, self.removed(), serving)))

    async def _part_of(self, node: NodeAddress) -> Part | None:
        try:
            return await (self._part() if node == self._local else self._remote_part(node))
        except Unavailable:
            return None

    # --- what its etcd has to know

    def removed(self) -> Collection[NodeAddress]:
        """See `Knowledge`."""
        return () if self.removal is None else self.removal.addresses

    def has_cluster(self) -> bool:
        """See `Knowledge`: its copy says so, or its drives where that is lost."""
        return self._had_part or (self.control is not None and bool(self.control.cluster))

    async def recoveries(self) -> int:
        """See `Knowledge`: of this node's copy, without etcd."""
        items = [] if self.control is None else await self.control.list(RECOVERIES_KEY)
        return int(items[0].value) if items else 0
