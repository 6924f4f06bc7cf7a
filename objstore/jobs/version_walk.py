"""A paged walk over all versions of a bucket, followed by those that its restore window and its snapshots keep."""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from objstore.metadata.catalog import Catalog
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import BucketRecord
from objstore.model.restore_window import KEPT, RETIRED

__all__ = ["Listed", "Marker", "version_page"]

Marker: TypeAlias = tuple[bytes, VersionId | None]


class Listed(NamedTuple):
    """A version or a delete marker, under the name with which the catalog finds it."""

    key: ObjectKey
    version_id: VersionId
    size: int


async def version_page(
    catalog: Catalog, bucket: BucketRecord, after: Marker, limit: int
) -> tuple[list[Listed], Marker | None]:
    """Return a page and the next marker, which is None at the end."""
    prefix = next((space for space in (RETIRED, KEPT) if after[0].startswith(space)), b"")
    page = await catalog.list_versions(
        bucket, prefix=prefix, delimiter=b"", after=after, limit=limit
    )
    listed = [Listed(ObjectKey(row[0]), VersionId(row[8]), row[3]) for row in page.rows]
    if page.next_marker is None and prefix != KEPT:
        # A bucket can get its first snapshot or a restore window while this page is processed.
        return listed, (KEPT if prefix else RETIRED, None)
    return listed, page.next_marker
