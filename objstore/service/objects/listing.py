"""Listings of objects and versions (s3 rules 5.1 to 5.4), and scans of a whole prefix for jobs and the console."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Final

from objstore.metadata.catalog import Catalog
from objstore.model.names import ObjectKey, UploadId, VersionId
from objstore.model.objects import BucketRecord, Upload
from objstore.s3.inputs import ListObjectsInput, ListObjectVersionsInput
from objstore.s3.outputs import ListedMetadata, ListObjectsOutput, ListObjectVersionsOutput, ListRow
from objstore.scheduling.costs import KEY_S
from objstore.scheduling.ticket import CURRENT
from objstore.service.paging import scheduled_page
from objstore.service.ports import Call

__all__ = ["ListingService", "scan_objects", "scan_uploads"]

_CONCURRENT_LOOKUPS: Final = 16
_UPLOADS_PER_PAGE: Final = 256


async def scan_objects(
    catalog: Catalog, bucket: BucketRecord, prefix: bytes, page_rows: int
) -> AsyncIterator[Sequence[ListRow]]:
    """Yield the current objects below a prefix, one page at a time. Other tasks run between pages."""
    after: bytes | None = b""
    while after is not None:
        page = await catalog.list_current(
            bucket, prefix=prefix, delimiter=b"", after=after, limit=page_rows
        )
        yield page.rows
        after = page.next_after
        await asyncio.sleep(0)


async def scan_uploads(
    catalog: Catalog, bucket: BucketRecord, prefix: bytes = b""
) -> AsyncIterator[Upload]:
    """Yield the open multipart uploads below a prefix."""
    after: tuple[bytes, UploadId | None] | None = (b"", None)
    while after is not None:
        page = await catalog.list_uploads(
            bucket, prefix=prefix, delimiter=b"", after=after, limit=_UPLOADS_PER_PAGE
        )
        for upload in page.uploads:
            yield upload
        after = page.last_marker if page.is_truncated else None


class ListingService:
    """ListObjects, ListObjectsV2, ListObjectVersions."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog

    async def list_objects(self, call: Call, request: ListObjectsInput) -> ListObjectsOutput:
        """Return a page of current objects; both versions of the operation share it."""
        query = request.query
        page = await scheduled_page(
            call,
            lambda limit: self._catalog.list_current(
                call.bucket,
                prefix=query.prefix,
                delimiter=query.delimiter,
                after=request.after,
                limit=limit,
            ),
            query.max_keys,
            lambda page: len(page.rows) + len(page.common_prefixes),
        )
        metadata = []
        if request.query.has_metadata:
            metadata = await self._metadata(call, [(row[0], None) for row in page.rows])
        return ListObjectsOutput(
            request, page.rows, page.common_prefixes, page.next_after, call.now, metadata
        )

    async def list_object_versions(
        self, call: Call, request: ListObjectVersionsInput
    ) -> ListObjectVersionsOutput:
        """Return a page of versions and delete markers."""
        query = request.query
        page = await scheduled_page(
            call,
            lambda limit: self._catalog.list_versions(
                call.bucket,
                prefix=query.prefix,
                delimiter=query.delimiter,
                after=(request.key_marker, request.version_id_marker),
                limit=limit,
            ),
            query.max_keys,
            lambda page: len(page.rows) + len(page.common_prefixes),
        )
        metadata = []
        if request.query.has_metadata:
            metadata = await self._metadata(
                call, [(row[0], VersionId(row[8])) for row in page.rows]
            )
        return ListObjectVersionsOutput(
            request, page.rows, page.common_prefixes, page.next_marker, call.now, metadata
        )

    async def _metadata(
        self, call: Call, names: Sequence[tuple[bytes, VersionId | None]]
    ) -> list[ListedMetadata]:
        """Look up each listed object: the listing index has no metadata."""
        found: list[ListedMetadata] = []
        for start in range(0, len(names), _CONCURRENT_LOOKUPS):
            batch = names[start : start + _CONCURRENT_LOOKUPS]
            await CURRENT.get().turn(len(batch) * KEY_S)
            found += await asyncio.gather(*(self._readable(call, *name) for name in batch))
        return found

    async def _readable(
        self, call: Call, key: bytes, version_id: VersionId | None
    ) -> ListedMetadata:
        version = (await self._catalog.find(call.bucket, ObjectKey(key), version_id)).version
        if version is None or version.is_delete_marker:
            return ListedMetadata()
        permission = await call.permission.for_listed(version.key)
        may = partial(permission.may_on_listed, version=version, is_named=version_id is not None)
        read = "s3:getobject" if version_id is None else "s3:getobjectversion"
        tags = version.tags if version.tags and may(f"{read}tagging") else ()
        return (
            ListedMetadata(version.system, version.user, tags)
            if may(read)
            else ListedMetadata(tags=tags)
        )
