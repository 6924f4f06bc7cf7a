"""The cluster backend: the control store is etcd, and the catalog and the data are spread over the nodes.

Startup order: peers, control store (which has the cluster ID), directories, catalog, data rings, root keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, ClassVar

import structlog

from objstore.cluster.cluster_time import CLOCK_WORD, CorrectedClock
from objstore.cluster.control.proxy_store import register_control_store
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate, register_feature_level
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.cluster_secret import read_secret_file
from objstore.config.root_keys import KeyPair, RootKeys, configured_root_keys
from objstore.config.settings import Secret, Settings
from objstore.consensus import ReplicaId
from objstore.drive_management.cluster_drives import ClusterDrives, register_drives
from objstore.drive_management.directories import DataDirectories, DataDirectory
from objstore.drive_management.inventory import DriveInventory
from objstore.drive_management.monitoring.mark_out import DriveMarkOutJob
from objstore.drive_management.monitoring.monitor import DriveMonitor
from objstore.drive_management.monitoring.space_meter import PHYSICAL, SPACE, Space
from objstore.drive_management.published import digest_of, published_directories
from objstore.etcd.cluster_control import ClusterControl
from objstore.etcd.member_selection import EtcdMembersJob
from objstore.etcd.mirror.directory import MIRROR_COPIES
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.mirror.serving_leases import ServingLeases
from objstore.etcd.mirror.sync import await_current
from objstore.etcd.recovery.restored_buckets import RestoredBuckets
from objstore.health.diagnosis import Diagnosis, Problem, drive_problems, shared_settings
from objstore.health.fault_tolerance import FAULT_TOLERANCE, ToleranceHandler
from objstore.health.redundancy import RedundancyHandler
from objstore.health.report import HealthChecks
from objstore.health.voter_survey import ClusterSurvey
from objstore.integrity.cluster_check import ClusterCheck
from objstore.metadata.nodes.node import CatalogNode
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.replicas.hosting.statistics import ReplicaStatistics
from objstore.model.instant import Clock
from objstore.model.limits import INLINE_BYTES_REPLICATED
from objstore.model.names import BucketId
from objstore.model.startup import StartupError
from objstore.node_management.changes.mark_out import MarkOutJob
from objstore.node_management.changes.requests import RingChanges
from objstore.node_management.joining.auto_encryption import record_auto_encryption
from objstore.node_management.joining.root_keys import (
    record_root_key,
    replace_shared_pair,
    shared_root_keys,
)
from objstore.node_management.joining.standalone_migration import forget_control
from objstore.node_management.local.catalog import open_catalog
from objstore.node_management.local.drive_rollback import RollbackCheck
from objstore.node_management.local.drives import (
    DriveOwner,
    open_local_drives,
    record_gateway,
)
from objstore.node_management.recovery.command import emptied_partitions
from objstore.observability.catalog_stats import CatalogStats
from objstore.observability.health import Readiness
from objstore.operating_system.machine import boot_time_s
from objstore.replication.data_rings import open_rings
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.server.backends.cluster_join import join_cluster_node
from objstore.server.backends.interface import (
    Backend,
    in_service,
    key_directories,
    with_inline_limit,
)
from objstore.server.request_path import Mode, Process, RequestPath
from objstore.server.root_keys import RootKeyManager
from objstore.server.workers.denials import gather_from_nodes
from objstore.server.workers.drive_updates import register_drive_failures
from objstore.server.workers.messages import NodePlace
from objstore.server.workers.peer_health import register_peer_health
from objstore.server.workers.trace_polls import trace_nodes
from objstore.service.buckets.policy_warnings import register_policy_warnings
from objstore.service.quotas.cluster_writes import cluster_writes
from objstore.storage.timed_system import TimedSystem

if TYPE_CHECKING:
    from objstore.admin.operation import Operation

__all__ = ["open_cluster", "open_control_plane"]

_log = structlog.get_logger("objstore.cluster")


@dataclass(kw_only=True)
class ClusterBackend(Backend):
    """One node of a cluster. A node without directories is only a gateway."""

    failure_domain: ClassVar[str] = "nodes"

    control: EtcdMirror
    drives: ClusterDrives
    peers: Peers = field()
    node: CatalogNode
    etcd: ClusterControl
    diagnosis: Diagnosis
    leases: ServingLeases = field()
    clock: Clock
    redundancy: RedundancyHandler = field(init=False)
    tolerance: ToleranceHandler = field(init=False)
    changes: RingChanges = field(init=False)
    """`serve_peers` sets these three."""

    def is_coordinator(self) -> bool:
        return self.node.coordination.driver.is_coordinator

    def is_removed(self) -> bool:
        return bool(self.etcd.removed.notice())

    def is_control_store_up(self) -> bool:
        return self.control.is_following

    def catalog_writers(self) -> Iterable[CatalogStats]:
        return [store.stats for store in self.node.host.stores]

    def replica_host(self) -> ReplicaHost:
        return self.node.host

    def cluster_drives(self) -> ClusterDrives:
        return self.drives

    def replica_statistics(self) -> ReplicaStatistics:
        return self.node.host.statistics(self.node.host.remote_in_service())

    def is_catalog_balanced(self) -> bool:
        return self.node.coordination.driver.is_balanced

    def health(self) -> dict[str, object]:
        return super().health() | {"partitions_led": self.replica_statistics().states["leader"]}

    def share_with_workers(self, router: Router, page: SharedPage) -> None:
        register_control_store(router, page, self.control)
        if isinstance(self.clock, CorrectedClock):
            self.clock.publish_to(partial(page.__setitem__, CLOCK_WORD))
        register_drive_failures(router, self.directories)
        register_peer_health(router, self.peers)
        self.node.register(router)
        self.node.host.board.share(router, page)

    def serve_peers(self, path: RequestPath) -> None:
        peers, gateway, drives = self.peers, path.gateway, self.drives
        self.node.host.remote_in_service = lambda: set(map(ReplicaId, drives.remote_in_service()))

        async def bucket_names() -> Mapping[BucketId, str]:
            return {bucket.bucket_id: bucket.name async for bucket in gateway.registry.scan()}

        async def stored_bytes() -> int:
            usages = [await self.catalog.usage(bucket) async for bucket in gateway.registry.scan()]
            return sum(usage.logical_bytes for usage in usages)

        async def space(_request: None) -> Space:
            from objstore.server.backends.capacity import capacity_reader  # noqa: PLC0415 - loaded with the admin API

            return await capacity_reader(self, path).space()

        peers.router.register(PHYSICAL, self.space_meter.local)
        peers.router.register(SPACE, space)

        survey = self._serve_tolerance()
        self.changes = RingChanges(
            self.control,
            peers.views,
            stored_bytes,
            survey.leader_reports,
            self.etcd.membership,
            drives=self.inventory.all,
            is_reduced=self.settings.s3.is_reduced,
        )
        check = ClusterCheck(
            self.node, self.drives, self.rings, self.directories, peers, bucket_names, self.control
        )
        check.register(peers.router)
        _add_offline_notice(path.readiness, self.inventory)
        self.drive_mark_out = DriveMarkOutJob(
            self.inventory, self.drives, self.clock, self.node.coordination.driver.is_balanced_for
        )
        self.diagnosis.store_checks |= {
            "the rebalance": self.changes.problems,
            "earlier recoveries": partial(emptied_partitions, self.control),
            "the members of etcd": self.etcd.node.hanging_members,
            "the drives": partial(drive_problems, self.inventory),
            "the root keys": self.root_key_manager.problems,
        }
        self.changes.register(peers.router)
        register_feature_level(peers.router, self.control)
        register_policy_warnings(peers.router, self.control, gateway.registry)
        gather_from_nodes(peers.router, gateway.refused, peers.others)
        trace_nodes(peers.router, gateway.instruments.live, peers.others)

    def _serve_tolerance(self) -> ClusterSurvey:
        async def mirror_copies() -> int:
            return MIRROR_COPIES if await self.etcd.rebuild.is_possible() else 0

        survey = ClusterSurvey(
            self.control,
            self.catalog,
            self.node.replication_status,
            self.peers.others,
            self.etcd.node.member_states,
            mirror_copies,
        )
        survey.register(self.peers.router)
        self.tolerance = ToleranceHandler(
            control=self.control,
            drives=self.drives,
            survey=survey.run,
            domain=self.failure_domain,
            is_reduced=self.settings.s3.is_reduced,
        )
        self.peers.router.register(FAULT_TOLERANCE, lambda _: self.tolerance.report())
        self.redundancy = RedundancyHandler(self.tolerance, self.etcd.node.missing)
        self.redundancy.register(self.peers.router)
        return survey

    def tolerance_handler(self) -> ToleranceHandler:
        return self.tolerance

    def health_checks(self, _readiness: Readiness) -> HealthChecks:
        return HealthChecks(
            problems={"the problems of the nodes": self.diagnosis.problems},
            fault_tolerance=self.tolerance.report,
            nodes=lambda: asyncio.sleep(0, self.peers.views()),
            safety=self.redundancy.redundancy,
            feature_level=FeatureGate(self.control).status,
            etcd_versions=self.etcd.node.versions,
        )

    def admin_operations(self) -> Iterable[Operation]:
        from objstore.admin.store.nodes import NodesView  # noqa: PLC0415 - loaded with the admin API

        return NodesView(self.peers.views, self.changes, self.redundancy.next_loss).operations()


async def open_control_plane(
    process: Process,
    settings: Settings,
    secrets: Sequence[ClusterSecret],
    diagnosis: Diagnosis,
    drives_digest: Callable[[], int] = int,
) -> tuple[Peers, ClusterControl, ServingLeases, DataDirectories]:
    """Join the cluster, and register this node and its drives."""
    peers, etcd, owner = await join_cluster_node(
        process, settings, secrets, diagnosis.serve, drives_digest
    )
    control = etcd.home.control
    leases = ServingLeases(
        owner.node, control, peers.others, lambda: peers.roster.records, boot_time_s
    )
    leases.register(peers.router)
    retrying = RetryingControlStore(control)
    process.readiness.step = "opening the directories"
    is_held = etcd.node.admission is not None and await etcd.node.admission.begin()
    directories = await _open_directories(process, settings, retrying, owner, is_held=is_held)
    register_drives(peers.router, directories)
    await etcd.home.open(directories.listed)
    process.readiness.step = "joining etcd"
    await etcd.node.await_admission()
    return peers, etcd, leases, directories


async def _open_root_keys(
    control: ControlStore,
    secrets: Sequence[ClusterSecret],
    settings: Settings,
    directories: DataDirectories,
    peers: Peers,
    diagnosis: Diagnosis,
) -> RootKeyManager:
    retrying, paths = RetryingControlStore(control), in_service(directories)
    keys = shared = await shared_root_keys(retrying, secrets, paths)
    if configured := configured_root_keys(settings.access, is_dev=False):
        keys = replace(configured, store_key=shared.store_key)
    manager = RootKeyManager(control, keys, shared.pair, key_directories(directories, Mode.SERVER))
    await manager.start(paths)
    diagnosis.settings = shared_settings(settings, manager.keys)

    async def on_change(current: RootKeys, stored: KeyPair) -> None:
        diagnosis.settings = shared_settings(settings, current)
        await replace_shared_pair(control, secrets, stored)

    manager.join(peers, on_change)
    return manager


async def open_cluster(process: Process, settings: Settings) -> Backend:
    """Join the cluster. Return when every metadata partition has a leader."""
    secrets, diagnosis = _secrets(settings), Diagnosis(process.readiness)
    directories: DataDirectories | None = None

    def digest() -> int:
        return 0 if directories is None else digest_of(*published_directories(directories))

    peers, etcd, leases, directories = await open_control_plane(
        process, settings, secrets, diagnosis, digest
    )
    control, retrying = etcd.home.control, RetryingControlStore(etcd.home.control)
    process.readiness.step = "opening the catalog"
    replicas = await open_catalog(
        process.stack, control, retrying, directories, peers, process.readiness
    )
    process.readiness.step = "opening the data store"
    drives = ClusterDrives(directories.cluster_id, peers.others, peers.watch, directories.drives)
    await drives.poll()
    rings = await open_rings(retrying, ())
    root_keys = await _open_root_keys(control, secrets, settings, directories, peers, diagnosis)

    async def on_return(site: DataDirectory) -> None:
        etcd.home.join()
        await root_keys.add_directory(site.directory)

    monitor = DriveMonitor(directories, etcd.home, replicas, on_return=on_return)
    await process.start(drives.follow, monitor.run)
    await record_root_key(retrying, directories.node_id, root_keys.keys.access_key)
    await record_auto_encryption(retrying, directories.node_id, is_set=settings.kms.auto_encryption)
    differences = await diagnosis.differing_settings()
    for problem in differences:
        _log.warning("settings_differ", cause=problem.text)
    process.readiness.step = "catching up with the changes of the other nodes"
    await await_current(control)
    out_after_s = settings.storage.drive_out_after_s
    return ClusterBackend(
        settings=with_inline_limit(settings, INLINE_BYTES_REPLICATED),
        control=control,
        catalog=replicas.node.catalog,
        directories=directories,
        inventory=DriveInventory(
            control, directories, out_after_s, drives.lists, has_managed_etcd=bool(etcd.membership)
        ),
        drives=drives,
        distance=drives.distance,
        rings=rings,
        root_keys=root_keys.keys,
        root_key_manager=root_keys,
        jobs=[
            *_membership_jobs(process, settings, peers, etcd, leases),
            RestoredBuckets(etcd.restored_buckets, control, replicas.node.catalog, process.clock),
            RollbackCheck(control, replicas.node.catalog, drives, rings, directories),
        ],
        notices=_notices(directories, differences, etcd.removed.notice()),
        peers=peers,
        place=NodePlace(directories.node_id, Secret("\n".join(secret.text for secret in secrets))),
        node=replicas.node,
        etcd=etcd,
        diagnosis=diagnosis,
        leases=leases,
        clock=process.clock,
        lease=leases.lease,
        writes=cluster_writes(peers.router, peers.address, peers.others, process.clock.now()),
    )


def _membership_jobs(
    process: Process, settings: Settings, peers: Peers, etcd: ClusterControl, leases: ServingLeases
) -> tuple[MarkOutJob, EtcdMembersJob]:
    control = etcd.home.control
    mark_out = MarkOutJob(
        control,
        peers.others,
        peers.views,
        process.clock,
        settings.cluster.node_out_after_s,
        are_voters_known=leases.are_voters_known,
    )
    return mark_out, EtcdMembersJob(control, etcd.node, etcd.membership)


def _secrets(settings: Settings) -> Sequence[ClusterSecret]:
    if settings.cluster.cluster_secret_file is None:
        raise StartupError("cluster_secret_file is missing")
    return read_secret_file(settings.cluster.cluster_secret_file)


async def _open_directories(
    process: Process, settings: Settings, control: ControlStore, owner: DriveOwner, *, is_held: bool
) -> DataDirectories:
    open_them = (
        partial(open_local_drives, is_held=is_held) if settings.storage.dirs else record_gateway
    )
    system = TimedSystem(process.metrics.flush_seconds)
    directories = await open_them(settings, process.clock, system, control=control, owner=owner)
    process.stack.callback(directories.close)
    process.stack.callback(directories.record_clean_shutdown)
    await asyncio.to_thread(forget_control, in_service(directories))
    return directories


def _add_offline_notice(readiness: Readiness, inventory: DriveInventory) -> None:
    """Count the offline drives of all nodes. The text is served without authentication, so it names none."""

    def notice() -> str:
        causes = [one.cause for one in inventory.counted()]
        offline = sum(map(bool, causes))
        return f"{offline} of {len(causes)} directories offline in the cluster" if offline else ""

    readiness.add_notice(
        "directories",
        notice,
        is_remote=lambda: not any(one.cause for one in inventory.counted(is_local=True)),
    )


def _notices(
    directories: DataDirectories, differences: Sequence[Problem], removed: str
) -> list[str]:
    status = "`objstore-node cluster status` shows whether a node can be lost"
    lines = [
        ("REMOVED", removed),
        ("Gateway", "" if directories.listed else "this node holds no data"),
        ("Cluster", "" if removed else status),
        *(("SETTINGS", problem.text) for problem in differences),
    ]
    return [f"{label:14}{text}" for label, text in lines if text]
