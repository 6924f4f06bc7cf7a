"""Extent copies with the current ring and scheme, for the rebalancer, lifecycle transitions and data that cannot be linked."""

from __future__ import annotations

from contextlib import aclosing

from objstore.model.names import DataId, origin_of
from objstore.model.objects import Extent, Scheme
from objstore.replication.body_reader import PieceReader
from objstore.replication.store import DataStore
from objstore.replication.upload import CopySource, Upload

__all__ = ["copy_extent", "planned_copy"]


async def copy_extent(  # noqa: PLR0913 - its options
    data: DataStore,
    old: Extent,
    data_id: DataId,
    *,
    is_reduced: bool,
    part: int | None = None,
    may_fall_back: bool = True,
    is_batched: bool = False,
) -> Extent:
    """Write the stored bytes of an extent again under a new ID, in constant memory. `part` replaces its part number.

    An extent does not record whether other extents share its files. Every copy therefore gets a linked ID, so that copies of
    shared data share their files again, unless the feature level does not allow links yet.
    """
    async with aclosing(data.read(old, 0, old.size)) as pieces:
        return await data.write(
            data_id,
            old.part if part is None else part,
            PieceReader(old.size, pieces),
            is_reduced=is_reduced,
            copy_of=await _source(data, old),
            may_fall_back=may_fall_back,
            is_batched=is_batched,
        )


async def planned_copy(data: DataStore, old: Extent, data_id: DataId, scheme: Scheme) -> Extent:
    """Return the extent that `copy_extent` would write with this scheme if every shard reached its primary drive."""
    source = await _source(data, old)
    upload = Upload(data.blank(data_id, old.part, scheme, old.size, source), source)
    upload.size = old.size
    return upload.extent()


async def _source(data: DataStore, old: Extent) -> CopySource | None:
    is_linked = origin_of(old.data_id, old.part)[0] != old.data_id
    may_link = is_linked or (data.has_links is not None and await data.has_links())
    return CopySource(old, data.cluster_id) if may_link else None
