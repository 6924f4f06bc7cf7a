"""The interface between the composition root and a backend. The defaults describe a standalone node."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.stored_rings import METADATA_RINGS, newest_ring
from objstore.config.settings import Settings
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.inventory import DriveInventory
from objstore.drive_management.monitoring.space_meter import SpaceMeter
from objstore.health.diagnosis import Diagnosis, Problem, slow_drives
from objstore.jobs.healing.rebalance import NodeCatalog
from objstore.jobs.healing.rebalance_progress import lack_of_space
from objstore.jobs.job import Job
from objstore.metadata.replicas.hosting.statistics import NO_REPLICAS, ReplicaStatistics
from objstore.observability.catalog_stats import CatalogStats
from objstore.observability.readiness import Readiness
from objstore.operating_system.hung_directories import responding
from objstore.replication.protection import Protection, protection_of
from objstore.replication.scheme import describe_ring
from objstore.rpc.router import Router
from objstore.server.request_path import Mode, RequestPath, Stores
from objstore.server.root_key_manager import KeyDirectories, RootKeyManager
from objstore.service.quotas.writes_in_flight import WritesInFlight
from objstore.service.writes.gated_catalog import GatedCatalog

if TYPE_CHECKING:
    from objstore.admin.operation import Operation
    from objstore.cluster.peers.peers import Peers
    from objstore.drive_management.monitoring.mark_out import DriveMarkOutJob
    from objstore.drive_management.remote_drives import ClusterDrives
    from objstore.etcd.propagation.serving_leases import ServingLeases
    from objstore.health.fault_tolerance import ToleranceHandler
    from objstore.health.report import HealthChecks
    from objstore.metadata.replicas.hosting.host import ReplicaHost
    from objstore.rpc.shared_page import SharedPage
    from objstore.server.workers.messages import NodePlace

__all__ = ["Backend", "in_service", "key_directories", "with_inline_limit"]


@dataclass(kw_only=True)
class Backend(Stores, ABC):
    """The open stores of a node. `settings` has the directories and the inline limit as the store uses them."""

    failure_domain: ClassVar[str] = "directories"

    catalog: NodeCatalog
    writes: WritesInFlight
    directories: DataDirectories
    inventory: DriveInventory
    root_key_manager: RootKeyManager
    drive_mark_out: DriveMarkOutJob | None = None
    """None if the catalog has no replicas."""
    jobs: Sequence[Job] = ()
    """Jobs that only this backend needs."""
    notices: Sequence[str] = ()
    """Lines of the start banner that only this backend has."""
    peers: Peers | None = None
    leases: ServingLeases | None = None
    place: NodePlace | None = None
    """What a worker needs to reach the peers."""

    @abstractmethod
    def catalog_writers(self) -> Iterable[CatalogStats]: ...

    @abstractmethod
    def share_with_workers(self, router: Router, page: SharedPage) -> None:
        """Give worker processes access to the control store and the catalog."""

    @abstractmethod
    def tolerance_handler(self) -> ToleranceHandler: ...

    def health_checks(self, readiness: Readiness) -> HealthChecks:
        from objstore.health.report import HealthChecks  # noqa: PLC0415 - loaded after the start

        async def rebalance() -> list[Problem]:
            text = await lack_of_space(self.control, self.rings.version)
            return [Problem(name="rebalance", text=text)] if text else []

        return HealthChecks(
            problems={
                "the server": Diagnosis(readiness).problems,
                "the rebalance": rebalance,
                "the drives": lambda: slow_drives(self.inventory),
                "the root keys": self.root_key_manager.problems,
            },
            fault_tolerance=self.tolerance_handler().report,
        )

    @cached_property
    def job_catalog(self) -> NodeCatalog:
        """The catalog behind the feature gate, for code that submits commands outside the gateway."""
        return GatedCatalog(self.catalog, FeatureGate(self.control))

    @cached_property
    def space_meter(self) -> SpaceMeter:
        return SpaceMeter(
            self.directories, self.inventory, () if self.peers is None else self.peers.others
        )

    def is_coordinator(self) -> bool:
        return True

    def is_control_store_up(self) -> bool:
        return True

    def replica_host(self) -> ReplicaHost | None:
        """Return None if the catalog has no replicas."""
        return None

    def cluster_drives(self) -> ClusterDrives | None:
        return None

    def replica_statistics(self) -> ReplicaStatistics:
        return NO_REPLICAS

    def is_catalog_balanced(self) -> bool:
        """Return whether every metadata partition is known to have the replicas that the ring assigns."""
        return not self.replica_statistics().unaligned

    def serve_peers(self, path: RequestPath) -> None:
        """Register the RPC methods that need the gateway."""

    def admin_operations(self) -> Iterable[Operation]:
        """Return the admin API operations that only this backend has."""
        return ()

    def is_removed(self) -> bool:
        """Return whether this node was removed from its cluster."""
        return False

    def describe_durability(self) -> str:
        is_reduced = self.settings.s3.is_reduced
        return describe_ring(self.rings.current, self.failure_domain, is_reduced=is_reduced)

    async def protection(self) -> Protection:
        catalog, is_reduced = (
            await newest_ring(self.control, METADATA_RINGS),
            self.settings.s3.is_reduced,
        )
        replicas = 1 if catalog is None else catalog.width
        return protection_of(self.rings.current, replicas, catalog=catalog, is_reduced=is_reduced)

    def health(self) -> dict[str, object]:
        """Return the document of `/_/health/cluster`. It is served without authentication."""
        directories, drives = self.directories, self.inventory.counted()
        return {
            "cluster_id": directories.cluster_id,
            "node_id": directories.node_id,
            "drives": sum(one.is_local for one in drives),
            "drives_offline": sum(one.is_local for one in drives if one.cause),
            "store_drives": len(drives),
            "store_drives_offline": sum(bool(one.cause) for one in drives),
            "store_drives_full": sum(one.is_full for one in drives),
            "scheme": self.describe_durability(),
        }


def in_service(directories: DataDirectories) -> list[Path]:
    return responding(site.directory for site in directories.listed if site.drive is not None)


def key_directories(directories: DataDirectories, mode: Mode) -> KeyDirectories:
    return KeyDirectories(
        in_service=lambda: in_service(directories),
        are_asleep=directories.is_asleep,
        is_read_only=mode is Mode.OFFLINE_READ,
    )


def with_inline_limit(settings: Settings, default_bytes: int) -> Settings:
    """Apply the backend's default unless the operator set a limit."""
    if settings.storage.inline_limit_bytes is not None:
        return settings
    return replace(settings, storage=replace(settings.storage, inline_limit_bytes=default_bytes))
