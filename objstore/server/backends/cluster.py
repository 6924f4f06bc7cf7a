"""The cluster backend: the control store is etcd, and the catalog and the data are spread over the nodes.

Startup order: peers, control store (which has the cluster ID), directories, catalog, data rings, root keys.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

import aiofiles.os

from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.control.proxy_store import STATE_WORD, register_control_reads
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import DRIVES, records_in, slot_of
from objstore.cluster.feature_level import register_feature_level
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.cluster_secret import read_secret_file
from objstore.config.nodes import SURVIVES, own_node
from objstore.config.root_keys import copy_root_keys
from objstore.config.settings import Secret, Settings
from objstore.consensus import ReplicaId
from objstore.drives.cluster_drives import ClusterDrives, register_drives
from objstore.drives.control_mirror import FOLDER
from objstore.drives.degraded import offline_count
from objstore.drives.directories import DataDirectories, DataDirectory
from objstore.drives.monitor import DriveMonitor
from objstore.drives.published import PublishedDirectory
from objstore.integrity.cluster_check import ClusterCheck
from objstore.membership.bootstrap import (
    Bootstrapper,
    awaited,
    begin_cluster,
    require_first,
    require_no_other,
)
from objstore.membership.catalog import open_catalog
from objstore.membership.changes import RingChanges
from objstore.membership.control_store import ClusterControl, needed_program, open_cluster_control
from objstore.membership.join import joined, nodes_notice
from objstore.membership.local_drives import (
    DriveOwner,
    had_catalog_replica,
    name_without_disks,
    open_local_drives,
    owner_of,
    record_gateway,
)
from objstore.membership.mark_out import MarkOutJob
from objstore.membership.redundancy import RedundancyHandler
from objstore.membership.root_keys import other_root_key, shared_root_keys
from objstore.membership.standalone_migration import forget_control, standalone_store
from objstore.metadata.nodes.node import CatalogNode
from objstore.metadata.replicas.statistics import ReplicaStatistics
from objstore.model.limits import INLINE_BYTES_REPLICATED
from objstore.model.names import BucketId, NodeId
from objstore.model.startup import StartupError
from objstore.observability.catalog_stats import CatalogStats
from objstore.replication.data_rings import open_rings
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.server.backends.interface import Backend, in_service, with_inline_limit
from objstore.server.request_path import Process, RequestPath
from objstore.server.workers.denials import gather_from_nodes
from objstore.server.workers.drive_updates import register_drive_failures
from objstore.server.workers.messages import NodePlace
from objstore.service.policy_warnings import register_policy_warnings
from objstore.service.quota_writes import register_quota_writes
from objstore.storage.scratch_folder import ScratchFolder
from objstore.storage.timed_system import TimedSystem

if TYPE_CHECKING:
    from objstore.console.admin.operation import Operation

__all__ = ["open_cluster"]


@dataclass(kw_only=True)
class ClusterBackend(Backend):
    """One node of a cluster. A node without directories is only a gateway."""

    failure_domain: ClassVar[str] = "nodes"

    control: EtcdMirror
    drives: ClusterDrives
    peers: Peers = field()
    node: CatalogNode
    etcd: ClusterControl
    changes: RingChanges = field(init=False)
    """Set by `serve_peers`."""

    def is_coordinator(self) -> bool:
        return self.node.coordination.driver.is_coordinator

    def catalog_writers(self) -> Iterable[CatalogStats]:
        return [store.stats for store in self.node.host.stores]

    def replica_statistics(self) -> ReplicaStatistics:
        return self.node.host.statistics(set(map(ReplicaId, self.drives.remote_in_service())))

    def is_catalog_balanced(self) -> bool:
        return self.node.coordination.driver.is_balanced

    def remote_directories(self) -> Sequence[PublishedDirectory]:
        return self.drives.others()

    def health(self) -> dict[str, object]:
        return super().health() | {"partitions_led": self.replica_statistics().states["leader"]}

    def share_with_workers(self, router: Router, page: SharedPage) -> None:
        self.control.publish_to(partial(page.__setitem__, STATE_WORD))
        register_control_reads(router, self.control)
        register_drive_failures(router, self.directories)
        self.node.register(router)

    def serve_peers(self, path: RequestPath) -> None:
        peers, gateway = self.peers, path.gateway

        async def bucket_names() -> Mapping[BucketId, str]:
            buckets = await gateway.registry.list(prefix="", after="", limit=0)
            return {bucket.bucket_id: bucket.name for bucket in buckets}

        async def stored_bytes() -> int:
            buckets = await gateway.registry.list(prefix="", after="", limit=0)
            usages = [await self.catalog.usage(bucket) for bucket in buckets]
            return sum(usage.size_bytes + usage.part_bytes for usage in usages)

        self.changes = RingChanges(
            self.control,
            peers.views,
            stored_bytes,
            None if self.etcd.membership is None else self.etcd.membership.remove,
            is_reduced=self.settings.s3.is_reduced,
        )
        check = ClusterCheck(
            self.node, self.drives, self.rings, self.directories, peers, bucket_names
        )
        redundancy = RedundancyHandler(
            self.control,
            self.node.replication_status,
            self.drives,
            is_reduced=self.settings.s3.is_reduced,
            etcd_missing=self.etcd.missing,
        )
        check.register(peers.router)
        redundancy.register(peers.router)
        self.changes.register(peers.router)
        register_feature_level(peers.router, self.control)
        register_policy_warnings(peers.router, self.control, gateway.registry)
        gather_from_nodes(peers.router, gateway.refused, peers.others)
        register_quota_writes(peers.router, gateway.quotas, peers.address, peers.others)

    def admin_operations(self) -> Iterable[Operation]:
        from objstore.console.admin.nodes import NodesView  # noqa: PLC0415 - loaded with the admin API

        return NodesView(self.peers.views, self.changes, self.rings).operations()


async def open_cluster(process: Process, settings: Settings) -> Backend:
    """Join the cluster. Return when every metadata partition has a leader."""
    secrets = _secrets(settings)
    peers, etcd, owner = await _join(process, settings, secrets[0])
    control = etcd.home.control
    retrying = RetryingControlStore(control)
    process.readiness.step = "opening the directories"
    directories = await _open_directories(process, settings, retrying, owner)
    register_drives(peers.router, directories)
    etcd.home.site = next(
        (site for site in directories.sites if site.directory == settings.storage.dirs[0]), None
    )
    process.readiness.step = "opening the catalogue"
    replicas = await open_catalog(
        process.stack, control, retrying, directories, peers, process.readiness
    )
    process.readiness.step = "opening the data"
    drives = ClusterDrives(directories.cluster_id, peers.others, peers.watch, directories.drives)
    await drives.look()
    records = records_in(await control.list(DRIVES)).values()
    rings = await open_rings(retrying, [slot_of(record) for record in records])
    root_keys = await shared_root_keys(retrying, secrets, settings.access, in_service(directories))

    def on_return(site: DataDirectory) -> None:
        copy_root_keys(root_keys, [site.directory])
        etcd.home.join()

    monitor = DriveMonitor(directories, etcd.home, replicas, on_return=on_return)
    await process.start(drives.follow, monitor.run)
    other_key = await other_root_key(retrying, directories.node_id, root_keys.access_key)
    process.readiness.add_notice("directories", partial(_offline_notice, directories, drives))
    return ClusterBackend(
        settings=with_inline_limit(settings, INLINE_BYTES_REPLICATED),
        control=control,
        catalog=replicas.node.catalog,
        directories=directories,
        drives=drives,
        distance=drives.distance,
        rings=rings,
        root_keys=root_keys,
        jobs=[MarkOutJob(control, peers.others, peers.views, process.clock)],
        notices=_notices(directories, other_key, etcd.removed.notice()),
        peers=peers,
        place=NodePlace(directories.node_id, Secret("\n".join(secret.text for secret in secrets))),
        node=replicas.node,
        etcd=etcd,
    )


def _secrets(settings: Settings) -> Sequence[ClusterSecret]:
    if settings.cluster.cluster_secret_file is None:
        raise StartupError("cluster_secret_file is missing")
    return read_secret_file(settings.cluster.cluster_secret_file)


async def _join(
    process: Process, settings: Settings, secret: ClusterSecret
) -> tuple[Peers, ClusterControl, DriveOwner]:
    """Connect to the peers and to etcd. The first node of a new cluster bootstraps it, from its standalone store if any."""
    stack, clock, metrics, readiness = process
    cluster, paths = settings.cluster, settings.storage.dirs
    async with standalone_store(settings, clock, TimedSystem(metrics.flush_seconds)) as standalone:
        marked = await asyncio.to_thread(owner_of, paths)
        new_id = NodeId(os.urandom(8).hex()) if paths else name_without_disks(own_node(cluster))
        node_id = marked.node or new_id
        if standalone is not None:
            require_first(cluster, standalone)
            node_id = standalone.node
        readiness.step = "finding the other nodes"
        peers = await stack.enter_async_context(joined(cluster, node_id, clock))
        readiness.add_notice("nodes", partial(nodes_notice, peers))
        program = await needed_program(cluster) if paths else None
        if standalone is not None and not await aiofiles.os.path.exists(paths[0] / FOLDER):
            await require_no_other(cluster, peers, standalone.store_id)
        mirror = await asyncio.to_thread(_mirror_directory, stack, paths)
        had_replica = await asyncio.to_thread(had_catalog_replica, paths)
        etcd = await stack.enter_async_context(
            open_cluster_control(cluster, peers, mirror, program, clock, had_part=had_replica)
        )
        readiness.add_notice("removed", etcd.removed.notice)
        control = etcd.home.control
        readiness.step = awaited(control.cluster, cluster)
        is_blank = bool(paths) and not (had_replica or marked.store)
        bootstrapper = Bootstrapper(standalone, secret) if standalone or is_blank else None
        await begin_cluster(control, peers, cluster, bootstrapper)
    return peers, etcd, DriveOwner(control.cluster, node_id)


def _mirror_directory(stack: AsyncExitStack, paths: Sequence[Path]) -> Path:
    """Return the directory for the local copy of etcd. A gateway keeps it in a temporary one."""
    if not paths:
        return stack.enter_context(closing(ScratchFolder())).path
    paths[0].mkdir(parents=True, exist_ok=True)
    return paths[0]


async def _open_directories(
    process: Process, settings: Settings, control: ControlStore, owner: DriveOwner
) -> DataDirectories:
    open_them = open_local_drives if settings.storage.dirs else record_gateway
    system = TimedSystem(process.metrics.flush_seconds)
    directories = await open_them(settings, process.clock, system, control=control, owner=owner)
    process.stack.callback(directories.close)
    process.stack.callback(directories.record_clean_shutdown)
    await asyncio.to_thread(forget_control, in_service(directories))
    return directories


def _offline_notice(directories: DataDirectories, drives: ClusterDrives) -> str:
    """Count the offline drives of all nodes. The text is served without authentication, so it names none."""
    remote = drives.others()
    offline = len(directories.away) + sum(bool(site.cause) for site in remote)
    total = len(directories.sites) + len(directories.unnamed) + len(remote)
    return offline_count(offline, total) if offline else ""


def _notices(directories: DataDirectories, other_key: str, removed: str) -> list[str]:
    lines = {
        "Gateway": "" if directories.sites else "this node holds no data",
        "Cluster": SURVIVES,
        "ROOT KEYS": other_key,
        "REMOVED": removed,
    }
    return [f"{label:14}{text}" for label, text in lines.items() if text]
