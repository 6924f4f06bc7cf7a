"""The differences between two snapshots of a bucket, or between a snapshot and the live bucket.

Only keys that changed after the older snapshot can differ, so only those are looked up.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from objstore.metadata.catalog import Catalog
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.runtime.tasks import gather

__all__ = ["DiffPage", "Difference", "diff_page"]

_LOOKUPS_AT_ONCE: Final = 16


class Difference(NamedTuple):
    """The size of a key's object on each side, or None where it has none."""

    key: bytes
    size_before: int | None
    size_after: int | None


class DiffPage(NamedTuple):
    """Differences in key order. `next_after` is None on the last page; any page can be empty."""

    differences: list[Difference]
    next_after: bytes | None


async def diff_page(
    catalog: Catalog,
    sides: tuple[BucketRecord, BucketRecord],
    *,
    prefix: bytes,
    after: bytes,
    limit: int,
) -> DiffPage:
    """Compare up to `limit` keys in two results of `view_of`, of which at least one is a snapshot."""

    async def compare(key: ObjectKey) -> Difference | None:
        old, new = [await _object(catalog, side, key) for side in sides]
        if _content(old) == _content(new):
            return None
        return Difference(key, None if old is None else old.size, None if new is None else new.size)

    older = min((side for side in sides if side.snapshot), key=lambda side: side.snapshot)
    page = await catalog.list_changed(older, prefix=prefix, after=after, limit=limit)
    differences: list[Difference] = []
    for start in range(0, len(page.rows), _LOOKUPS_AT_ONCE):
        rows = page.rows[start : start + _LOOKUPS_AT_ONCE]
        differences += filter(None, await gather(compare(ObjectKey(row[0])) for row in rows))
    return DiffPage(differences, page.next_after)


async def _object(catalog: Catalog, side: BucketRecord, key: ObjectKey) -> ObjectVersion | None:
    version = (await catalog.find(side, key, with_data=False)).version
    return None if version is None or version.is_delete_marker else version


def _content(version: ObjectVersion | None) -> object:
    """Leave out the version ID and the date, so that a restored object equals its source."""
    return version and (version.etag, version.size, version.system, version.user)
