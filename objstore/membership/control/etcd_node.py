"""A node's role in the managed etcd: whether it runs a member, and what it reports to the other members."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.etcd.client import EtcdClient
from objstore.cluster.etcd.etcd_process import MemberCredentials
from objstore.cluster.etcd.initial_members import (
    MemberReport,
    MemberState,
    NodeAddress,
    first_members,
    initial_cluster_option,
    members_count,
    missing_members,
)
from objstore.cluster.etcd.local_member import LocalMember, Reports
from objstore.cluster.etcd.member_files import MemberFiles
from objstore.cluster.etcd.member_plan import MemberPlan
from objstore.cluster.etcd.membership import member_nodes, remove_abandoned_learners
from objstore.cluster.etcd.program import NO_ETCD, EtcdProgram, find_program
from objstore.cluster.etcd.server_pool import EtcdSettings
from objstore.cluster.etcd.version_check import running_versions
from objstore.cluster.failure_detector import Health
from objstore.cluster.feature_level import mirrored_level
from objstore.cluster.live_sequence import LiveSequence
from objstore.cluster.nodes import DRAINED, NEW, REMOVED, list_nodes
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
from objstore.membership.control.admission import Admission
from objstore.membership.control.directory import ControlDirectory, control_task
from objstore.membership.control.location import has_member
from objstore.membership.control.rebuild import Seat
from objstore.membership.control.removal import node_address
from objstore.membership.health.diagnosis import Problem
from objstore.model.errors import (
    ControlStoreUnfit,
    InvariantError,
    ObjstoreError,
    OtherCluster,
    Unavailable,
)
from objstore.model.features import ETCD_ZONES
from objstore.model.startup import StartupError
from objstore.rpc.method import Method

__all__ = ["ETCD_VERSIONS", "PART", "EtcdNode", "needed_program"]

PART: Final = Method[None, MemberReport]("etcd.part", 2.0)
"""Returns the state of a node's etcd member."""
ETCD_VERSIONS: Final = Method[None, dict[str, str]]("etcd.versions", 5.0)
"""Returns the etcd version of each node with directories that reports one, by address. Empty for an external etcd."""
_REACH: Final = Method[str, bool]("etcd.reach", 4.0)
"""Returns whether the called node can connect to the etcd peer port of the node at an address."""
_CHECK_S: Final = 2.0
_ADMISSION_S: Final = 30.0

_log = structlog.get_logger("objstore.cluster")


async def needed_program(
    cluster: ClusterSettings, roster: Roster, directory: Path | None
) -> EtcdProgram | None:
    """Return the etcd program, if it is installed and the nodes manage etcd. Call before anything is formatted.

    Raises `StartupError` if an initial member lacks it. But a node with a member's data in `directory` starts, and waits for it.
    """
    if cluster.control != OWN_ETCD:
        return None
    founders = () if roster.is_joining else roster.founders
    members = first_members([node_address(text) for text in founders])
    try:
        return await find_program()
    except ControlStoreUnfit as error:
        own = node_address(roster.address)
        if directory is not None and await asyncio.to_thread(has_member, directory):
            return EtcdProgram(Path("etcd"), NO_ETCD)
        if own not in members:
            return None
        other = "install etcd, or use an existing one with --control etcd://HOST:2379,HOST:2379,HOST:2379"
        raise StartupError(str(error), next_step=other) from error


class EtcdNode:
    """This node's role in the managed etcd."""

    def __init__(self, cluster: ClusterSettings, peers: Peers, *, had_part: bool) -> None:
        if cluster.cluster_secret_file is None:
            raise StartupError("cluster_secret_file is missing")
        self._secrets = read_secret_file(cluster.cluster_secret_file)
        self._nodes = LiveSequence(self._current_nodes)
        self.address = node_address(own_node(cluster))
        self._is_foreign = cluster.control != OWN_ETCD
        self._peers = peers
        self._folder = Path()
        self._is_stopped = True
        self.process = control_task(self.run_member)
        """The scope in which the member runs."""
        self.program: EtcdProgram | None = None
        self.settled: set[str] = set()
        """See `MemberReport.settled`."""
        self._had_part = had_part
        self._calling = etcd_client_context(self._secrets)
        self._member: LocalMember | None = None
        self.control: EtcdMirror | None = None
        self.home: ControlDirectory | None = None
        self._failure: Exception | None = None
        self._has_failed = asyncio.Event()
        self.admission: Admission | None = None
        """None if this node cannot run a member, and so has nothing to test."""
        peers.router.register(PART, self._respond)
        peers.router.register(ETCD_VERSIONS, self.versions)
        peers.router.register(_REACH, self._reach)

    def note_failure(self, error: Exception) -> None:
        """Take note that the control store is followed no longer; where its drive has failed it goes on elsewhere."""
        _log.error("cluster_control_ended", cause=str(error))
        if self.home is not None and not isinstance(error, OtherCluster):
            self.home.wake()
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
        return [node_address(address) for address in addresses] or [self.address]

    def etcd(self) -> EtcdSettings:
        """Return the client settings. The endpoints follow the nodes, because any of them may take a seat."""
        urls = LiveSequence(lambda: [node.client_url for node in self._nodes])
        return EtcdSettings(
            urls, key_prefix=KEY_PREFIX, tls=self._calling, watch_probe_s=WATCH_PROBE_S
        )

    def seat(self) -> Seat:
        """Return what a recovery needs to know about this node."""
        files = None if self.program is None else partial(MemberFiles, own=self.address)
        return Seat(
            str(self.address),
            files,
            self.members_count,
            lambda: self._member is not None and self._member.has_wrong_version,
        )

    async def members_count(self) -> int:
        """Return the number of etcd members, including offline ones. Needs no quorum."""
        try:
            return len(await self.members())
        except Unavailable:
            return self.configured_size()

    def configured_size(self) -> int:
        """Estimate the number of members from the records. A removed node may have left an even number."""
        records = self._peers.roster.records
        count = len(self._nodes) - sum(record.out == NEW for record in records)
        recorded = sum(record.has_drives and record.out != NEW for record in records)
        return min(count, members_count(max(recorded, count)))

    async def members(self) -> Sequence[NodeAddress]:
        """Return the nodes that run a member. Needs no quorum. Raises `Unavailable`."""
        if self._is_foreign:
            raise Unavailable("the nodes do not manage this etcd")
        client = EtcdClient(self.etcd())
        try:
            return await member_nodes(client)
        finally:
            client.close()

    @property
    def is_serving(self) -> bool:
        return self._member is not None and self._member.serving.is_set()

    def start(self, folder: Path) -> None:
        self._folder, self._is_stopped = folder, False
        self.process.begin()

    async def kill(self) -> None:
        self._is_stopped = True
        if self._member is not None and self._member.pid:
            with suppress(ProcessLookupError):
                os.kill(self._member.pid, signal.SIGKILL)
        await self.process.end()

    def set_aside(self, folder: Path) -> None:
        MemberFiles(folder, self.address).set_aside()

    async def run_member(self) -> None:
        """Run the member of this node until cancelled."""
        if self.program is None:
            raise InvariantError("a member needs a program")
        files = etcd_pem_files(self._secrets, [self.address.host, "127.0.0.1"])
        self._member = LocalMember(
            self._folder,
            self._nodes,
            self.address,
            program=self.program,
            proof=MemberCredentials(*files, self._calling),
            knowledge=self,
        )
        await self._member.run()

    async def _remote_part(self, node: NodeAddress) -> MemberReport:
        for peer in self._peers.others:
            if peer.address == str(node):
                return await PART.call(peer, None)
        raise Unavailable("not a peer", peer=str(node))

    async def _respond(self, _request: None) -> MemberReport:
        if self.control is None:
            raise Unavailable("this node has not opened its control store yet")
        return await self.part()

    async def part(self) -> MemberReport:
        recoveries = await self.recoveries()
        has_drive = self.home is not None and self.home.has_drive and self.program is not None
        settled = tuple(self.settled and self.settled & self.offline_peers())
        if self._member is not None and not self._is_stopped:
            with suppress(OSError):  # Its drive has just failed.
                part = self._member.part
                return replace(
                    part,
                    recoveries=max(recoveries, part.recoveries),
                    has_drive=has_drive and not self._member.has_wrong_version,
                    settled=settled,
                )
        standing = MemberState.MEMBER if self.has_cluster() else MemberState.BLANK
        founding = initial_cluster_option(self._nodes)
        return MemberReport(
            standing,
            founding,
            recoveries,
            is_serving=False,
            has_program=has_drive,
            version=NO_ETCD if self.program is None else self.program.version,
            has_data=False,
            has_drive=has_drive,
            settled=settled,
        )

    def offline_peers(self) -> set[str]:
        return {
            peer.address
            for peer in self._peers.others
            if not peer.is_connected or self._peers.watch.health(peer.node_id) >= Health.DOWN
        }

    async def versions(self, _request: None = None) -> dict[str, str]:
        """A node of release 0.2.0 reports no version, so its running member is asked."""
        parts = {} if self._is_foreign else await self.parts(list(self._nodes))
        older = {
            n.member_url: n for n, part in parts.items() if part.is_serving and not part.version
        }
        running = await running_versions(older, self._calling)
        found = {str(node): part.version for node, part in parts.items() if part.version}
        return found | {str(older[url]): reply.etcdserver for url, reply in running.items()}

    def notice(self) -> str:
        """Return why this node runs no member, or an empty string."""
        problem = "" if self._member is None else self._member.problem
        return problem and f"this node runs without an etcd member: {problem}"

    def explains_outage(self) -> bool:
        """Return whether something other than lost data explains why the managed etcd has no quorum."""
        is_stopped = not all(peer.is_connected for peer in self._peers.others)
        return is_stopped or bool(self.notice())

    def wake(self) -> None:
        if self._member is not None:
            self._member.wake()

    async def await_admission(self) -> None:
        """Delay the start of a new node until it is admitted, or its first attempt has failed."""
        self.wake()
        with suppress(TimeoutError):
            async with asyncio.timeout(_ADMISSION_S):
                while await self.awaits_admission() and not self.notice():  # noqa: ASYNC110
                    await asyncio.sleep(0.1)

    async def remove_abandoned_learners(self) -> None:
        """Raises `Unavailable`."""
        with closing(EtcdClient(self.etcd())) as client:
            await remove_abandoned_learners(client, self.parts)

    async def missing(self) -> tuple[str, ...]:
        """Return the nodes whose etcd must serve before any one node can be lost."""
        if self._is_foreign:
            return ()
        members, parts = await self._members_and_parts()
        plan = await self.plan()
        nodes = [node for node in self._nodes if node not in plan.idle]
        # A drained node is about to be stopped. A node of release 0.2.0 replaces its member only after that.
        if members_count(len(nodes)) > 1 and all(part.version for part in parts.values()):
            members = [member for member in members if member not in plan.drained]
        serving = [node for node, part in parts.items() if part.is_serving]
        missing = missing_members(nodes, members, serving)
        # Members are added in pairs, so a healthy node may only be waiting for one that cannot join.
        causes = [n for n in missing if n in members or not (n in parts and parts[n].has_program)]
        return tuple(map(str, causes or missing))

    async def member_states(self) -> Mapping[str, bool]:
        """Return whether each member serves, by the address of its node. Empty for an external etcd."""
        members, parts = ((), {}) if self._is_foreign else await self._members_and_parts()
        return {str(member): member in parts and parts[member].is_serving for member in members}

    async def _members_and_parts(self) -> tuple[Sequence[NodeAddress], Reports]:
        parts = dict(await self.parts(list(self._nodes)))
        for node in await self._hanging(parts):
            parts[node] = replace(parts[node], is_serving=False)
        try:
            members = await self.members()
        except Unavailable:
            members = first_members(self._nodes)
        return members, parts

    async def hanging_members(self) -> list[Problem]:
        parts = {} if self._is_foreign else await self.parts(list(self._nodes))
        text = "its etcd member runs but does not respond. If that lasts, restart the node"
        hanging = await self._hanging(parts)
        return [Problem(name="etcd-member", text=text, nodes=(str(node),)) for node in hanging]

    async def _hanging(self, parts: Reports) -> list[NodeAddress]:
        """A node only knows that its member has started and not exited."""
        serving = {node.member_url: node for node, part in parts.items() if part.is_serving}
        responding = await running_versions(serving, self._calling)
        return [node for url, node in serving.items() if url not in responding]

    async def plan(self) -> MemberPlan:
        """Return the rules for the current nodes. Reads only the mirror."""
        if self.control is None:
            return MemberPlan({})
        records = [
            r for r in (await list_nodes(self.control)).values() if r.address and r.has_drives
        ]
        present = {node_address(r.address): r for r in records if r.out != REMOVED}
        return MemberPlan(
            {node: record.zone for node, record in present.items()},
            await read_tolerance(self.control),
            idle=[node for node, record in present.items() if record.out in {NEW, DRAINED}],
            drained=[node for node, record in present.items() if record.out == DRAINED],
        )

    async def parts(self, nodes: Sequence[NodeAddress]) -> dict[NodeAddress, MemberReport]:
        """Return the reports of the nodes that respond."""
        parts = await asyncio.gather(*map(self._part_of, nodes))
        return {node: part for node, part in zip(nodes, parts, strict=True) if part is not None}

    async def _part_of(self, node: NodeAddress) -> MemberReport | None:
        try:
            return await (self.part() if node == self.address else self._remote_part(node))
        except ObjstoreError:  # A node that is shutting down may fail in any way.
            return None

    # --- what its etcd has to know

    async def target_size(self) -> int:
        roster = self._peers.roster
        if not roster.knows_cluster:
            initial = first_members(self._nodes)
            return len(initial) if self.address in initial else 0
        members, plan = await self.members(), await self.plan()
        nodes = list(plan.zones) if self._can_join() else []
        if self.control is None or await mirrored_level(self.control) < ETCD_ZONES.level:
            plan = plan._replace(zones={})
        if not plan.target_size(self.address, members, nodes):
            return 0
        parts = await self.parts(nodes)
        candidates = [n for n, part in parts.items() if part.has_program or n == self.address]
        size = plan.target_size(self.address, members, candidates)
        is_move = size % 2 == 0 and self.address not in members
        are_serving = all(member in parts and parts[member].is_serving for member in members)
        return 0 if is_move and not are_serving else size

    def _can_join(self) -> bool:
        # A mirror that has not been loaded since the start may not show that this node was removed.
        is_current = self.control is not None and self.control.loaded.is_set()
        return is_current and self.home is not None and self.home.is_open

    async def is_eligible(self) -> bool:
        plan = await self.plan()
        is_data_node = self.address in plan.zones and self.address not in plan.idle
        return self._can_join() and (is_data_node or await self.awaits_admission())

    async def awaits_admission(self) -> bool:
        return self.admission is not None and await self.admission.is_pending()

    async def admit(self) -> None:
        if self.admission is not None:
            await self.admission.finish()

    async def is_reachable(self, sources: Sequence[NodeAddress]) -> bool:
        peers = [peer for peer in self._peers.others if node_address(peer.address) in sources]
        return all((await _REACH.broadcast(peers, str(self.address))).responses.values())

    async def _reach(self, address: str) -> bool:
        node = node_address(address)
        if node not in self._nodes:
            raise Unavailable("not a peer", peer=address)
        return bool(await running_versions([node.member_url], self._calling))

    def has_cluster(self) -> bool:
        is_mirrored = self.control is not None and bool(self.control.cluster)
        return self._had_part or is_mirrored or self._peers.roster.knows_cluster

    async def recoveries(self) -> int:
        """See `Knowledge`: of this node's copy, without etcd."""
        return 0 if self.control is None else self.control.position.recoveries
