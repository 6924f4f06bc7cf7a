"""The first steps of a cluster node: it connects to its peers and to etcd, and learns the cluster ID."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from math import inf
from pathlib import Path

from objstore.cluster.cluster_time import ClusterTime, CorrectedClock
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.control_address import parse_control
from objstore.config.nodes import own_node
from objstore.config.settings import Settings
from objstore.drive_management.startup.catalog_paths import log_unlisted_catalog_drives
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.etcd.cluster_control import ClusterControl, open_cluster_control
from objstore.etcd.mirror.location import locate_control
from objstore.etcd.node_role import NodeSetup, needed_program
from objstore.model.names import NodeId
from objstore.node_management.changes.gateways import deregister_gateway, keep_gateway_registered
from objstore.node_management.changes.member_watch import MemberWatch
from objstore.node_management.joining.bootstrap import (
    Bootstrapper,
    awaited,
    begin_cluster,
    require_first,
    require_no_other,
)
from objstore.node_management.joining.join import find_cluster, listening, nodes_notice, report_wait
from objstore.node_management.joining.standalone_migration import standalone_store
from objstore.node_management.joining.stored_roster import stored_roster
from objstore.node_management.local.drives import (
    DriveOwner,
    had_catalog_replica,
    name_without_disks,
    owner_of,
    require_readable,
    stop_for_late_drives,
)
from objstore.node_management.recovery.command import ClusterRecovery, ThisNode
from objstore.node_management.recovery.expulsion import enforce_expulsion
from objstore.server.process.memory_plan import PEERS_SHARE
from objstore.server.process.resource_limits import memory_limit
from objstore.server.request_path import Process
from objstore.storage.timed_system import TimedSystem

__all__ = ["join_cluster_node"]


async def join_cluster_node(
    process: Process,
    settings: Settings,
    secrets: Sequence[ClusterSecret],
    on_listening: Callable[[Peers], None],
    drives_digest: Callable[[], int],
) -> tuple[Peers, ClusterControl, DriveOwner]:
    """Connect to the peers and to etcd. The first node of a new cluster bootstraps it, from its standalone store if any.

    `on_listening` is called as soon as the peer listener runs, before any wait for other nodes.
    """
    stack, clock, metrics, readiness, _ = process
    # A new etcd member goes into the first directory, so that is a catalog drive if there is one.
    cluster, paths = settings.cluster, (*settings.storage.catalog_dirs, *settings.storage.dirs)
    await asyncio.to_thread(log_unlisted_catalog_drives, paths)
    async with standalone_store(settings, clock, TimedSystem(metrics.flush_seconds)) as standalone:
        marked = await asyncio.to_thread(owner_of, paths, own_node(cluster))
        new_id = NodeId(os.urandom(8).hex()) if paths else name_without_disks(own_node(cluster))
        node_id = marked.node or new_id
        if standalone is not None:
            require_first(cluster, standalone)
            node_id = standalone.node
        had_replica = await asyncio.to_thread(had_catalog_replica, paths)
        location = await asyncio.to_thread(locate_control, paths, node_id)
        roster, cluster_id = await asyncio.to_thread(
            stored_roster, cluster, node_id, paths, location, had_replica=had_replica
        )
        listener = listening(cluster, roster, clock, readiness, drives_digest)
        peers = await stack.enter_async_context(listener)
        peers.refresh(cluster_id)
        peers.payload_budget.limit_bytes = (memory_limit() or inf) * PEERS_SHARE
        on_listening(peers)
        await _find_cluster_and_time(process, peers)
        expulsion = await stack.enter_async_context(enforce_expulsion(peers, node_id, paths))
        if paths and not marked.node:
            if not (location.member or roster.knows_cluster):
                await asyncio.to_thread(require_readable, paths)
            await process.start(partial(stop_for_late_drives, paths, node_id))
        readiness.add_notice("nodes", partial(nodes_notice, peers))
        program = await needed_program(cluster, roster, location.member) if paths else None
        if standalone is not None and not await asyncio.to_thread(_has_begun, paths):
            await require_no_other(cluster, peers, standalone.store_id)
        setup = NodeSetup(secrets, parse_control(cluster.control), program, location)
        etcd = await stack.enter_async_context(open_cluster_control(setup, peers, clock))
        etcd.report_to(readiness)
        readiness.add_notice("etcd-member", etcd.node.notice)
        readiness.add_notice("removed", etcd.removed.notice)
        control = etcd.home.control
        stack.callback(expulsion.unfollow)
        await expulsion.follow(control)
        _serve_recovery(stack, ThisNode(peers.address, node_id, paths, peers.router), peers, etcd)
        members = MemberWatch(peers, control)
        await process.start(members.follow, is_vital=True)
        readiness.step = awaited(control.cluster, cluster)
        is_blank = bool(paths) and not (had_replica or marked.store)
        founder = Bootstrapper.of(settings, standalone, secrets[0])
        bootstrapper = founder if standalone or is_blank else None
        await begin_cluster(control, peers, cluster, bootstrapper)
        await expulsion.check()  # Before this node registers with a current control store.
        await members.load()
    if not paths:
        stack.push_async_callback(deregister_gateway, control, node_id)
        await process.start(partial(keep_gateway_registered, control, node_id, cluster))
    return peers, etcd, DriveOwner(control.cluster, node_id)


async def _find_cluster_and_time(process: Process, peers: Peers) -> None:
    """Find the other nodes, and take their time before anything is written."""
    readiness, clock = process.readiness, process.clock
    time = ClusterTime(clock, peers.others) if isinstance(clock, CorrectedClock) else None
    if time is not None:
        time.register(peers.router)
        readiness.add_notice("system-clock", time.notice)
    await process.start(await find_cluster(peers, readiness))
    if time is not None:
        await time.start(partial(report_wait, readiness))
        await process.start(time.run)


def _serve_recovery(
    stack: AsyncExitStack, local: ThisNode, peers: Peers, etcd: ClusterControl
) -> None:
    """Serve `cluster recover` before the start waits for etcd."""
    remove_member = None if etcd.membership is None else etcd.membership.remove
    recovery = ClusterRecovery(local, peers.others, etcd.home.control, remove_member)
    recovery.register()
    stack.push_async_callback(recovery.close)


def _has_begun(paths: Sequence[Path]) -> bool:
    """Return whether an earlier start has begun to turn a standalone store into a cluster."""
    return any(os.path.isdir(path / FOLDER) for path in paths)  # noqa: PTH112 - hides all errors
