"""The admin API operation `GET cluster`: drives, ring and health of the store."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.cluster.control.store import ControlStore
from objstore.drives.directories import DataDirectories
from objstore.drives.published import PublishedDirectory
from objstore.jobs.rebalance_progress import read_progress, space_advice
from objstore.model.errors import ObjstoreError
from objstore.observability.health import Readiness
from objstore.observability.metrics import Metrics
from objstore.placement import Ring
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import Drives
from objstore.replication.scheme import write_quorum
from objstore.storage import Drive as StoreDrive

__all__ = ["Cluster", "Drive", "RingShape", "StoreView"]

_ARCS_SHOWN: Final = 256
_TIMEOUT_S: Final = 2.0
_NO_USAGE: Final = {"size_bytes": 0, "free_bytes": 0, "reserve_bytes": 0, "errors": 0}


class Drive(msgspec.Struct, frozen=True):
    """A data directory."""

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
    """`ready`, `starting` or `draining`."""
    scheme: str
    """`k+m`: k data shards and m parity shards."""
    durable_shards_min: int
    """The number of shards that must be durable before a write is acknowledged; more if a node holds several."""
    problems: dict[str, str]
    """Current problems by subject, with the recommended action."""
    drives: list[Drive]
    ring: RingShape


@dataclass(frozen=True, kw_only=True)
class StoreView:
    """Describes the store as this node sees it."""

    directories: DataDirectories
    remote_directories: Callable[[], Sequence[PublishedDirectory]]
    drives: Drives
    """The drives of all nodes."""
    rings: DataRings
    is_reduced: bool
    readiness: Readiness
    metrics: Metrics
    control: ControlStore

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="cluster",
            summary="Get the drives, ring and health of the store.",
            serve=self._cluster,
            response=Cluster,
            action="objstore:GetCluster",
        )

    async def _cluster(self, _: AdminPrincipal, __: Nothing) -> Cluster:
        scheme = self.rings.schemes.of_class(is_reduced=self.is_reduced)
        readiness = self.readiness
        return Cluster(
            cluster_id=self.directories.cluster_id,
            node_id=self.directories.node_id,
            state=readiness.state.value,
            scheme=f"{scheme.k}+{scheme.m}",
            durable_shards_min=write_quorum(scheme, self.rings.tolerance),
            problems={**readiness.problems(), **readiness.notices(), **await self._rebalance()},
            drives=await self.list_drives(),
            ring=_shape(self.rings.current.widest),
        )

    async def _rebalance(self) -> dict[str, str]:
        """This problem is no readiness notice, because those are public and it names directories."""
        with suppress(ObjstoreError, TimeoutError):
            async with asyncio.timeout(_TIMEOUT_S):
                move = await read_progress(self.control)
            if move and move.ring_version == self.rings.version and move.missing_bytes:
                return {"rebalance": space_advice(move)}
        return {}

    async def list_drives(self) -> list[Drive]:
        """Return the drives of all nodes."""
        return [*self._drives(), *await self._remote_drives()]

    def _drives(self) -> list[Drive]:
        """Return the local drives with the usage that was last polled."""
        names = ("size_bytes", "free_bytes", "reserve_bytes", "errors")
        usage = {name: self.metrics.value(f"objstore_drive_{name}") for name in names}
        sites = self.directories
        found = [
            (site.slot, site.path, site.drive is not None, site.cause) for site in sites.listed
        ]
        found += [
            (slot, path, False, sites.offline.get(path, ""))
            for slot, path in sites.unlisted.items()
        ]
        return [
            Drive(
                slot=slot,
                directory=path,
                is_up=is_up,
                cause=cause,
                node="",
                **{name: int(values.get(slot, 0)) for name, values in usage.items()},
            )
            for slot, path, is_up, cause in found
        ]

    async def _remote_drives(self) -> list[Drive]:
        """Return the drives of other nodes, each with the address of its node."""
        drives, sites = self.drives, self.remote_directories()
        return list(
            await asyncio.gather(*(_remote_drive(drives[site.slot], site) for site in sites))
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


async def _remote_drive(drive: StoreDrive, site: PublishedDirectory) -> Drive:
    """Query the usage of a remote drive. One that does not respond is reported as offline."""
    node = site.directory.partition(" ")[0]
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            usage = await drive.usage()
    except (ObjstoreError, TimeoutError) as error:
        cause = site.cause or getattr(error, "message", "") or "no response"
        return Drive(site.slot, site.directory, is_up=False, cause=cause, node=node, **_NO_USAGE)
    return Drive(
        site.slot,
        site.directory,
        is_up=True,
        cause="",
        size_bytes=usage.total_bytes,
        free_bytes=usage.free_bytes,
        reserve_bytes=usage.reserve_bytes,
        errors=usage.errors_count,
        node=node,
    )
