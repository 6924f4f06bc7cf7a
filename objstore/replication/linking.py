"""Extent linking: hard-links the shard files of stored extents under new names, so that a copy moves no data.

A linked extent has its own data ID and file names, and the filesystem counts the references. It is placed by the newest ring and
has every shard on its primary drive, like an upload without failures. The rebalancer and the rebuild therefore need not know
about links. If any shard cannot be linked on its primary drive, all links are removed and the caller copies the bytes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

import structlog
from msgspec.structs import replace

from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import DataId, DriveId, linked_data_id
from objstore.model.objects import Extent
from objstore.replication.locations import located, shard_ids
from objstore.replication.shard_migration import standing_of
from objstore.replication.store import DataStore
from objstore.runtime.tasks import gather, shielded
from objstore.storage.drive import ShardLink

__all__ = ["can_link", "link_extents", "remove_links"]

_BATCH_BLOCKS: Final = 2048
"""The most blocks in one link request to a drive: 8 GiB at the default block size."""
_BATCH_S: Final = 5.0
_REMOVE_S: Final = 2.0
"""How long the removal of unused links may delay a request. The sweep removes the rest."""

_Batch: TypeAlias = dict[DriveId, list[ShardLink]]

_log = structlog.get_logger("objstore.data")


async def can_link(data: DataStore, extents: Sequence[Extent], *, is_reduced: bool) -> bool:
    """Return whether the extents have the scheme and the drives that a new write would get. It does no drive I/O."""
    homes, online = data.locations, data.lives()
    for extent in map(_with_late_shards, extents):
        await homes.catch_up(extent.ring_version)
        schemes = (data.scheme_of(size, is_reduced=is_reduced) for size in (extent.size, 2**62))
        if extent.scheme not in schemes or not standing_of(extent, homes, ()).is_at_home:
            return False
        if (
            data.is_reduced(extent) and not is_reduced
        ):  # The standard scheme of large objects can equal the reduced scheme of smaller ones.
            return False
        for block in range(extent.blocks_count):
            if not all(drive in online for drive in located(homes, extent, block)):
                return False
        await asyncio.sleep(0)
    return True


async def link_extents(
    data: DataStore,
    extents: Sequence[Extent],
    new_id: Callable[[], DataId],
    *,
    is_reduced: bool,
    part: int | None = None,
    unverified: Sequence[Extent] = (),
) -> list[Extent] | None:
    """Return durable extents with the same bytes, or None if they must be copied. `part` replaces their part number.

    Every shard of the `unverified` extents is read on its drive first, and must be intact.
    """
    version, lives = data.locations.version, data.lives()
    if not await can_link(data, extents, is_reduced=is_reduced):
        return None
    linked = [
        replace(
            extent,
            data_id=linked_data_id(new_id(), extent.data_id, extent.part),
            part=extent.part if part is None else part,
            ring_version=version,
            misplaced=tuple(entry for entry in extent.misplaced_shards if entry.drive is None),
        )
        for extent in extents
    ]
    try:
        for extent in map(_with_late_shards, unverified):
            for block in range(extent.blocks_count):
                places = zip(
                    located(data.locations, extent, block), shard_ids(extent, block), strict=True
                )
                async with asyncio.timeout(_BATCH_S):
                    await gather(
                        [data.drives[drive or DriveId("")].verify(shard) for drive, shard in places]
                    )
        for batch in _batches(data, extents, linked):
            async with asyncio.timeout(_BATCH_S):
                errors = await gather(_link_on(data, *entry) for entry in batch.items())
            if error := next(filter(None, errors), None):
                raise error
        if data.locations.version != version or not lives.items() <= data.lives().items():
            raise DriveUnavailable("the ring or a drive changed")
    except (ObjstoreError, TimeoutError, KeyError) as error:
        _log.info("link_failed", cause=str(error) or "a drive did not respond in time")
        await remove_links(data, linked)
        return None
    return linked


async def remove_links(data: DataStore, linked: Sequence[Extent]) -> None:
    """Remove the links of an uncommitted result of `link_extents`, even if the caller has been cancelled."""

    async def remove_from(drive_id: DriveId, links: list[ShardLink]) -> None:
        with suppress(ObjstoreError, KeyError):
            await data.drives[drive_id].delete([name for _, name in links], at_once=True)

    async def remove() -> None:
        with suppress(TimeoutError):
            for batch in _batches(data, linked, linked):
                async with asyncio.timeout(_REMOVE_S):
                    await gather(remove_from(*entry) for entry in batch.items())

    await shielded(remove())


async def _link_on(
    data: DataStore, drive_id: DriveId, links: list[ShardLink]
) -> ObjstoreError | None:
    """Return the error instead of raising it, so that the other drives finish before their links are removed."""
    drive = data.drives.get(drive_id)
    if drive is None:
        return DriveUnavailable("the drive is offline", drive=drive_id)
    try:
        await drive.link(links)
    except ObjstoreError as error:
        return error
    return None


def _with_late_shards(extent: Extent) -> Extent:
    """Treat shards that are recorded as missing as if they were on their primary drives, because most were only written late.

    Linking fails if such a shard is absent. Otherwise the new extent also records it as missing, so that repair verifies it.
    """
    stored = tuple(entry for entry in extent.misplaced if entry.drive is not None)
    return replace(extent, misplaced=stored) if extent.misplaced else extent


def _batches(
    data: DataStore, sources: Sequence[Extent], linked: Sequence[Extent]
) -> Iterator[_Batch]:
    batch: _Batch = {}
    count = 0
    for source, extent in zip(sources, map(_with_late_shards, linked), strict=True):
        for block in range(extent.blocks_count):
            links = zip(shard_ids(source, block), shard_ids(extent, block), strict=True)
            for drive, link in zip(located(data.locations, extent, block), links, strict=True):
                batch.setdefault(drive or DriveId(""), []).append(link)
            count += 1
            if count % _BATCH_BLOCKS == 0:
                yield batch
                batch = {}
    if batch:
        yield batch
