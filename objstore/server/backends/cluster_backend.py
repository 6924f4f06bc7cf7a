"""An open cluster node, as the composition root sees it. `objstore.server.backends.cluster` opens it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from objstore.cluster.cluster_time import CLOCK_WORD, CorrectedClock
from objstore.cluster.control.proxy_store import register_control_store
from objstore.cluster.feature_level import FeatureGate, register_feature_level
from objstore.cluster.peers.peers import Peers
from objstore.consensus import ReplicaId
from objstore.drive_management.inventory import DriveInventory
from objstore.drive_management.monitoring.mark_out import DriveMarkOutJob
from objstore.drive_management.monitoring.readiness_messages import offline_in_cluster
from objstore.drive_management.monitoring.space_meter import PHYSICAL, SPACE, Space
from objstore.drive_management.remote_drives import ClusterDrives
from objstore.etcd.cluster_control import ClusterControl
from objstore.etcd.drives.placement import MIRROR_COPIES
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.propagation.serving_leases import ServingLeases
from objstore.health.diagnosis import Diagnosis, drive_problems
from objstore.health.fault_tolerance import FAULT_TOLERANCE, ToleranceHandler
from objstore.health.node_loss_verdict import RedundancyHandler
from objstore.health.report import HealthChecks
from objstore.health.voter_survey import ClusterSurvey
from objstore.integrity.cluster_check import ClusterCheck
from objstore.metadata.cluster_catalog.assembly import CatalogNode
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.replicas.hosting.statistics import ReplicaStatistics
from objstore.model.instant import Clock
from objstore.model.names import BucketId
from objstore.node_management.changes.requests import RingChanges
from objstore.node_management.recovery.command import emptied_partitions
from objstore.observability.catalog_stats import CatalogStats
from objstore.observability.readiness import Readiness
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.server.backends.interface import (
    Backend,
)
from objstore.server.request_path import RequestPath
from objstore.server.workers.denials import gather_from_nodes
from objstore.server.workers.drive_updates import register_drive_failures
from objstore.server.workers.live_trace_polls import trace_nodes
from objstore.server.workers.peer_health import register_peer_health
from objstore.service.buckets.policy_warnings import register_policy_warnings

if TYPE_CHECKING:
    from objstore.admin.operation import Operation

__all__ = ["ClusterBackend"]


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


def _add_offline_notice(readiness: Readiness, inventory: DriveInventory) -> None:
    """Count the offline drives of all nodes. The text is served without authentication, so it names none."""

    def notice() -> str:
        causes = [one.cause for one in inventory.counted()]
        return offline_in_cluster(sum(map(bool, causes)), len(causes))

    readiness.add_notice(
        "directories",
        notice,
        is_remote=lambda: not any(one.cause for one in inventory.counted(is_local=True)),
    )
