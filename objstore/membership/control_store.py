"""The control store of a cluster node: a managed or external etcd, and the local file that mirrors it."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import aiofiles.os

from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.etcd.program import EtcdProgram
from objstore.cluster.etcd.store import EtcdControlStore
from objstore.cluster.failure_detector import Health
from objstore.cluster.peers.peers import Peers
from objstore.config.control_address import (
    parse_control,
)
from objstore.config.settings import ClusterSettings
from objstore.drives.control_mirror import FOLDER
from objstore.membership.control_directory import ControlDirectory, Resident
from objstore.membership.control_health import ControlHealth
from objstore.membership.control_repair import ControlRepair
from objstore.membership.control_sync import PeerSync
from objstore.membership.etcd_node import EtcdNode
from objstore.membership.recovery import Recovery
from objstore.membership.removal import EtcdMembership, RemovedNodes
from objstore.model.instant import Clock
from objstore.observability.health import Readiness

__all__ = ["ClusterControl", "open_cluster_control"]


class ClusterControl(NamedTuple):
    """The control store of a node, and what is done about its members."""

    home: ControlDirectory
    removed: RemovedNodes
    membership: EtcdMembership | None
    """None where nodes use an etcd of somebody else."""
    missing: Callable[[], Awaitable[tuple[str, ...]]]
    """Whose etcd would have to serve, so that any one machine can be lost."""
    report_to: Callable[[Readiness], None]
    """Adds the checks and notices of the control store."""
    restored_buckets: set[str]
    """See `ControlRepair`."""


@asynccontextmanager
async def open_cluster_control(
    cluster: ClusterSettings,
    peers: Peers,
    directory: Path,
    program: EtcdProgram | None,
    clock: Clock,
    *,
    had_part: bool,
) -> AsyncIterator[ClusterControl]:
    """Keep the control store of the cluster for the length of the block. Raises `StartupError` for one of another cluster.

    A node that `had_part` of its catalogue knows that there is a cluster, whatever became of its control store.
    """
    folder = directory / FOLDER
    with suppress(FileExistsError):
        await aiofiles.os.mkdir(folder, 0o700)
    node = EtcdNode(cluster, peers, folder, had_part=had_part)
    async with AsyncExitStack() as stack:
        named = parse_control(cluster.control)
        member = None
        if program is not None:
            member = await stack.enter_async_context(Resident(partial(node.run_member, program)))
        source = await stack.enter_async_context(
            EtcdControlStore(named or node.etcd(), jitter=random.Random())  # noqa: S311 - spreads retries
        )
        control = await stack.enter_async_context(
            EtcdMirror(
                folder / "control.sqlite",
                source,
                jitter=random.Random(),  # noqa: S311 - the same
                on_fatal=node.note_failure,
            )
        )
        node.control = control
        removal = RemovedNodes(control, peers.roster.node_id, peers.address)
        await stack.enter_async_context(Resident(removal.follow))
        control.on_wrong_etcd = source.forget_servers
        peers.control_position = lambda: tuple(control.position)
        repair = ControlRepair(source)
        repair.register(peers.router)
        sync = PeerSync(
            control, peers.others, repair, lambda node: peers.watch.health(node) is Health.ALIVE
        )
        sync.register(peers.router)
        following = await stack.enter_async_context(Resident(sync.run))
        health = ControlHealth(control, repair, source.check_space)
        await stack.enter_async_context(Resident(health.watch_space))
        node.home = ControlDirectory(control, folder, following, member)
        await stack.enter_async_context(node.home)
        recovery = Recovery(node.home, source, peers.others, clock, node.seat(program))
        recovery.register(peers.router)
        await node.check_cluster(control)
        membership = None if named else EtcdMembership(node.etcd())
        yield ClusterControl(
            node.home, removal, membership, node.missing, health.report_to, repair.restored_buckets
        )
