"""The admin API operation `GET capacity`: filesystem space and the size of the stored objects."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from objstore.admin.buckets.contents import ContentsReader, add_contents
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.store.overview import Drive, StoreView
from objstore.cluster.drive_capacities import read_drive_counts, sum_filesystems
from objstore.drive_management.monitoring.space_meter import (
    FileBytes,
    Measurement,
    Space,
    SpaceMeter,
)
from objstore.metadata.catalog import Catalog
from objstore.model.drive_roles import DATA_ROLE
from objstore.model.errors import NoSuchBucket, ObjstoreError
from objstore.model.names import DriveId
from objstore.model.objects import Scheme, Usage
from objstore.model.sizes import Contents, SpaceBreakdown, UsableSpace
from objstore.placement import Ring
from objstore.replication.placement_report import ring_capacity
from objstore.replication.scheme import COPIED_BYTES_MAX, SMALL_BYTES_MAX, schemes_of
from objstore.service.registry import BucketRegistry

__all__ = ["Capacity", "CapacityReader", "capacity_operation", "usable_free"]

_CATALOG_COPIES: Final = 3
_USAGE_S: Final = 0.5


class Capacity(msgspec.Struct, frozen=True, kw_only=True):
    """Filesystem space of the online drives, and the contents of all buckets of all accounts."""

    size_bytes: int
    """Raw size of the filesystems of the data drives. Drives of one node that share a filesystem count once."""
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
    usable_free: tuple[UsableSpace, ...] = ()
    """Free space after redundancy in the default storage class, by object size. Empty while a drive is offline or unmeasured."""
    breakdown: SpaceBreakdown | None = None
    """Where the space goes, and how much more fits. Older releases omit it."""
    catalog_size_bytes: int = 0
    """Raw size of the catalog drives."""
    catalog_free_bytes: int = 0


def usable_free(
    ring: Ring,
    drives: Sequence[Drive],
    counts: Mapping[str, int],
    trash: Mapping[str, int],
    *,
    is_reduced: bool,
) -> tuple[UsableSpace, ...]:
    """`counts` has the number of drives that share each drive's filesystem, and `trash` the bytes that each can purge."""

    def room(drive: Drive) -> int:
        spare = (drive.free_bytes - drive.reserve_bytes) // counts.get(drive.slot, 1)
        if drive.is_full:  # Without inodes, free bytes are of no use.
            spare = min(0, spare)
        return max(1, spare + trash.get(drive.slot, 0))  # To `ring_capacity`, 0 means unknown.

    free = {DriveId(one.slot): room(one) for one in drives if one.is_up and one.size_bytes}
    schemes, sizes = schemes_of(ring), (COPIED_BYTES_MAX, SMALL_BYTES_MAX, 2**53 - 1)
    return tuple(
        UsableSpace(size, capacity.usable_bytes if free[capacity.first_full[0]] > 1 else 0)
        for size in sizes
        if (capacity := ring_capacity(ring, free, schemes.for_size(size, is_reduced=is_reduced)))
    )


def _divide(
    space: SpaceBreakdown, files: FileBytes, scheme: Scheme, catalog_copies: int
) -> SpaceBreakdown:
    """Divide the measured files into data and overhead. Files do not show their scheme, so the default one is assumed."""
    contents = space.contents
    logical = contents.current_bytes + contents.noncurrent_bytes
    logical += contents.retained_bytes + contents.upload_bytes
    in_shards = min(logical, files.shards * scheme.k // scheme.width)
    inline = min(logical - in_shards, files.catalog // catalog_copies)
    redundancy = (files.shards - in_shards if scheme.m else 0) + inline * (catalog_copies - 1)
    return msgspec.structs.replace(
        space,
        saved_bytes=logical - in_shards - inline,
        redundancy_bytes=redundancy,
        other_bytes=files.total_bytes - in_shards - inline - redundancy - files.trash,
    )


@dataclass(frozen=True)
class CapacityReader:
    """The source of the sizes that the console, `status` and `cluster status` show."""

    store: StoreView
    registry: BucketRegistry
    catalog: Catalog
    meter: SpaceMeter
    trash_retention_s: float

    async def read(self) -> Capacity:
        store, reader = self.store, ContentsReader(self.catalog)
        counts = await read_drive_counts(store.control)
        usages: list[Usage] = []
        contents = Contents()
        async for bucket in self.registry.scan():
            with suppress(NoSuchBucket):  # It was deleted after the listing.
                usage = await self.catalog.usage(bucket)
                contents = add_contents(contents, await reader.read(bucket, usage))
                usages.append(usage)
            await asyncio.sleep(0)
        # In this order, trash that is purged meanwhile does not count twice.
        listed = await asyncio.gather(*map(self._refreshed, await store.list_drives()))
        drives = [one for one in listed if one.role == DATA_ROLE]
        catalog = [one for one in listed if one.role != DATA_ROLE]
        space = await self.meter.total()
        logical_bytes = sum(usage.logical_bytes for usage in usages)
        usable, available = (
            usable_free(store.rings.current, drives, counts, trash, is_reduced=store.is_reduced)
            for trash in ({}, space.purgeable)
        )
        breakdown = self._breakdown(contents, space, available)
        if store.inventory.is_catalog_full():
            usable = tuple(UsableSpace(one.object_bytes_max, 0) for one in usable)
            breakdown = msgspec.structs.replace(
                breakdown, available_bytes=0, available_small_bytes=0, is_catalog_full=True
            )
        return Capacity(
            size_bytes=sum_filesystems({one.slot: one.size_bytes for one in drives}, counts),
            free_bytes=sum_filesystems({one.slot: one.free_bytes for one in drives}, counts),
            stored_bytes=logical_bytes,
            objects=sum(usage.objects for usage in usages),
            buckets=len(usages),
            logical_bytes=logical_bytes,
            physical_bytes=space.physical_bytes,
            is_physical_partial=space.is_physical_partial,
            usable_free=usable,
            breakdown=breakdown,
            catalog_size_bytes=sum_filesystems({d.slot: d.size_bytes for d in catalog}, counts),
            catalog_free_bytes=sum_filesystems({d.slot: d.free_bytes for d in catalog}, counts),
        )

    async def space(self) -> Space:
        found = await self.read()
        return Space(**{name: getattr(found, name) for name in Space.__struct_fields__})

    async def _refreshed(self, drive: Drive) -> Drive:
        """The polled usage of a local drive can precede a purge, whose space would then count neither as free nor as trash."""
        if drive.is_up and drive.size_bytes and not drive.node:
            with suppress(ObjstoreError, TimeoutError, KeyError):
                async with asyncio.timeout(_USAGE_S):
                    usage = await self.store.drives[DriveId(drive.slot)].usage()
                return msgspec.structs.replace(
                    drive, free_bytes=usage.free_bytes, is_full=bool(usage.shortage)
                )
        return drive

    def _breakdown(
        self, contents: Contents, space: Measurement, available: Sequence[UsableSpace]
    ) -> SpaceBreakdown:
        rings, is_reduced, files = self.store.rings, self.store.is_reduced, space.files
        found = SpaceBreakdown(
            contents=contents,
            trash_bytes=files.trash,
            total_bytes=files.total_bytes,
            is_partial=space.is_physical_partial or not space.has_all_files,
        )
        if not found.is_partial:
            copies = _CATALOG_COPIES if len(rings.current.members) >= _CATALOG_COPIES else 1
            found = _divide(found, files, rings.schemes.of_class(is_reduced=is_reduced), copies)
        return msgspec.structs.replace(
            found,
            age_s=space.age_s,
            trash_retention_s=self.trash_retention_s,
            available_bytes=available[-1].free_bytes if available else None,
            available_small_bytes=available[0].free_bytes if available else None,
        )


def capacity_operation(reader: CapacityReader) -> Operation:
    async def serve(_principal: AdminPrincipal, _: Nothing) -> Capacity:
        return await reader.read()

    return Operation(
        method="GET",
        path="capacity",
        summary="Get the filesystem space and the logical and physical size of the stored objects.",
        serve=serve,
        action="objstore:GetCluster",
        is_long=True,
    )
