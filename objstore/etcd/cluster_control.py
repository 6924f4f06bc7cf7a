"""The assembly and the start of a cluster node's control store: a managed or external etcd, and the node's mirror of it.

`open_cluster_control` lists the steps in their order.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import structlog

from objstore.cluster.control.view import ControlView
from objstore.cluster.failure_detector import Health
from objstore.cluster.nodes import NODES
from objstore.cluster.peers.peers import Peers
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.control_health import ControlHealth
from objstore.etcd.drives.placement import (
    ControlDirectory,
    Member,
    control_task,
    mirror_file,
)
from objstore.etcd.drives.startup_location import ControlLocation, locate_control
from objstore.etcd.endpoints import managed_etcd
from objstore.etcd.member.files import MemberFiles
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.node_role import EtcdNode, NodeSetup
from objstore.etcd.propagation.durable_writes import DurableWrites
from objstore.etcd.propagation.peer_sync import PeerSync
from objstore.etcd.recovery.auto_rebuild import AutoRebuild, RebuildSetting
from objstore.etcd.recovery.rebuild import LocalEtcd, Recovery
from objstore.etcd.recovery.rollback_repair import ControlRepair
from objstore.etcd.removal import EtcdMembership, RemovedNodes
from objstore.model.errors import OtherCluster
from objstore.model.instant import Clock
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.observability.readiness import Readiness
from objstore.operating_system.hung_directories import attempt
from objstore.runtime.hooks import unset_hook
from objstore.runtime.tasks import TaskScope, background, wait_for_event
from objstore.storage.scratch_folder import ScratchFolder

__all__ = ["ClusterControl", "open_cluster_control", "open_mirror"]

_FIRST_LOAD_S: Final = 2.0
"""How long a restarting node waits for its mirror to catch up. The wait is short, because a node must also start without etcd."""

_log = structlog.get_logger("objstore.control")


class ClusterControl(NamedTuple):
    """The parts of a running control store that the rest of the node uses."""

    home: ControlDirectory
    """Keeps the mirror and the etcd member on working drives. `home.control` is the mirror, which serves as the control store."""
    removed: RemovedNodes
    membership: EtcdMembership | None
    """Removes etcd members. None for an external etcd."""
    rebuild: AutoRebuild
    node: EtcdNode
    report_to: Callable[[Readiness], None]
    """Adds the checks and notices of the control store."""
    restored_buckets: set[str]
    """The buckets that the repair of a rolled-back etcd has written back, until `RestoredBuckets` has reopened them."""


@asynccontextmanager
async def open_cluster_control(
    setup: NodeSetup, peers: Peers, clock: Clock
) -> AsyncIterator[ClusterControl]:
    """Run the node's control store for the length of the block. Its parts stop in the reverse order of their start.

    The block begins even if etcd is down. Raises `StartupError` if an external etcd belongs to another cluster.
    """
    is_managed = setup.external is None
    async with AsyncExitStack() as stack:
        # 1. Open the newest mirror on the node's drives. Nothing connects to etcd yet.
        mirror = await _open_local_mirror(stack, setup, peers)
        control = mirror.control

        # 2. Restore the fence from the drives, so that the node never uses an etcd that a rebuild has replaced.
        if is_managed:
            control.raise_fence(await asyncio.to_thread(mirror.location.fence))
            await mirror.rebuild_setting.refresh(control)

        # 3. Construct the other parts. None of them runs yet.
        parts = _construct_parts(mirror, setup, peers, clock)

        # 4. Report the state of the mirror and the member to the peers. Their bootstrap or rebuild may be waiting for it.
        peers.control_position = lambda: tuple(control.position)
        parts.node.register(peers.router)
        parts.auto_rebuild.register(peers.router)

        # 5. Enter the scope of the etcd member first, so that the member stops last. It stays stopped until step 7.
        await stack.enter_async_context(parts.node.member_scope)
        await parts.node.member_scope.end()

        # 6. Let the mirror follow etcd and the peers.
        await stack.enter_async_context(parts.following)

        # 7. Start the etcd member, if this node has the program and a directory for it.
        await stack.enter_async_context(parts.node.home)

        # 8. Start the loops that watch the drives, the node's record, and etcd.
        await stack.enter_async_context(_watching_loops(parts, is_managed=is_managed))

        # 9. Accept the requests that use the running mirror and member.
        for handlers in (parts.repair, parts.sync, parts.recovery, parts.durable_writes):
            handlers.register(peers.router)

        # 10. If the node belongs to a cluster, wait briefly for the mirror to catch up, and check that etcd is the right one.
        if control.cluster:
            await wait_for_event(control.loaded, _FIRST_LOAD_S)
        if isinstance(control.problem, OtherCluster) and not is_managed:
            raise StartupError(
                str(control.problem), next_step="set --control to the etcd of this node's cluster"
            )

        yield ClusterControl(
            home=parts.node.home,
            removed=parts.removed,
            membership=EtcdMembership(parts.node.client_settings) if is_managed else None,
            rebuild=parts.auto_rebuild,
            node=parts.node,
            report_to=parts.health.report_to,
            restored_buckets=parts.repair.restored_buckets,
        )


# --- step 1: the mirror


class _MirrorCallbacks:
    """The mirror's calls to two parts that are constructed after it. `_construct_parts` attaches them."""

    def __init__(self) -> None:
        self.move_mirror: Callable[[], None] = unset_hook("_MirrorCallbacks.move_mirror")
        self.await_durable: Callable[[], Awaitable[None]] = unset_hook(
            "_MirrorCallbacks.await_durable"
        )

    def on_fatal(self, error: Exception) -> None:
        """Let a mirror whose drive has failed continue on another drive."""
        if isinstance(error, OtherCluster):
            return  # The drive is not at fault, and `ControlHealth` reports the problem.
        _log.error("cluster_control_ended", cause=str(error))
        self.move_mirror()

    async def confirm_write(self) -> None:
        """Return when the mirror's latest write is on a drive of some node."""
        await self.await_durable()


class _LocalMirror(NamedTuple):
    """An open mirror, and what it was opened with."""

    control: EtcdMirror
    source: EtcdControlStore
    """The etcd that the mirror follows."""
    location: ControlLocation
    """Where the mirror and the member are. Directories that hung during the opening are left out."""
    temporary: ScratchFolder | None
    """The folder of a mirror that is on no drive."""
    rebuild_setting: RebuildSetting
    callbacks: _MirrorCallbacks


async def _open_local_mirror(stack: AsyncExitStack, setup: NodeSetup, peers: Peers) -> _LocalMirror:
    """Create the etcd client and open the node's mirror. `stack` closes both."""
    jitter = random.Random()  # noqa: S311 - spreads retries
    rebuild_setting = RebuildSetting()
    callbacks = _MirrorCallbacks()
    client_settings = setup.external or managed_etcd(peers, setup.secrets)
    source = await stack.enter_async_context(EtcdControlStore(client_settings, jitter=jitter))

    def create_mirror(path: Path) -> EtcdMirror:
        return EtcdMirror(
            path,
            source,
            jitter=jitter,
            on_fatal=callbacks.on_fatal,
            is_rebuilt_if_lost=rebuild_setting.is_on,
            confirm_write=callbacks.confirm_write,
            changes=peers.changes,
        )

    control, location, temporary = await asyncio.to_thread(
        open_mirror, setup.location, create_mirror
    )
    await stack.enter_async_context(control)
    return _LocalMirror(
        control=control,
        source=source,
        location=location,
        temporary=temporary,
        rebuild_setting=rebuild_setting,
        callbacks=callbacks,
    )


class OpenedMirror(NamedTuple):
    """The result of `open_mirror`."""

    control: EtcdMirror
    location: ControlLocation
    """The given location, or a new one without the directories that hung."""
    temporary: ScratchFolder | None
    """The folder of the mirror if no drive could hold it. The caller must close it."""


def open_mirror(location: ControlLocation, create: Callable[[Path], EtcdMirror]) -> OpenedMirror:
    """Open the newest mirror on a drive that responds, or else an empty one in a temporary folder. Blocks."""

    def open_in(directory: Path) -> EtcdMirror:
        return create(mirror_file(directory))

    def close_late_mirror(mirror: EtcdMirror) -> None:
        mirror.files.close()

    while location.mirror is not None:
        directory = location.mirror
        try:
            control = attempt(directory, partial(open_in, directory), close_late_mirror)
        except TimeoutError:  # The drive hangs, so choose again among the others.
            others = [other for other in location.directories if other != directory]
            location = locate_control(others, location.node)
        else:
            return OpenedMirror(control, location, None)
    temporary = ScratchFolder(allow_memory=True)
    return OpenedMirror(open_in(temporary.path), location, temporary)


# --- step 3: the other parts


class _Parts(NamedTuple):
    """The parts of the control store that are built around the mirror."""

    repair: ControlRepair
    sync: PeerSync
    following: TaskScope
    """The scope in which `sync` runs. `node.home` stops it while it moves the mirror or raises the fence."""
    node: EtcdNode
    durable_writes: DurableWrites
    recovery: Recovery
    auto_rebuild: AutoRebuild
    removed: RemovedNodes
    health: ControlHealth


def _construct_parts(mirror: _LocalMirror, setup: NodeSetup, peers: Peers, clock: Clock) -> _Parts:
    """Construct the parts and connect them with the mirror. This starts no task and does no I/O."""
    control = mirror.control

    def is_alive(node_id: NodeId) -> bool:
        return peers.watch.health(node_id) is Health.ALIVE

    repair = ControlRepair(mirror.source)
    sync = PeerSync(control, peers.others, repair, is_alive)
    following = control_task(sync.run)

    def create_home(member: Member | None) -> ControlDirectory:
        return ControlDirectory(control, mirror.location, following, member, mirror.temporary)

    node = EtcdNode(setup._replace(location=mirror.location), peers, control, create_home)
    durable_writes = DurableWrites(node.home, peers.others)
    mirror.callbacks.move_mirror = node.home.wake
    mirror.callbacks.await_durable = durable_writes.confirm

    local_etcd = LocalEtcd(
        address=str(node.address),
        member_files=None if node.program is None else partial(MemberFiles, own=node.address),
        members_count=node.members_count,
        connect=node.client_for_rebuild,
        cannot_start=node.cannot_start_member,
        node_id=peers.roster.node_id,
    )
    recovery = Recovery(node.home, mirror.source, peers.others, clock, local_etcd)
    auto_rebuild = AutoRebuild(node, mirror.source, peers, recovery, mirror.rebuild_setting)
    removed = RemovedNodes(control, peers.roster.node_id, peers.address)
    health = ControlHealth(
        control,
        repair,
        check_space=mirror.source.check_space,
        node=node if setup.external is None else None,
        rebuild_notice=auto_rebuild.notice,
    )
    return _Parts(
        repair=repair,
        sync=sync,
        following=following,
        node=node,
        durable_writes=durable_writes,
        recovery=recovery,
        auto_rebuild=auto_rebuild,
        removed=removed,
        health=health,
    )


# --- step 8: the loops


def _watching_loops(parts: _Parts, *, is_managed: bool) -> TaskScope:
    """Return the scope of the loops that run for as long as the control store does. Entering it starts them."""
    loops = control_task(parts.node.home.run)
    loops.add(parts.removed.follow, parts.health.watch_space)
    if is_managed:
        loops.add(parts.auto_rebuild.run, parts.auto_rebuild.settle)
        loops.add(partial(_wake_on_changes, parts.node, parts.sync))
    return loops


async def _wake_on_changes(node: EtcdNode, sync: PeerSync) -> None:
    """After each change of the node records, wake the etcd member and poll the peers' mirrors. Runs until cancelled.

    The member may have to join etcd. And half of the nodes can confirm a change only if they know that a further node has the
    current records, which a heartbeat would show later.
    """
    changed = asyncio.Event()

    def on_change(_change: object) -> None:
        node.wake()
        changed.set()

    jitter = random.Random()  # noqa: S311 - spreads retries
    view = ControlView(node.control, NODES, jitter=jitter, on_change=on_change)
    async with background(view.follow):
        await sync.poll_peers(changed)
