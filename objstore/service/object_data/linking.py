"""Linked data for copies, renames and restores: new names for stored bytes, for a block that commits them.

The rules are those of `objstore.service.object_data.ingest`. The names are durable before a command refers to them. They are
removed if the command is rejected, and kept if its outcome is unknown.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.catalog import Catalog
from objstore.model.errors import InvalidPart
from objstore.model.features import LINKED_DATA, SHARED_CHARGES
from objstore.model.instant import Instant
from objstore.model.limits import COPY_SOURCE_BYTES_MAX, PARTS_MAX
from objstore.model.objects import (
    BucketRecord,
    Extent,
    ExtentBody,
    InlineBody,
    ObjectVersion,
    Part,
    PartsBody,
)
from objstore.replication.extent_copy import copy_extent
from objstore.replication.linking import can_link, link_extents, remove_links
from objstore.replication.store import DataStore
from objstore.runtime.tasks import shielded
from objstore.s3.objects.storage_class import REDUCED
from objstore.service.object_data.ingest import DISCARD_S, is_rejection
from objstore.service.object_data.lost_data import LostData
from objstore.service.optional_feature import OptionalFeature
from objstore.service.ports import Ids

__all__ = ["Duplicate", "Linker", "extents_of"]


@dataclass
class Duplicate:
    """The same bytes as some stored extents, under new data IDs and in the same order."""

    extents: list[Extent] = field(default_factory=list)
    is_unused: bool = False
    """Whether nothing refers to the extents, which are then removed. A rejected commit sets this by itself."""

    def content(
        self, source: ObjectVersion, parts: Sequence[Part], ids: Ids, now: Instant
    ) -> tuple[InlineBody | ExtentBody | PartsBody, tuple[Part, ...]]:
        """Return the body and the parts for a copy of the object whose extents were duplicated."""
        extents = iter(self.extents)

        def renewed(body: InlineBody | ExtentBody) -> InlineBody | ExtentBody:
            return ExtentBody(next(extents)) if body.extent is not None else body

        if source.body.upload_id is None:
            return renewed(source.body), ()
        new_parts = tuple(replace(part, body=renewed(part.body)) for part in parts)
        return PartsBody(ids.upload(now), source.body.runs), new_parts


class Linker:
    """Duplicates stored extents by hard links, where the placement and the cluster feature level allow it."""

    def __init__(
        self, catalog: Catalog, data: DataStore, gate: FeatureGate, ids: Ids, lost: LostData
    ) -> None:
        self._lost = lost
        self._catalog = catalog
        self._data = data
        self._ids = ids
        links = OptionalFeature(gate, LINKED_DATA)
        self.is_enabled, self.enable = links.is_enabled, links.enable
        self.charges = OptionalFeature(gate, SHARED_CHARGES)
        """Whether quotas can count a renamed or restored version together with its source."""

    async def parts_of(self, bucket: BucketRecord, version: ObjectVersion) -> list[Part] | None:
        """Return the parts of an object with their inline bytes, or None if it has been deleted meanwhile."""
        body, catalog = version.body, self._catalog
        if body.upload_id is None:
            return []
        found = await catalog.list_parts(
            bucket, version.key, body.upload_id, after=0, limit=PARTS_MAX
        )
        parts = list(found)
        try:
            for index, part in enumerate(found):
                if part.body.extent is None:
                    (parts[index],) = await catalog.find_parts(
                        bucket, version.key, body.upload_id, [part.number]
                    )
        except InvalidPart:
            return None
        return parts if len(parts) == body.parts_count else None

    async def can_link(self, extents: Sequence[Extent], storage_class: str) -> bool:
        """Predict whether `duplicated` will link."""
        is_reduced = storage_class == REDUCED
        return (
            await can_link(self._data, extents, is_reduced=is_reduced) and await self.is_enabled()
        )

    @asynccontextmanager
    async def duplicated(
        self,
        extents: Sequence[Extent],
        storage_class: str,
        now: Instant,
        *,
        part: int | None = None,
        may_copy: bool = False,
    ) -> AsyncIterator[Duplicate | None]:
        """Yield links to the extents. If that is impossible, yield None, or with `may_copy` copies of their bytes.

        Such copies share files with their source wherever the drives can arrange that.
        Raises the error of a read if the data is known to be unreadable, and still is.
        """
        data, is_reduced = self._data, storage_class == REDUCED
        new_id = partial(self._ids.data, now)
        may_link = await self._verify_suspects(extents)
        lives, linked = data.lives(), None
        if may_link and await self.is_enabled():
            unverified = await self._lost.unverified(extents)
            linked = await link_extents(
                data, extents, new_id, is_reduced=is_reduced, part=part, unverified=unverified
            )
        if linked is None and not may_copy:
            yield None
            return
        duplicate, is_complete = Duplicate(linked or []), False
        try:
            for extent in extents if linked is None else ():
                copy = await copy_extent(data, extent, new_id(), is_reduced=is_reduced, part=part)
                duplicate.extents.append(copy)
            is_complete = True
            yield duplicate
        except BaseException as error:
            duplicate.is_unused |= not is_complete or is_rejection(error)
            raise
        finally:
            if not duplicate.is_unused:
                for extent in duplicate.extents:
                    data.report_replaced(extent, lives)
            elif linked is None:
                await shielded(self._discard(duplicate.extents), timeout_s=DISCARD_S)
            else:
                await remove_links(data, linked)

    async def _verify_suspects(self, extents: Sequence[Extent]) -> bool:
        """Read the extents that are marked as lost, and return whether linking is advisable.

        The page cache can hide damage from this read, so marked data is copied unless it is too large for that.
        """
        suspects = await self._lost.suspects(extents)
        for extent in suspects:
            async with aclosing(self._data.read(extent, 0, extent.size)) as pieces:
                async for _ in pieces:
                    continue
        return not suspects or sum(extent.size for extent in extents) > COPY_SOURCE_BYTES_MAX

    async def _discard(self, extents: Sequence[Extent]) -> None:
        for extent in extents:
            await self._data.discard(extent)


def extents_of(version: ObjectVersion, parts: Sequence[Part]) -> list[Extent]:
    bodies = (version.body, *(part.body for part in parts))
    return [body.extent for body in bodies if body.extent is not None]
