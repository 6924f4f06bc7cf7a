"""A node's role in the managed etcd: whether it runs a member, and what it reports to the other members."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.feature_level import mirrored_level
from objstore.cluster.live_sequence import LiveSequence
from objstore.cluster.nodes import DRAINED, NEW, REMOVED, list_nodes
from objstore.cluster.peers.credentials import etcd_client_context, etcd_pem_files
from objstore.cluster.peers.handshake import OTHER_CLUSTER
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.roster import Roster
from objstore.cluster.peers.secret import ClusterSecret
from objstore.cluster.tolerance import read_tolerance
from objstore.config.control_address import (
    KEY_PREFIX,
    OWN_ETCD,
    WATCH_PROBE_S,
    EtcdSettings,
)
from objstore.config.nodes import members_count
from objstore.config.settings import ClusterSettings
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.etcd.admission import Admission
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import member_nodes, remove_abandoned_learners
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.initial_members import (
    MemberReport,
    MemberState,
    NodeAddress,
    first_members,
    initial_cluster_option,
    missing_members,
)
from objstore.etcd.member.files import MemberFiles
from objstore.etcd.member.local_member import LocalMember, Reports
from objstore.etcd.member.plan import MemberPlan
from objstore.etcd.member.ports import MemberPorts
from objstore.etcd.member.process import MemberCredentials
from objstore.etcd.member.program import NO_ETCD, EtcdProgram, find_program
from objstore.etcd.member.version_check import running_versions
from objstore.etcd.mirror.directory import ControlDirectory, Member, control_task
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.mirror.location import ControlLocation, has_member, unless_hung
from objstore.etcd.removal import node_address
from objstore.health.diagnosis import Problem
from objstore.model.errors import (
    ControlStoreUnfit,
    InvariantError,
    ObjstoreError,
    Unavailable,
)
from objstore.model.features import ETCD_ZONES
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.rpc.method import Method

__all__ = ["ETCD_VERSIONS", "PART", "EtcdNode", "NodeSetup", "managed_etcd", "needed_program"]

PART: Final = Method[None, MemberReport]("etcd.part", 2.0)
"""Returns the state of a node's etcd member."""
ETCD_VERSIONS: Final = Method[None, dict[str, str]]("etcd.versions", 5.0)
"""Returns the etcd version of each node with directories that reports one, by address. Empty for an external etcd."""
_REACH: Final = Method[str, bool]("etcd.reach", 4.0)
"""Returns whether the called node can connect to the etcd peer port of the node at an address."""
_ADMISSION_S: Final = 30.0
_DAMAGED: Final = (
    "etcd keeps exiting, so its data seems damaged: see `etcd_ended` in the log. The member is replaced when the others have a "
    "majority. If most members are damaged, run `objstore-node cluster recover`"
)
_FOREIGN: Final = (
    "nodes of another cluster run at this cluster's addresses, and `objstore-node cluster status` lists them as refused. "
    "Stop the nodes that were started on empty or wrong volumes, and mount their original drives"
)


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
        if directory is not None and await asyncio.to_thread(
            unless_hung, has_member, directory, default=True
        ):
            return EtcdProgram(Path("etcd"), NO_ETCD)
        if own not in members:
            return None
        other = "install etcd, or use an existing one with --control etcd://HOST:2379,HOST:2379,HOST:2379"
        raise StartupError(str(error), next_step=other) from error


def managed_etcd(peers: Peers, secrets: Sequence[ClusterSecret]) -> EtcdSettings:
    """Return the client settings. The endpoints follow the nodes, because any of them may run a member."""

    def urls() -> list[str]:
        nodes, foreign = _current_nodes(peers), _foreign_nodes(peers)
        return [node.client_url for node in [n for n in nodes if n not in foreign] or nodes]

    tls = etcd_client_context(secrets)
    return EtcdSettings(LiveSequence(urls), KEY_PREFIX, tls=tls, watch_probe_s=WATCH_PROBE_S)


def _foreign_nodes(peers: Peers) -> list[NodeAddress]:
    return [node_address(peer.address) for peer in peers.others if OTHER_CLUSTER in peer.refusal]


def _current_nodes(peers: Peers) -> Sequence[NodeAddress]:
    """Return the founders until the cluster exists, and then the nodes that may have directories."""
    roster = peers.roster
    if roster.founders and not roster.knows_cluster:
        return [node_address(address) for address in roster.founders]
    gateways = roster.gateways()
    addresses = [address for address in peers.addresses if address not in gateways]
    return [node_address(address) for address in addresses or [roster.address]]


class NodeSetup(NamedTuple):
    """What a starting node has found out before it opens its control store."""

    secrets: Sequence[ClusterSecret]
    external: EtcdSettings | None
    """None if the nodes manage etcd."""
    program: EtcdProgram | None
    location: ControlLocation


class EtcdNode:
    """This node's role in the managed etcd."""

    def __init__(
        self,
        setup: NodeSetup,
        peers: Peers,
        control: EtcdMirror,
        place: Callable[[Member | None], ControlDirectory],
    ) -> None:
        """`place` returns the object that puts the member on a drive."""
        self._secrets = setup.secrets
        self._nodes = LiveSequence(partial(_current_nodes, peers))
        self._is_foreign = setup.external is not None
        self._peers = peers
        self._folder = Path()
        self._is_stopped = True
        self._calling = etcd_client_context(self._secrets)
        self._member: LocalMember | None = None
        self.address: Final = node_address(peers.roster.address)
        self._ports = MemberPorts(self.address)
        self.etcd: Final = setup.external or managed_etcd(peers, self._secrets)
        self.process: Final = control_task(self.run_member)
        """The scope in which the member runs."""
        self.program: Final = setup.program
        self.control: Final = control
        self.home: Final = place(self if setup.program else None)
        node, directory = NodeId(peers.roster.node_id), setup.location.member
        self.admission: Final = (
            Admission(RetryingControlStore(control), node, peers.address, directory / FOLDER)
            if setup.program and directory
            else None
        )
        """None if this node cannot run a member, and so has nothing to test."""
        peers.router.register(PART, lambda _: self.part())
        peers.router.register(ETCD_VERSIONS, self.versions)
        peers.router.register(_REACH, self._reach)

    def client_for_rebuild(self) -> EtcdControlStore:
        """Return a client for the etcd that a rebuild fills: the external one, or else only the member of this node."""
        settings = self.etcd
        if not self._is_foreign:
            settings = replace(settings, endpoints=[self.address.client_url])
        return EtcdControlStore(settings, jitter=Random())  # noqa: S311 - spreads retries

    def cannot_start_member(self) -> bool:
        """Return whether the member's data is damaged, or the installed version of etcd must not open it."""
        if self._member is None:
            return False
        return self._member.has_wrong_version or self._member.is_damaged

    async def members_count(self) -> int:
        """Return the number of etcd members, including offline ones. Needs no quorum."""
        try:
            return len(await self.members())
        except Unavailable:
            # The successor of a drained node joins etcd before that node leaves it, so there may be one more member.
            is_draining = any(record.out == DRAINED for record in self._peers.roster.records)
            return min(len(self._nodes), self.configured_size() + is_draining)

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
        client = EtcdClient(self.etcd)
        try:
            return await member_nodes(client)
        finally:
            client.close()

    @property
    def is_serving(self) -> bool:
        return self._member is not None and self._member.serving.is_set()

    @property
    def has_drive(self) -> bool:
        return self.home.has_drive and self.program is not None

    def start(self, folder: Path) -> None:
        self._folder, self._is_stopped = folder, False
        self.process.begin()

    async def kill(self) -> None:
        self._is_stopped = True
        if self._member is not None and self._member.pid:
            machine.release_ports(self._member.pid)
            with suppress(ProcessLookupError):
                machine.kill_process(self._member.pid)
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
            ports=self._ports,
        )
        await self._member.run()

    async def _remote_part(self, node: NodeAddress) -> MemberReport:
        for peer in self._peers.others:
            if peer.address == str(node):
                return await PART.call(peer, None)
        raise Unavailable("not a peer", peer=str(node))

    async def _member_part(self) -> MemberReport | None:
        while (member := self._member) is not None and not self._is_stopped:
            try:
                part = await member.part()
            except TimeoutError as error:  # A report without data would count toward a rebuild.
                raise Unavailable("the drive of the etcd member does not respond") from error
            except OSError:  # Its drive has just failed.
                return None
            if member is self._member and not self._is_stopped:
                return replace(part, has_drive=self.has_drive and not member.has_wrong_version)
        return None

    async def part(self) -> MemberReport:
        """Raises `Unavailable`."""
        part = await self._member_part()
        recoveries, has_drive = await self.recoveries(), self.has_drive
        if part is not None:
            return replace(part, recoveries=max(recoveries, part.recoveries))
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
        )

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
        if self._member is None:
            return ""
        problem = self._member.problem or (_DAMAGED if self._member.is_damaged else "")
        if not (self._member.pid or self.control.is_following) and self.foreign_nodes():
            problem = _FOREIGN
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
                while await self.awaits_admission() and not self.notice():
                    if self.is_serving and self._have_all_registered():
                        break
                    await asyncio.sleep(0.1)
        if self.is_serving and await self.awaits_admission():
            # Only a learner admits its node. This member has had a vote since the bootstrap.
            with suppress(Unavailable):
                await self.admit()

    def _have_all_registered(self) -> bool:
        """An initial node that is down is no peer of a converted store, but it is still expected."""
        roster = self._peers.roster
        registered = {record.address for record in roster.records}
        return registered.issuperset([*roster.founders, *self._peers.addresses])

    async def remove_abandoned_learners(self) -> None:
        """Raises `Unavailable`."""
        with closing(EtcdClient(self.etcd)) as client:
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
        if await mirrored_level(self.control) < ETCD_ZONES.level:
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
        is_current = self.control.loaded.is_set() and not self.control.awaits_rebuild
        return is_current and self.home.is_open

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

    def foreign_nodes(self) -> Sequence[NodeAddress]:
        return [node for node in _foreign_nodes(self._peers) if node in self._nodes]

    def has_cluster(self) -> bool:
        return self._peers.roster.knows_cluster or bool(self.control.cluster)

    async def recoveries(self) -> int:
        return self.control.position.recoveries

    def fence(self) -> int:
        return self.control.fence
