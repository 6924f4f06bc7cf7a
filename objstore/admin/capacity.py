"""The admin API operation `GET capacity`: filesystem space and the size of the stored objects."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.store import Drive
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_capacities import read_drive_counts, sum_filesystems
from objstore.drives.space_meter import SpaceMeter
from objstore.metadata.catalog import Catalog
from objstore.model.errors import NoSuchBucket
from objstore.model.objects import Usage
from objstore.service.registry import BucketRegistry

__all__ = ["Capacity", "capacity_operation"]


class Capacity(msgspec.Struct, frozen=True, kw_only=True):
    """Filesystem space of the online drives, and the contents of all buckets of all accounts."""

    size_bytes: int
    """Raw size of the filesystems. Drives of one node that share a filesystem count once."""
    free_bytes: int
    """Raw free space. Other programs that use the same filesystems reduce it too."""
    stored_bytes: int
    """Size of all object versions and incomplete multipart uploads, before replication or erasure coding."""
    objects: int
    buckets: int
    logical_bytes: int = 0
    """The same as `stored_bytes`. Every copy counts in full, and so does what snapshots keep."""
    physical_bytes: int = 0
    """Space that shard files and catalogs take, with redundancy and without the trash. A shared file counts once."""
    is_physical_partial: bool = False
    """A drive is offline or not measured yet, or its node runs an older release."""


def capacity_operation(
    list_drives: Callable[[], Awaitable[Sequence[Drive]]],
    control: ControlStore,
    registry: BucketRegistry,
    catalog: Catalog,
    meter: SpaceMeter,
) -> Operation:
    async def serve(_principal: AdminPrincipal, _: Nothing) -> Capacity:
        drives, counts = await list_drives(), await read_drive_counts(control)
        usages: list[Usage] = []
        async for bucket in registry.scan():
            with suppress(NoSuchBucket):  # It was deleted after the listing.
                usages.append(await catalog.usage(bucket))
            await asyncio.sleep(0)
        space = await meter.total()
        logical_bytes = sum(usage.logical_bytes for usage in usages)
        return Capacity(
            size_bytes=sum_filesystems({one.slot: one.size_bytes for one in drives}, counts),
            free_bytes=sum_filesystems({one.slot: one.free_bytes for one in drives}, counts),
            stored_bytes=logical_bytes,
            objects=sum(usage.objects for usage in usages),
            buckets=len(usages),
            logical_bytes=logical_bytes,
            physical_bytes=space.physical_bytes,
            is_physical_partial=space.is_physical_partial,
        )

    return Operation(
        method="GET",
        path="capacity",
        meaning="Get the filesystem space and the logical and physical size of the stored objects.",
        serve=serve,
        gives=Capacity,
        action="objstore:GetCluster",
        is_long=True,
    )
