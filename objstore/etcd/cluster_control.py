"""The control store of a cluster node: a managed or external etcd, and the local file that mirrors it."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import structlog

from objstore.cluster.control.problems import (
    BEHIND,
    ETCD_CUT_OFF,
    ETCD_FULL,
    ETCD_LOST,
    ETCD_UNREACHABLE,
    FULL_REMEDY_EXTERNAL,
    FULL_REMEDY_MANAGED,
    ROLLED_BACK,
    explained,
)
from objstore.cluster.control.view import ControlView
from objstore.cluster.failure_detector import Health
from objstore.cluster.nodes import NODES
from objstore.cluster.peers.peers import Peers
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.member.files import MemberFiles
from objstore.etcd.mirror.directory import (
    ControlDirectory,
    Member,
    control_task,
    mirror_file,
)
from objstore.etcd.mirror.durable_writes import DurableWrites
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.mirror.location import ControlLocation, locate_control
from objstore.etcd.mirror.messages import Link
from objstore.etcd.mirror.sync import PeerSync
from objstore.etcd.node_role import EtcdNode, NodeSetup, managed_etcd
from objstore.etcd.recovery.auto_rebuild import AutoRebuild, RebuildSetting
from objstore.etcd.recovery.rebuild import Recovery, Seat
from objstore.etcd.recovery.repair import ControlRepair
from objstore.etcd.removal import EtcdMembership, RemovedNodes
from objstore.model.errors import ControlStoreUnfit, OtherCluster, StorageFull, Unavailable
from objstore.model.instant import Clock
from objstore.model.startup import StartupError
from objstore.observability.health import Readiness
from objstore.operating_system.hung_directories import attempt
from objstore.runtime.tasks import background, until_tick, wait_for_event
from objstore.storage.scratch_folder import ScratchFolder

__all__ = ["ClusterControl", "ControlHealth", "open_cluster_control", "open_mirror"]

SPACE_CHECK_S: Final = 30.0
_FULL_CHECK_S: Final = 2.0
_FIRST_LOAD_S: Final = 2.0
_ELECTION_S: Final = 14.0
_REBOOT_S: Final = 600.0
"""An outage of etcd is routine for `_ELECTION_S`, or for this long while a stopped node or an etcd version explains it."""

_log = structlog.get_logger("objstore.control")


class ClusterControl(NamedTuple):
    """The control store of a node, and what is done about its members."""

    home: ControlDirectory
    removed: RemovedNodes
    membership: EtcdMembership | None
    """None where nodes use an etcd of somebody else."""
    rebuild: AutoRebuild
    node: EtcdNode
    report_to: Callable[[Readiness], None]
    """Adds the checks and notices of the control store."""
    restored_buckets: set[str]
    """See `ControlRepair`."""


@asynccontextmanager
async def open_cluster_control(
    setup: NodeSetup, peers: Peers, clock: Clock
) -> AsyncIterator[ClusterControl]:
    """Keep the control store of the cluster for the length of the block. Raises `StartupError` for one of another cluster."""
    is_managed = setup.external is None
    jitter, setting = random.Random(), RebuildSetting()  # noqa: S311 - spreads retries

    def on_fatal(error: Exception) -> None:
        if not isinstance(error, OtherCluster):  # `ControlHealth` reports that.
            _log.error("cluster_control_ended", cause=str(error))
            home.wake()  # The mirror continues on another drive.

    async def confirm_write() -> None:
        await durable.confirm()

    def place(member: Member | None) -> ControlDirectory:
        return ControlDirectory(control, location, following, member, temporary)

    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        source = await enter(
            EtcdControlStore(setup.external or managed_etcd(peers, setup.secrets), jitter=jitter)
        )
        create = partial(
            EtcdMirror,
            source=source,
            jitter=jitter,
            on_fatal=on_fatal,
            is_rebuilt_if_lost=setting.is_on,
            confirm_write=confirm_write,
            changes=peers.changes,
        )
        control, location, temporary = await asyncio.to_thread(open_mirror, setup.location, create)
        await enter(control)
        if is_managed:
            control.raise_fence(await asyncio.to_thread(location.fence))
            await setting.refresh(control)
        peers.control_position = lambda: tuple(control.position)
        repair = ControlRepair(source)
        sync = PeerSync(
            control, peers.others, repair, lambda node: peers.watch.health(node) is Health.ALIVE
        )
        following = control_task(sync.run)
        node = EtcdNode(setup._replace(location=location), peers, control, place)
        home, durable = node.home, DurableWrites(node.home, peers.others)
        recovery = Recovery(home, source, peers.others, clock, _seat(node, peers))
        rebuild = AutoRebuild(node, source, peers, recovery, setting)
        removal = RemovedNodes(control, peers.roster.node_id, peers.address)
        health = ControlHealth(
            control, repair, source.check_space, node if is_managed else None, rebuild.notice
        )
        loops = control_task(home.run).add(removal.follow, health.watch_space)
        if is_managed:
            loops.add(rebuild.run, rebuild.settle, partial(_wake_on_changes, control, node, sync))
        await (await enter(node.process)).end()  # `home` starts it, and it stops last.
        await enter(following)
        await enter(home)
        await enter(loops)
        for handlers in (repair, sync, recovery, durable):
            handlers.register(peers.router)
        if control.cluster:
            await wait_for_event(control.loaded, _FIRST_LOAD_S)
        if isinstance(control.problem, OtherCluster) and not is_managed:
            raise StartupError(
                str(control.problem), next_step="set --control to the etcd of this node's cluster"
            )
        membership = EtcdMembership(node.etcd) if is_managed else None
        yield ClusterControl(
            home, removal, membership, rebuild, node, health.report_to, repair.restored_buckets
        )


def _seat(node: EtcdNode, peers: Peers) -> Seat:
    files = None if node.program is None else partial(MemberFiles, own=node.address)
    return Seat(
        str(node.address),
        files,
        node.members_count,
        node.client_for_rebuild,
        node.cannot_start_member,
        peers.roster.node_id,
    )


def open_mirror(
    location: ControlLocation, create: Callable[[Path], EtcdMirror]
) -> tuple[EtcdMirror, ControlLocation, ScratchFolder | None]:
    """Open the newest mirror on a drive that responds, or else an empty one in a temporary folder. Blocks."""

    def open_in(directory: Path) -> EtcdMirror:
        return create(mirror_file(directory))

    while (at := location.mirror) is not None:
        try:
            return (
                attempt(at, partial(open_in, at), lambda late: late.files.close()),
                location,
                None,
            )
        except TimeoutError:
            others = [each for each in location.directories if each != at]
            location = locate_control(others, location.node)
    temporary = ScratchFolder(allow_memory=True)
    return open_in(temporary.path), location, temporary


async def _wake_on_changes(control: EtcdMirror, node: EtcdNode, sync: PeerSync) -> None:
    """Half of the nodes can confirm changes only if they know that a further node has the current node records."""
    changed = asyncio.Event()

    def wake(_change: object) -> None:
        node.wake()
        changed.set()

    jitter = random.Random()  # noqa: S311 - spreads retries
    view = ControlView(control, NODES, jitter=jitter, on_change=wake)
    async with background(view.follow):
        await sync.poll_peers(changed)


class ControlHealth:
    """Names a lagging mirror, and an unreachable, full or rolled-back etcd, each with its remedy."""

    def __init__(
        self,
        mirror: EtcdMirror,
        repair: ControlRepair,
        check_space: Callable[[], Awaitable[None]],
        node: EtcdNode | None = None,
        rebuild_notice: Callable[[], str] = str,
    ) -> None:
        """`node` is None for an external etcd."""
        self._mirror = mirror
        self._repair = repair
        self._check_space = check_space
        self._full = ETCD_FULL.format(FULL_REMEDY_MANAGED if node else FULL_REMEDY_EXTERNAL)
        self._node = node
        self._rebuild_notice = rebuild_notice
        self._outage_s = self._unexplained_s = 0.0

    def report_to(self, readiness: Readiness) -> None:
        readiness.add_check("control", lambda: BEHIND if self._mirror.is_behind else "")
        readiness.add_notice("etcd", self._etcd_notice)
        readiness.add_notice("rollback", self._rollback_notice)

    async def watch_space(self) -> None:
        """Detect a full etcd before a client does, and notice when it has space again. Runs until cancelled."""
        mirror, waited_s = self._mirror, 0.0
        while True:
            await asyncio.sleep(until_tick(_FULL_CHECK_S))
            waited_s += _FULL_CHECK_S
            is_up = mirror.problem is None
            self._outage_s = 0.0 if is_up else self._outage_s + _FULL_CHECK_S
            is_routine = is_up or (self._node is not None and self._node.explains_outage())
            self._unexplained_s = 0.0 if is_routine else self._unexplained_s + _FULL_CHECK_S
            if mirror.is_etcd_full or waited_s >= SPACE_CHECK_S:
                waited_s = 0.0
                with suppress(Unavailable):  # The mirror reports an unreachable etcd.
                    await self._probe()

    async def _probe(self) -> None:
        try:
            await self._check_space()
        except StorageFull:
            if not self._mirror.is_etcd_full:
                _log.error("etcd_full", cause=self._full)
            self._mirror.is_etcd_full = True
        else:
            self._mirror.is_etcd_full = False

    def _etcd_notice(self) -> str:
        if waiting := self._rebuild_notice():
            return waiting
        problem = self._mirror.problem
        if problem is None:
            return self._full if self._mirror.is_etcd_full else ""
        if self._mirror.find_relay() is None or isinstance(problem, ControlStoreUnfit):
            text = explained(problem).message
            is_lasting = self._outage_s >= _REBOOT_S or self._unexplained_s >= _ELECTION_S
            return text + ETCD_LOST if is_lasting and text == ETCD_UNREACHABLE else text
        return ETCD_CUT_OFF

    def _rollback_notice(self) -> str:
        is_diverged = self._mirror.position.link == Link.DIVERGED
        if is_diverged and not self._repair.has_conflicts:
            return ROLLED_BACK
        return self._repair.notice()
