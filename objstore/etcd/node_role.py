"""A node's role in the managed etcd: whether it runs a member, and what it reports to the other members.

The member starts in these steps, in the order of this file:

    1. `needed_program` finds the etcd executable, before the node formats anything.
    2. `open_cluster_control` constructs the `EtcdNode`, and `register` lets the other nodes query it.
    3. The `ControlDirectory` chooses a drive and calls `start`. After a drive failure it calls `kill`, and `start` again.
    4. `run_member` runs a `LocalMember`. That restarts, bootstraps or joins etcd, or waits while `target_size` is 0.
    5. A new node waits in `await_admission` until its member has shown that it works.
"""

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
from objstore.cluster.nodes import DRAINED, NEW, REMOVED, NodeRecord, list_nodes
from objstore.cluster.peers.credentials import etcd_client_context, etcd_pem_files
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.roster import Roster
from objstore.cluster.peers.secret import ClusterSecret
from objstore.cluster.tolerance import read_tolerance
from objstore.config.control_address import (
    OWN_ETCD,
    EtcdSettings,
)
from objstore.config.nodes import members_count
from objstore.config.settings import ClusterSettings
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.etcd.admission import Admission
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import member_nodes, remove_abandoned_learners
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.drives.placement import ControlDirectory, Member, control_task
from objstore.etcd.drives.startup_location import ControlLocation, has_member, unless_hung
from objstore.etcd.endpoints import managed_etcd, nodes_of_other_clusters, possible_member_nodes
from objstore.etcd.initial_members import (
    MemberReport,
    MemberState,
    NodeAddress,
    first_members,
    initial_cluster_option,
    is_serving,
    missing_members,
)
from objstore.etcd.member.files import MemberFiles
from objstore.etcd.member.known_cluster import Reports
from objstore.etcd.member.local_member import LocalMember
from objstore.etcd.member.plan import MemberPlan
from objstore.etcd.member.ports import MemberPorts
from objstore.etcd.member.process import MemberCredentials
from objstore.etcd.member.program import NO_ETCD, EtcdProgram, find_program
from objstore.etcd.member.version_check import running_versions
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.removal import node_address
from objstore.health.diagnosis import DAMAGED_ETCD_MEMBER, Problem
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
from objstore.rpc.router import Router

__all__ = ["ETCD_VERSIONS", "MEMBER_REPORT", "EtcdNode", "NodeSetup", "needed_program"]

MEMBER_REPORT: Final = Method[None, MemberReport]("etcd.part", 2.0)
"""Returns the state of a node's etcd member."""
ETCD_VERSIONS: Final = Method[None, dict[str, str]]("etcd.versions", 5.0)
"""Returns the etcd version of each node with directories that reports one, by address. Empty for an external etcd."""
_REACH: Final = Method[str, bool]("etcd.reach", 4.0)
"""Returns whether the called node can connect to the etcd peer port of the node at an address."""
_ADMISSION_S: Final = 30.0
"""How long the start of a new node waits for its admission. After that, the admission continues in the background."""
_ADMISSION_POLL_S: Final = 0.1
"""How often that wait reads the node's record from the mirror."""
_DAMAGED: Final = (
    f"{DAMAGED_ETCD_MEMBER}, so its data seems damaged: see `etcd_ended` in the log. The member is replaced when the others "
    "have a majority. If most members are damaged, run `objstore-node cluster recover`"
)
_FOREIGN: Final = (
    "nodes of another cluster run at this cluster's addresses, and `objstore-node cluster status` lists them as refused. "
    "Stop the nodes that were started on empty or wrong volumes, and mount their original drives"
)


async def needed_program(
    cluster: ClusterSettings, roster: Roster, directory: Path | None
) -> EtcdProgram | None:
    """Return the etcd program, or None if etcd is external or this node can do without it. Call before anything is formatted.

    Raises `StartupError` if an initial member lacks the program. But a node with a member's data in `directory` starts, and
    waits for the program to be installed.
    """
    if cluster.control != OWN_ETCD:
        return None
    founders = () if roster.is_joining else roster.founders
    initial_members = first_members([node_address(address) for address in founders])
    try:
        return await find_program()
    except ControlStoreUnfit as error:
        local_address = node_address(roster.address)
        if directory is not None:
            has_data = await asyncio.to_thread(unless_hung, has_member, directory, default=True)
            if has_data:
                return EtcdProgram(Path("etcd"), NO_ETCD)
        if local_address not in initial_members:
            return None
        remedy = "install etcd, or use an existing one with --control etcd://HOST:2379,HOST:2379,HOST:2379"
        raise StartupError(str(error), next_step=remedy) from error


class NodeSetup(NamedTuple):
    """What a starting node has found out before it opens its control store."""

    secrets: Sequence[ClusterSecret]
    external: EtcdSettings | None
    """None if the nodes manage etcd."""
    program: EtcdProgram | None
    """None if this node cannot run a member."""
    location: ControlLocation


class EtcdNode:
    """This node's role in the managed etcd. It implements the interfaces `Member` and `KnownCluster`."""

    def __init__(
        self,
        setup: NodeSetup,
        peers: Peers,
        control: EtcdMirror,
        create_home: Callable[[Member | None], ControlDirectory],
    ) -> None:
        """`create_home` returns the `ControlDirectory` that starts and stops a member. The two objects need each other."""
        self._secrets = setup.secrets
        self._peers = peers
        self._nodes = LiveSequence(partial(possible_member_nodes, peers))
        self._is_external = setup.external is not None
        self._client_tls = etcd_client_context(setup.secrets)
        self.address: Final = node_address(peers.roster.address)
        self.client_settings: Final = setup.external or managed_etcd(peers, setup.secrets)
        self.program: Final = setup.program
        self.control: Final = control

        self._member: LocalMember | None = None
        self._member_folder = Path()
        self._is_stopped = True
        self._ports = MemberPorts(self.address)
        self.member_scope: Final = control_task(self.run_member)
        """The scope in which the member runs."""
        self.home: Final = create_home(None if setup.program is None else self)

        self.admission: Admission | None = None
        """None if this node cannot run a member, and so has nothing to test."""
        if setup.program is not None and setup.location.member is not None:
            self.admission = Admission(
                RetryingControlStore(control),
                node=NodeId(peers.roster.node_id),
                address=peers.address,
                folder=setup.location.member / FOLDER,
            )

    def register(self, router: Router) -> None:
        router.register(MEMBER_REPORT, lambda _: self.member_report())
        router.register(ETCD_VERSIONS, self.versions)
        router.register(_REACH, self._can_reach_member)

    # --- starting and stopping the member

    def start(self, folder: Path) -> None:
        """Run the member with its files in `folder`, unless it already runs."""
        self._member_folder = folder
        self._is_stopped = False
        self.member_scope.begin()

    async def run_member(self) -> None:
        """Run the member of this node until cancelled."""
        if self.program is None:
            raise InvariantError("a member needs a program")
        authority, chain = etcd_pem_files(self._secrets, [self.address.host, "127.0.0.1"])
        self._member = LocalMember(
            self._member_folder,
            self._nodes,
            self.address,
            program=self.program,
            credentials=MemberCredentials(authority, chain, self._client_tls),
            cluster=self,
            ports=self._ports,
        )
        await self._member.run()

    async def await_admission(self) -> None:
        """Delay the start of a new node until it is admitted, or its first attempt has failed.

        A node is normally admitted when its member has caught up as a learner. An initial node of a converted store has had a
        vote since the bootstrap, so it admits itself here, after waiting for the other initial nodes to register.
        """
        self.wake()
        with suppress(TimeoutError):
            async with asyncio.timeout(_ADMISSION_S):
                while await self.awaits_admission() and not self.notice():
                    if self.is_serving and self._have_all_registered():
                        break
                    await asyncio.sleep(_ADMISSION_POLL_S)
        if self.is_serving and await self.awaits_admission():
            with suppress(Unavailable):
                await self.admit()

    def _have_all_registered(self) -> bool:
        """Return whether every initial node and every known peer has a node record.

        An initial node that is down is no peer of a converted store, but it is still expected.
        """
        roster = self._peers.roster
        registered = {record.address for record in roster.records}
        return registered.issuperset([*roster.founders, *self._peers.addresses])

    def wake(self) -> None:
        """Let a member that waits decide again whether to join etcd."""
        if self._member is not None:
            self._member.wake()

    async def kill(self) -> None:
        """End the member at once, and free its ports even if its drive hangs."""
        self._is_stopped = True
        if self._member is not None and self._member.pid:
            machine.release_ports(self._member.pid)
            with suppress(ProcessLookupError):
                machine.kill_process(self._member.pid)
        await self.member_scope.end()

    def set_aside(self, folder: Path) -> None:
        """Move the member's data in `folder` out of the way, so that it is not used again. Blocks."""
        MemberFiles(folder, self.address).set_aside()

    # --- what the member asks its node (`KnownCluster`)

    async def target_size(self) -> int:
        """Return how many members etcd should have, or 0 if this node should not run one. Raises `Unavailable`."""
        if not self._peers.roster.knows_cluster:
            initial_members = first_members(self._nodes)
            return len(initial_members) if self.address in initial_members else 0
        members = await self.members()
        plan = await self.plan()
        nodes = list(plan.zones) if self._can_join() else []
        if await mirrored_level(self.control) < ETCD_ZONES.level:
            plan = plan._replace(zones={})  # Older releases ignore the zones.
        # If this node is not needed even when all nodes are candidates, no node has to be called.
        if plan.target_size(self.address, members, nodes) == 0:
            return 0
        reports = await self.member_reports(nodes)
        candidates = [
            node for node, report in reports.items() if report.has_program or node == self.address
        ]
        size = plan.target_size(self.address, members, candidates)
        # An even size means that this node would replace a member. That waits until all members serve.
        is_replacement = size % 2 == 0 and self.address not in members
        if is_replacement and not all(is_serving(member, reports) for member in members):
            return 0
        return size

    def _can_join(self) -> bool:
        """Return whether the mirror is current and the member's drive is in service, which a new member needs."""
        # A mirror that has not been loaded since the start may not show that this node was removed.
        is_current = self.control.loaded.is_set() and not self.control.awaits_rebuild
        return is_current and self.home.is_open

    async def is_eligible(self) -> bool:
        """Return whether this node can join etcd now, and stores data or will once it is admitted."""
        plan = await self.plan()
        is_data_node = self.address in plan.zones and self.address not in plan.idle
        return self._can_join() and (is_data_node or await self.awaits_admission())

    async def awaits_admission(self) -> bool:
        """Return whether this node is new, and receives data only when its member has shown that it works."""
        return self.admission is not None and await self.admission.is_pending()

    async def admit(self) -> None:
        """Let this node receive data, if it waits for that. Raises `Unavailable`."""
        if self.admission is not None:
            await self.admission.finish()

    async def is_reachable(self, sources: Sequence[NodeAddress]) -> bool:
        """Return False if one of the `sources` reports that it cannot connect to the peer port of this node's member."""
        peers = [peer for peer in self._peers.others if node_address(peer.address) in sources]
        responses, _ = await _REACH.broadcast(peers, str(self.address))
        return all(responses.values())

    async def _can_reach_member(self, address: str) -> bool:
        """Return whether the member of the node at `address` responds on its peer port."""
        node = node_address(address)
        if node not in self._nodes:
            raise Unavailable("not a peer", peer=address)
        return bool(await running_versions([node.member_url], self._client_tls))

    def foreign_nodes(self) -> Sequence[NodeAddress]:
        """Return the addresses of possible members at which a node of another cluster responds."""
        return [node for node in nodes_of_other_clusters(self._peers) if node in self._nodes]

    def has_cluster(self) -> bool:
        """Return whether this node knows that its cluster exists, from its roster or its mirror."""
        return self._peers.roster.knows_cluster or bool(self.control.cluster)

    async def recoveries(self) -> int:
        """Return the number of the rebuild that created the etcd in the mirror, or 0 for the first etcd."""
        return self.control.position.recoveries

    def fence(self) -> int:
        """Return the number of the newest rebuild that has begun."""
        return self.control.fence

    # --- the state of the local member

    @property
    def is_serving(self) -> bool:
        """Whether the member runs and has served a quorum read."""
        return self._member is not None and self._member.serving.is_set()

    @property
    def has_drive(self) -> bool:
        """Whether this node could run a member: it has the program, and a drive for the data."""
        return self.home.has_drive and self.program is not None

    def cannot_start_member(self) -> bool:
        """Return whether the member's data is damaged, or the installed version of etcd must not open it."""
        if self._member is None:
            return False
        return self._member.has_wrong_version or self._member.is_damaged

    def notice(self) -> str:
        """Return the problem that keeps this node from running a member, or an empty string."""
        member = self._member
        if member is None:
            return ""
        is_without_etcd = not member.pid and not self.control.is_following
        if is_without_etcd and self.foreign_nodes():
            problem = _FOREIGN
        elif member.problem:
            problem = member.problem
        elif member.is_damaged:
            problem = _DAMAGED
        else:
            return ""
        return f"this node runs without an etcd member: {problem}"

    def explains_outage(self) -> bool:
        """Return whether something other than lost data explains why the managed etcd has no quorum."""
        is_any_peer_offline = not all(peer.is_connected for peer in self._peers.others)
        return is_any_peer_offline or bool(self.notice())

    async def member_report(self) -> MemberReport:
        """Return the state of this node's member, also if it runs none. Raises `Unavailable` if the member's drive hangs."""
        report = await self._report_of_started_member()
        recoveries = await self.recoveries()
        if report is not None:
            return replace(report, recoveries=max(recoveries, report.recoveries))
        return MemberReport(
            standing=MemberState.MEMBER if self.has_cluster() else MemberState.BLANK,
            founding=initial_cluster_option(self._nodes),
            recoveries=recoveries,
            is_serving=False,
            has_program=self.has_drive,
            version=NO_ETCD if self.program is None else self.program.version,
            has_data=False,
            has_drive=self.has_drive,
        )

    async def _report_of_started_member(self) -> MemberReport | None:
        """Return the report of the `LocalMember`, or None if it is stopped or its drive has failed."""
        while self._member is not None and not self._is_stopped:
            member = self._member
            try:
                report = await member.report()
            except TimeoutError as error:  # A report without data would count toward a rebuild.
                raise Unavailable("the drive of the etcd member does not respond") from error
            except OSError:  # Its drive has just failed.
                return None
            # If the member has moved to another drive during the read, the new one must report.
            if member is self._member and not self._is_stopped:
                return replace(report, has_drive=self.has_drive and not member.has_wrong_version)
        return None

    # --- the members of all nodes

    async def member_reports(self, nodes: Sequence[NodeAddress]) -> dict[NodeAddress, MemberReport]:
        """Return the reports of those `nodes` that respond. They may include this node."""
        results = await asyncio.gather(*[self._report_of(node) for node in nodes])
        pairs = zip(nodes, results, strict=True)
        return {node: report for node, report in pairs if report is not None}

    async def _report_of(self, node: NodeAddress) -> MemberReport | None:
        """Return the report of one node, or None if it is no peer or does not respond."""
        with suppress(ObjstoreError):  # A node that is shutting down may fail in any way.
            if node == self.address:
                return await self.member_report()
            for peer in self._peers.others:
                if peer.address == str(node):
                    return await MEMBER_REPORT.call(peer, None)
        return None

    async def members(self) -> Sequence[NodeAddress]:
        """Return the nodes whose members vote. Needs no quorum. Raises `Unavailable`."""
        if self._is_external:
            raise Unavailable("the nodes do not manage this etcd")
        with closing(EtcdClient(self.client_settings)) as client:
            return await member_nodes(client)

    async def members_count(self) -> int:
        """Return the number of etcd members, including offline ones. It is an estimate if no member can list them."""
        try:
            return len(await self.members())
        except Unavailable:
            count = self.configured_size()
            if any(record.out == DRAINED for record in self._peers.roster.records):
                count += 1  # The successor of a drained node joins etcd before that node leaves it.
            return min(len(self._nodes), count)

    def configured_size(self) -> int:
        """Estimate the number of members from the node records. A removed node may have left an even number."""
        records = self._peers.roster.records
        new_nodes = [record for record in records if record.out == NEW]
        current_count = len(self._nodes) - len(new_nodes)
        # These include the removed nodes, for which etcd may have grown.
        recorded_nodes = [record for record in records if record.has_drives and record.out != NEW]
        largest_count = max(len(recorded_nodes), current_count)
        return min(current_count, members_count(largest_count))

    async def plan(self) -> MemberPlan:
        """Return the rules that choose etcd's members among the current nodes. Reads only the mirror."""
        records: dict[NodeAddress, NodeRecord] = {}
        for record in (await list_nodes(self.control)).values():
            if record.address and record.has_drives and record.out != REMOVED:
                records[node_address(record.address)] = record
        return MemberPlan(
            zones={node: record.zone for node, record in records.items()},
            tolerance=await read_tolerance(self.control),
            idle=[node for node, record in records.items() if record.out in {NEW, DRAINED}],
            drained=[node for node, record in records.items() if record.out == DRAINED],
        )

    async def remove_abandoned_learners(self) -> None:
        """Remove each learner from etcd whose node has stopped joining. Raises `Unavailable`."""
        with closing(EtcdClient(self.client_settings)) as client:
            await remove_abandoned_learners(client, self.member_reports)

    def client_for_rebuild(self) -> EtcdControlStore:
        """Return a client for the etcd that a rebuild fills: the external one, or else only the member of this node."""
        settings = self.client_settings
        if not self._is_external:
            settings = replace(settings, endpoints=[self.address.client_url])
        return EtcdControlStore(settings, jitter=Random())  # noqa: S311 - spreads retries

    # --- for `cluster status`

    async def versions(self, _request: None = None) -> dict[str, str]:
        """Return the etcd version of each node that reports one, by address. Empty for an external etcd."""
        reports = {} if self._is_external else await self.member_reports(list(self._nodes))
        versions = {}
        older_nodes = {}
        for node, report in reports.items():
            if report.version:
                versions[str(node)] = report.version
            elif report.is_serving:
                older_nodes[node.member_url] = node
        # A node of release 0.2.0 reports no version, so its running member is asked.
        for url, reply in (await running_versions(older_nodes, self._client_tls)).items():
            versions[str(older_nodes[url])] = reply.etcdserver
        return versions

    async def missing(self) -> tuple[str, ...]:
        """Return the nodes whose members must serve before etcd can survive the loss of one node. Empty if it already can."""
        if self._is_external:
            return ()
        members, reports = await self._members_and_reports()
        plan = await self.plan()
        nodes = [node for node in self._nodes if node not in plan.idle]
        # A drained node is about to be stopped. A node of release 0.2.0 replaces its member only after that.
        has_older_release = not all(report.version for report in reports.values())
        if members_count(len(nodes)) > 1 and not has_older_release:
            members = [member for member in members if member not in plan.drained]
        serving = [node for node, report in reports.items() if report.is_serving]
        missing = missing_members(nodes, members, serving)
        # Members are added in pairs, so a healthy node may only be waiting for one that cannot join.
        able = [node for node, report in reports.items() if report.has_program]
        at_fault = [node for node in missing if node in members or node not in able]
        return tuple(str(node) for node in at_fault or missing)

    async def member_states(self) -> Mapping[str, bool]:
        """Return whether each member serves, by the address of its node. Empty for an external etcd."""
        if self._is_external:
            return {}
        members, reports = await self._members_and_reports()
        return {str(member): is_serving(member, reports) for member in members}

    async def hanging_members(self) -> list[Problem]:
        """Return a problem for each node whose member runs but does not respond."""
        reports = {} if self._is_external else await self.member_reports(list(self._nodes))
        text = "its etcd member runs but does not respond. If that lasts, restart the node"
        hanging = await self._hanging(reports)
        return [Problem(name="etcd-member", text=text, nodes=(str(node),)) for node in hanging]

    async def _members_and_reports(self) -> tuple[Sequence[NodeAddress], Reports]:
        """Return etcd's voters, or the initial ones if it cannot list them, and the reports of all nodes that respond.

        A member that hangs is reported as not serving.
        """
        reports = await self.member_reports(list(self._nodes))
        for node in await self._hanging(reports):
            reports[node] = replace(reports[node], is_serving=False)
        try:
            members = await self.members()
        except Unavailable:
            members = first_members(self._nodes)
        return members, reports

    async def _hanging(self, reports: Reports) -> list[NodeAddress]:
        """Return the nodes that report a serving member, although that member does not respond.

        A node only knows that its member has started and not exited.
        """
        serving = {node.member_url: node for node, report in reports.items() if report.is_serving}
        responding = await running_versions(serving, self._client_tls)
        return [node for url, node in serving.items() if url not in responding]
