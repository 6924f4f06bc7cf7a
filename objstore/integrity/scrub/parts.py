"""The components of a node that the scrub uses."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from objstore.cluster.control.store import ControlStore
from objstore.config.settings import StorageSettings
from objstore.drive_management.directories import DataDirectory
from objstore.jobs.healing.rebalance import NodeCatalog
from objstore.jobs.healing.repair import Repairer
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.unreplicated.writer import CatalogWriter
from objstore.model.instant import Clock
from objstore.replication.locations import Drives, ShardLocations
from objstore.rpc.client import RemoteNode
from objstore.service.object_data.lost_data import LostData
from objstore.service.registry import BucketRegistry
from objstore.storage import PosixDrive

__all__ = ["ScrubParts"]


@dataclass(frozen=True, kw_only=True)
class ScrubParts:
    """Supplied by the composition root."""

    settings: StorageSettings
    clock: Clock
    control: ControlStore
    registry: BucketRegistry
    catalog: NodeCatalog
    drives: Drives
    """The drives of all nodes."""
    locations: ShardLocations
    repairer: Repairer
    lost_data: LostData
    sites: Sequence[DataDirectory]
    """The directories of this node."""
    host: ReplicaHost | None
    """None if the catalog has no replicas."""
    writer: CatalogWriter | None
    """None if the catalog has replicas."""
    peers: Sequence[RemoteNode] | None
    """None on a standalone node."""
    is_coordinator: Callable[[], bool]
    is_contended: Callable[[], Awaitable[bool]]

    def scratch_drives(self) -> list[PosixDrive]:
        return [one.drive for one in self.sites if one.drive and not one.drive.is_suspended]
