"""The start of a cluster node, which includes its join. The control store is etcd, and catalog and data span the nodes.

The order of the steps is the specification. `open_control_plane` makes the node a member of its cluster:

     1. Read from the directories which node this is, and which cluster it last knew.
     2. Listen on the peer port, find the other nodes, and take their time.
     3. Stop if this node must not join.
     4. Open the control store: the mirror, the etcd client, and this node's etcd member if it has one.
     5. Wait until the cluster exists. Its first node creates it, empty or from a standalone store.
     6. Format new directories, and register the node and its drives.
     7. If the node is new in a small cluster, wait until it is admitted.

`open_cluster` calls it, and then opens the stores:

     8. Open the catalog replicas, and wait until every partition has a leader.
     9. Connect to the drives of all nodes, and load the data rings.
    10. Adopt the root keys of the cluster, and begin to monitor the local drives.
    11. Publish the settings that all nodes must share, and catch up with the control store.

Nothing is formatted before step 6, so a node that the cluster rejects leaves no trace. A node that restarts takes the same steps
as a new one. Each step pushes its cleanup onto `Process.stack`, so the shutdown takes them in reverse.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from pathlib import Path
from typing import Final, NamedTuple

import structlog

from objstore.cluster.cluster_time import ClusterTime, CorrectedClock
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.store import ControlStore
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.roster import Roster
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.cluster_secret import read_secret_file
from objstore.config.control_address import parse_control
from objstore.config.nodes import own_node
from objstore.config.root_keys import KeyPair, RootKeys, configured_root_keys
from objstore.config.settings import ClusterSettings, Secret, Settings
from objstore.drive_management.directories import DataDirectories, DataDirectory
from objstore.drive_management.drive_list import digest_of, published_directories
from objstore.drive_management.inventory import DriveInventory
from objstore.drive_management.monitoring.failure_monitor import DriveMonitor
from objstore.drive_management.remote_drives import ClusterDrives, register_drives
from objstore.drive_management.startup.catalog_paths import log_unlisted_catalog_drives
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.etcd.cluster_control import ClusterControl, open_cluster_control
from objstore.etcd.drives.startup_location import ControlLocation, locate_control
from objstore.etcd.members_job import EtcdMembersJob
from objstore.etcd.node_role import NodeSetup, needed_program
from objstore.etcd.propagation.peer_sync import await_current
from objstore.etcd.propagation.serving_leases import ServingLeases
from objstore.etcd.recovery.restored_buckets import RestoredBuckets
from objstore.health.diagnosis import Diagnosis, Problem, shared_settings
from objstore.metadata.cluster_catalog.assembly import CatalogNode
from objstore.model.limits import INLINE_BYTES_REPLICATED
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.node_management.changes.gateways import deregister_gateway, keep_gateway_registered
from objstore.node_management.changes.mark_out import MarkOutJob
from objstore.node_management.changes.member_watch import MemberWatch
from objstore.node_management.joining.auto_encryption import record_auto_encryption
from objstore.node_management.joining.bootstrap import (
    Bootstrapper,
    awaited,
    begin_cluster,
    require_first,
    require_no_other,
)
from objstore.node_management.joining.join import find_cluster, listening, nodes_notice, report_wait
from objstore.node_management.joining.shared_root_keys import (
    record_root_key,
    replace_shared_pair,
    shared_root_keys,
)
from objstore.node_management.joining.standalone_migration import (
    StandaloneStore,
    forget_control,
    standalone_store,
)
from objstore.node_management.joining.stored_roster import stored_roster
from objstore.node_management.local.catalog import open_catalog
from objstore.node_management.local.drive_registration import (
    DriveOwner,
    had_catalog_replica,
    name_without_disks,
    open_local_drives,
    owner_of,
    record_gateway,
    require_readable,
    stop_for_late_drives,
)
from objstore.node_management.local.drive_rollback import RollbackCheck
from objstore.node_management.recovery.command import ClusterRecovery, ThisNode
from objstore.node_management.recovery.expulsion import Expulsion, enforce_expulsion
from objstore.operating_system.machine import boot_time_s
from objstore.replication.data_rings import DataRings, open_rings
from objstore.server.backends.cluster_backend import ClusterBackend
from objstore.server.backends.interface import (
    Backend,
    in_service,
    key_directories,
    with_inline_limit,
)
from objstore.server.process.memory_plan import PEERS_SHARE
from objstore.server.process.resource_limits import memory_limit
from objstore.server.request_path import Mode, Process
from objstore.server.root_key_manager import RootKeyManager
from objstore.server.workers.messages import NodePlace
from objstore.service.quotas.cluster_writes import cluster_writes
from objstore.storage.timed_system import TimedSystem

__all__ = ["ControlPlane", "open_cluster", "open_control_plane"]

_NODE_ID_BYTES: Final = 8

_log = structlog.get_logger("objstore.cluster")


class ControlPlane(NamedTuple):
    """A node that is a member of its cluster, and has not opened its catalog yet."""

    peers: Peers
    etcd: ClusterControl
    leases: ServingLeases
    directories: DataDirectories


@dataclass(frozen=True, kw_only=True)
class _LocalState:
    """What a starting node knows before it has contacted another node."""

    paths: tuple[Path, ...]
    """The directories of the node. A gateway has none."""
    standalone: StandaloneStore | None
    """The standalone store in the directories, which the new cluster adopts."""
    labels: DriveOwner
    """The store and the node that the directories are marked with. Both are empty for blank directories."""
    node_id: NodeId
    had_replica: bool
    """Whether the directories hold a catalog replica of a cluster. That proves that a cluster exists."""
    control_location: ControlLocation
    roster: Roster
    cluster_id: str
    """Empty if the node has never been in a cluster, or has lost its mirror."""

    @property
    def may_create_cluster(self) -> bool:
        """Whether the node has a standalone store or blank directories. Any other node would create a second cluster."""
        if self.standalone is not None:
            return True
        return bool(self.paths) and not self.had_replica and not self.labels.store


async def open_control_plane(
    process: Process,
    settings: Settings,
    secrets: Sequence[ClusterSecret],
    diagnosis: Diagnosis,
    drives_digest: Callable[[], int] = lambda: 0,
) -> ControlPlane:
    """Join the cluster, and register this node and its drives. Heartbeats carry the result of `drives_digest`."""
    cluster = settings.cluster
    readiness = process.readiness
    # A new etcd member goes into the first directory, so that is a catalog drive if there is one.
    paths = (*settings.storage.catalog_dirs, *settings.storage.dirs)
    await asyncio.to_thread(log_unlisted_catalog_drives, paths)
    system = TimedSystem(process.metrics.flush_seconds)

    # A standalone store in the directories stays open until the cluster has adopted it.
    async with standalone_store(settings, process.clock, system) as standalone:
        # 1. Read which node this is.
        local = await _read_local_state(cluster, paths, standalone)

        # 2. Find the other nodes. `cluster status` can ask this node from here on, and so show what it waits for.
        peers = await _listen_for_peers(process, cluster, local, drives_digest)
        diagnosis.serve(peers)
        await _find_nodes_and_time(process, peers)

        # 3. Stop if this node must not join: it was expelled, lacks etcd or its drives, or holds another store.
        expulsion = await process.stack.enter_async_context(
            enforce_expulsion(peers, local.node_id, paths)
        )
        await _guard_unmarked_directories(process, local)
        readiness.add_notice("nodes", partial(nodes_notice, peers))
        etcd_program = None
        if paths:
            member_directory = local.control_location.member
            etcd_program = await needed_program(cluster, local.roster, member_directory)
        if standalone is not None and not await asyncio.to_thread(_has_begun_migration, paths):
            await require_no_other(cluster, peers, standalone.store_id)

        # 4. Open the control store. etcd may have no majority yet.
        external_etcd = parse_control(cluster.control)
        setup = NodeSetup(secrets, external_etcd, etcd_program, local.control_location)
        etcd = await _open_control_store(process, setup, local, peers, expulsion)
        control = etcd.home.control
        members = MemberWatch(peers, control)
        await process.start(members.follow, is_vital=True)

        # 5. Wait until the cluster exists.
        readiness.step = awaited(control.cluster, cluster)
        bootstrapper = None
        if local.may_create_cluster:
            bootstrapper = Bootstrapper.of(settings, standalone, secrets[0])
        await begin_cluster(control, peers, cluster, bootstrapper)
        # The control store is current now. It may say that this node was expelled while it was offline.
        await expulsion.check()
        await members.load()

    # 6. Register the node and its drives.
    leases, directories = await _register_node(process, settings, local, peers, etcd)

    # 7. Wait for the admission of a new node.
    readiness.step = "joining etcd"
    await etcd.node.await_admission()
    return ControlPlane(peers, etcd, leases, directories)


async def open_cluster(process: Process, settings: Settings) -> Backend:
    """Join the cluster and open its stores. Return when every catalog partition has a leader."""
    readiness = process.readiness
    secrets = _read_secrets(settings)
    diagnosis = Diagnosis(readiness)
    directories: DataDirectories | None = None

    def drives_digest() -> int:
        """Return the digest of the local drives, or 0 for the heartbeats that are sent before they are open."""
        return 0 if directories is None else digest_of(*published_directories(directories))

    # Steps 1 to 7.
    plane = await open_control_plane(process, settings, secrets, diagnosis, drives_digest)
    peers, etcd, _, directories = plane
    control = etcd.home.control
    retrying = RetryingControlStore(control)

    # 8. Open the catalog.
    readiness.step = "opening the catalog"
    replicas = await open_catalog(process.stack, control, retrying, directories, peers, readiness)

    # 9. Open the data store.
    readiness.step = "opening the data store"
    drives = ClusterDrives(directories.cluster_id, peers.others, peers.watch, directories.drives)
    await drives.poll()
    rings = await open_rings(retrying, ())

    # 10. Adopt the root keys, and monitor the drives. A drive that returns gets a copy of the keys, and may hold the etcd member.
    root_keys = await _open_root_keys(control, secrets, settings, directories, peers, diagnosis)

    async def on_drive_return(returned: DataDirectory) -> None:
        etcd.home.join()
        await root_keys.add_directory(returned.directory)

    monitor = DriveMonitor(directories, etcd.home, replicas, on_return=on_drive_return)
    await process.start(drives.follow, monitor.run)

    # 11. Publish the shared settings, and catch up.
    await record_root_key(retrying, directories.node_id, root_keys.keys.access_key)
    await record_auto_encryption(retrying, directories.node_id, is_set=settings.kms.auto_encryption)
    differences = await diagnosis.differing_settings()
    for problem in differences:
        _log.warning("settings_differ", cause=problem.text)
    readiness.step = "catching up with the changes of the other nodes"
    await await_current(control)

    stores = _OpenStores(replicas.node, drives, rings, root_keys)
    notices = _banner_notices(directories, differences, etcd.removed.notice())
    return _backend(
        process, settings, plane, stores, secrets=secrets, diagnosis=diagnosis, notices=notices
    )


def _read_secrets(settings: Settings) -> Sequence[ClusterSecret]:
    if settings.cluster.cluster_secret_file is None:
        raise StartupError("cluster_secret_file is missing")
    return read_secret_file(settings.cluster.cluster_secret_file)


async def _read_local_state(
    cluster: ClusterSettings, paths: tuple[Path, ...], standalone: StandaloneStore | None
) -> _LocalState:
    """Read the node's identity and its last view of the cluster from its directories. A blank node gets a random ID."""
    address = own_node(cluster)
    labels = await asyncio.to_thread(owner_of, paths, address)
    if standalone is not None:
        require_first(cluster, standalone)
        node_id = standalone.node
    elif labels.node:
        node_id = labels.node
    elif paths:
        node_id = NodeId(os.urandom(_NODE_ID_BYTES).hex())
    else:
        node_id = name_without_disks(address)
    had_replica = await asyncio.to_thread(had_catalog_replica, paths)
    location = await asyncio.to_thread(locate_control, paths, node_id)
    roster, cluster_id = await asyncio.to_thread(
        stored_roster, cluster, node_id, paths, location, had_replica=had_replica
    )
    return _LocalState(
        paths=paths,
        standalone=standalone,
        labels=labels,
        node_id=node_id,
        had_replica=had_replica,
        control_location=location,
        roster=roster,
        cluster_id=cluster_id,
    )


async def _listen_for_peers(
    process: Process, cluster: ClusterSettings, local: _LocalState, drives_digest: Callable[[], int]
) -> Peers:
    """Open the peer port, and begin to dial the nodes of the roster."""
    peers = await process.stack.enter_async_context(
        listening(cluster, local.roster, process.clock, process.readiness, drives_digest)
    )
    peers.refresh(local.cluster_id)
    peers.payload_budget.limit_bytes = (memory_limit() or inf) * PEERS_SHARE
    return peers


async def _find_nodes_and_time(process: Process, peers: Peers) -> None:
    """Wait until the members or the founders of the cluster are known, and take their time before anything is written."""
    cluster_time = None
    if isinstance(process.clock, CorrectedClock):
        cluster_time = ClusterTime(process.clock, peers.others)
        cluster_time.register(peers.router)
        process.readiness.add_notice("system-clock", cluster_time.notice)
    follow_seeds = await find_cluster(peers, process.readiness)
    await process.start(follow_seeds)
    if cluster_time is not None:
        await cluster_time.start(partial(report_wait, process.readiness))
        await process.start(cluster_time.run)


async def _guard_unmarked_directories(process: Process, local: _LocalState) -> None:
    """Keep a node whose drives are only unreadable or not mounted yet from acting as a blank node."""
    if not local.paths or local.labels.node:
        return
    if not local.control_location.member and not local.roster.knows_cluster:
        await asyncio.to_thread(require_readable, local.paths)
    await process.start(partial(stop_for_late_drives, local.paths, local.node_id))


def _has_begun_migration(paths: Sequence[Path]) -> bool:
    """Return whether an earlier start has begun to turn a standalone store into a cluster."""
    return any(os.path.isdir(path / FOLDER) for path in paths)  # noqa: PTH112 - hides all errors


async def _open_control_store(
    process: Process, setup: NodeSetup, local: _LocalState, peers: Peers, expulsion: Expulsion
) -> ClusterControl:
    """Open the control store without waiting for a majority of etcd, and serve `cluster recover`, which restores one."""
    stack = process.stack
    etcd = await stack.enter_async_context(open_cluster_control(setup, peers, process.clock))
    control = etcd.home.control
    etcd.report_to(process.readiness)
    process.readiness.add_notice("etcd-member", etcd.node.notice)
    process.readiness.add_notice("removed", etcd.removed.notice)

    stack.callback(expulsion.unfollow)
    await expulsion.follow(control)

    this_node = ThisNode(peers.address, local.node_id, local.paths, peers.router)
    remove_member = None if etcd.membership is None else etcd.membership.remove
    recovery = ClusterRecovery(this_node, peers.others, control, remove_member)
    recovery.register()
    stack.push_async_callback(recovery.close)
    return etcd


async def _register_node(
    process: Process, settings: Settings, local: _LocalState, peers: Peers, etcd: ClusterControl
) -> tuple[ServingLeases, DataDirectories]:
    """Record the node and its drives in the control store, and serve the drives to the other nodes."""
    control = etcd.home.control
    if not local.paths:
        # The record of a gateway exists only while the gateway runs.
        process.stack.push_async_callback(deregister_gateway, control, local.node_id)
        await process.start(
            partial(keep_gateway_registered, control, local.node_id, settings.cluster)
        )
    owner = DriveOwner(control.cluster, local.node_id)
    leases = ServingLeases(
        local.node_id, control, peers.others, lambda: peers.roster.records, boot_time_s
    )
    leases.register(peers.router)

    process.readiness.step = "opening the directories"
    admission = etcd.node.admission
    awaits_admission = admission is not None and await admission.begin()
    directories = await _open_directories(
        process, settings, RetryingControlStore(control), owner, awaits_admission=awaits_admission
    )
    register_drives(peers.router, directories)
    await etcd.home.open(directories.listed)
    return leases, directories


async def _open_directories(
    process: Process,
    settings: Settings,
    control: ControlStore,
    owner: DriveOwner,
    *,
    awaits_admission: bool,
) -> DataDirectories:
    """Open the directories as drives of the cluster, and format the blank ones. A gateway gets an empty set."""
    system = TimedSystem(process.metrics.flush_seconds)
    if settings.storage.dirs:
        directories = await open_local_drives(
            settings, process.clock, system, control=control, owner=owner, is_held=awaits_admission
        )
    else:
        directories = await record_gateway(
            settings, process.clock, system, control=control, owner=owner
        )
    # The hook describes the catalog of a standalone node, so it applies to no drive of a cluster.
    directories.has_only_replica = lambda _drive: False
    process.stack.callback(directories.close)
    process.stack.callback(directories.record_clean_shutdown)
    await asyncio.to_thread(forget_control, in_service(directories))
    return directories


async def _open_root_keys(
    control: ControlStore,
    secrets: Sequence[ClusterSecret],
    settings: Settings,
    directories: DataDirectories,
    peers: Peers,
    diagnosis: Diagnosis,
) -> RootKeyManager:
    """Load the root keys of the cluster. A key pair in the settings takes precedence. The store key is always shared."""
    paths = in_service(directories)
    shared = await shared_root_keys(RetryingControlStore(control), secrets, paths)
    configured = configured_root_keys(settings.access, is_dev=False)
    keys = shared if configured is None else replace(configured, store_key=shared.store_key)
    manager = RootKeyManager(control, keys, shared.pair, key_directories(directories, Mode.SERVER))
    await manager.start(paths)
    diagnosis.settings = shared_settings(settings, manager.keys)

    async def on_rotation(current: RootKeys, stored: KeyPair) -> None:
        diagnosis.settings = shared_settings(settings, current)
        await replace_shared_pair(control, secrets, stored)

    manager.join(peers, on_rotation)
    return manager


def _banner_notices(
    directories: DataDirectories, differences: Sequence[Problem], removal_notice: str
) -> list[str]:
    notices = []
    if removal_notice:
        notices.append(f"REMOVED       {removal_notice}")
    if not directories.listed:
        notices.append("Gateway       this node holds no data")
    if not removal_notice:
        notices.append(
            "Cluster       `objstore-node cluster status` shows whether a node can be lost"
        )
    notices.extend(f"SETTINGS      {problem.text}" for problem in differences)
    return notices


class _OpenStores(NamedTuple):
    """The results of steps 8 to 10."""

    catalog_node: CatalogNode
    drives: ClusterDrives
    rings: DataRings
    root_keys: RootKeyManager


def _backend(  # noqa: PLR0913 - the results of all steps
    process: Process,
    settings: Settings,
    plane: ControlPlane,
    stores: _OpenStores,
    *,
    secrets: Sequence[ClusterSecret],
    diagnosis: Diagnosis,
    notices: Sequence[str],
) -> ClusterBackend:
    """Assemble the backend from the open parts, and add the jobs that only a cluster has."""
    peers, etcd, leases, directories = plane
    control = etcd.home.control
    catalog = stores.catalog_node.catalog
    inventory = DriveInventory(
        control,
        directories,
        settings.storage.drive_out_after_s,
        stores.drives.lists,
        has_managed_etcd=etcd.membership is not None,
    )
    mark_out = MarkOutJob(
        control,
        peers.others,
        peers.views,
        process.clock,
        settings.cluster.node_out_after_s,
        are_voters_known=leases.are_voters_known,
    )
    jobs = [
        mark_out,
        EtcdMembersJob(control, etcd.node, etcd.membership),
        RestoredBuckets(etcd.restored_buckets, control, catalog, process.clock),
        RollbackCheck(control, catalog, stores.drives, stores.rings, directories),
    ]
    secrets_text = Secret("\n".join(secret.text for secret in secrets))
    return ClusterBackend(
        settings=with_inline_limit(settings, INLINE_BYTES_REPLICATED),
        control=control,
        catalog=catalog,
        directories=directories,
        inventory=inventory,
        drives=stores.drives,
        distance=stores.drives.distance,
        rings=stores.rings,
        root_keys=stores.root_keys.keys,
        root_key_manager=stores.root_keys,
        jobs=jobs,
        notices=notices,
        peers=peers,
        place=NodePlace(directories.node_id, secrets_text),
        node=stores.catalog_node,
        etcd=etcd,
        diagnosis=diagnosis,
        leases=leases,
        clock=process.clock,
        lease=leases.lease,
        writes=cluster_writes(peers.router, peers.address, peers.others, process.clock.now()),
    )
