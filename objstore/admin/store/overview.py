"""The admin API operation `GET cluster`: drives, ring and health of the store."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import NEW_CLUSTER_KEY, mirrored_level
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.inventory import DriveInventory, KnownDrive
from objstore.jobs.healing.rebalance_progress import lack_of_space
from objstore.model.drive_roles import DATA_ROLE, DriveRole
from objstore.model.errors import ObjstoreError
from objstore.observability.readiness import Readiness
from objstore.placement import Ring
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import Drives
from objstore.replication.scheme import write_quorum
from objstore.storage.drive import DriveUsage

__all__ = ["Cluster", "Drive", "FeatureLevel", "HealthRequest", "RingShape", "StoreView"]

_ARCS_SHOWN: Final = 256
_TIMEOUT_S: Final = 2.0
_NO_USAGE: Final = DriveUsage(0, 0, 0, 0, 0, 0)


class Drive(msgspec.Struct, frozen=True):
    """A data directory or a catalog directory."""

    slot: str
    """The drive's ID in the rings; empty if it was never in service."""
    directory: str
    is_up: bool
    cause: str
    """Why the drive is offline."""
    size_bytes: int
    free_bytes: int
    reserve_bytes: int
    """Space reserved for deletes and repairs."""
    errors: int
    """Errors since the drive was opened."""
    node: str = ""
    """The node's address, which also prefixes `directory`; empty for drives of the responding node."""
    drive_id: str = ""
    is_full: bool = False
    """It is out of space or inodes."""
    mark: str = ""
    """`catalog` if it gets no catalog replicas, `out` if it gets no shards either, or `retired`. Otherwise empty."""
    next_step: str = ""
    """What happens next to an offline or retired drive, and when."""
    slowness: str = ""
    """Why the drive counts as slow; empty if it does not."""
    role: DriveRole = DATA_ROLE
    """A `catalog` drive holds catalog replicas and no shards, and adds nothing to the capacity."""


class RingShape(msgspec.Struct, frozen=True):
    """The ring that determines the placement of new data."""

    version: int
    partitions: int
    width: int
    homes: list[list[int]]
    """For each of 256 equal arcs, the primary drives of its first partition, as indexes into `slots`."""
    slots: list[str]


class Cluster(msgspec.Struct, frozen=True):
    """The drives, ring and health of the store."""

    cluster_id: str
    node_id: str
    state: str
    """`ready`, `starting` or `draining`; `stopped` if a command has opened the store without a server."""
    scheme: str
    """`k+m`: k data shards and m parity shards."""
    durable_shards_min: int
    """The number of shards that must be durable before a write is acknowledged; more if a node holds several."""
    problems: dict[str, str]
    """The problems of the responding node by subject, with the recommended action. `GET health` has those of the store."""
    drives: list[Drive]
    ring: RingShape
    released: list[Drive] = []
    """The retired drives that are empty. `next_step` says whether one can be pulled. They are not in `drives`."""


class FeatureLevel(msgspec.Struct, frozen=True):
    """The feature level of the store. A release that does not support it cannot open the store."""

    level: int
    is_upgraded: bool
    """Whether an older release has run the store."""


class HealthRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `GET health`."""

    is_brief: bool = False
    """Omit the versions, `safety` and the limits on nodes and zones. The verdict and the problems are the same."""


@dataclass(frozen=True, kw_only=True)
class StoreView:
    """Describes the store as this node sees it."""

    directories: DataDirectories
    inventory: DriveInventory
    drives: Drives
    """The drives of all nodes."""
    rings: DataRings
    is_reduced: bool
    readiness: Readiness
    control: ControlStore

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="cluster",
            summary="Get the drives, ring and health of the store.",
            serve=self._cluster,
            action="objstore:GetCluster",
        )
        yield Operation(
            method="GET",
            path="feature-level",
            summary="Get the feature level. This needs no permission, because any user's request can raise it.",
            serve=self._feature_level,
        )

    async def _feature_level(self, _: AdminPrincipal, __: Nothing) -> FeatureLevel:
        return FeatureLevel(
            await mirrored_level(self.control), not await self.control.list(NEW_CLUSTER_KEY)
        )

    async def _cluster(self, _: AdminPrincipal, __: Nothing) -> Cluster:
        scheme = self.rings.schemes.of_class(is_reduced=self.is_reduced)
        readiness = self.readiness
        await self.inventory.work()
        return Cluster(
            cluster_id=self.directories.cluster_id,
            node_id=self.directories.node_id,
            state=readiness.state.value,
            scheme=f"{scheme.k}+{scheme.m}",
            durable_shards_min=write_quorum(scheme, self.rings.tolerance),
            problems={**readiness.problems(), **readiness.notices(), **await self._rebalance()},
            drives=await self.list_drives(),
            ring=_shape(self.rings.current.widest),
            released=[await self._drive(one) for one in self.inventory.all() if one.is_released],
        )

    async def _rebalance(self) -> dict[str, str]:
        """This problem is no readiness notice, because those are public and it names directories."""
        with suppress(ObjstoreError, TimeoutError):
            async with asyncio.timeout(_TIMEOUT_S):
                if text := await lack_of_space(self.control, self.rings.version):
                    return {"rebalance": text}
        return {}

    async def list_drives(self) -> list[Drive]:
        """Return the drives of all nodes."""
        return list(await asyncio.gather(*map(self._drive, self.inventory.counted())))

    async def _drive(self, known: KnownDrive) -> Drive:
        """A local drive has the usage that was last polled. A remote one is queried, and has that usage if it is busy."""
        cause, usage = known.cause, self.inventory.usages.get(known.slot, _NO_USAGE)
        if not known.is_local:
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    usage = _NO_USAGE if cause else await self.drives[known.slot].usage()
            except TimeoutError:
                pass
            except (ObjstoreError, KeyError) as error:
                cause, usage = getattr(error, "message", "") or "no response", _NO_USAGE
        return Drive(
            slot=known.slot,
            directory=known.path if known.is_local else known.name,
            is_up=not cause,
            cause=cause,
            size_bytes=usage.total_bytes,
            free_bytes=usage.free_bytes,
            reserve_bytes=usage.reserve_bytes,
            errors=usage.errors_count,
            node="" if known.is_local else known.address,
            drive_id=known.drive_id,
            is_full=not cause and bool(usage.shortage),
            mark=known.mark,
            slowness=known.slowness,
            role=known.role,
            next_step=self.inventory.next_step(known),
        )


def _shape(ring: Ring) -> RingShape:
    rows = ring.rows()
    step = max(1, len(rows) // _ARCS_SHOWN)
    return RingShape(
        version=ring.version,
        partitions=ring.partitions_count,
        width=ring.width,
        homes=[list(row) for row in rows[::step]],
        slots=[member.drive for member in ring.members],
    )
