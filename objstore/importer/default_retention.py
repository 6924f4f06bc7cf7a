"""Protection of imported versions from the destination's default retention, which may be irreversible.

If there is a default, a version without a retention is written with a placeholder: a retention that ended in 1970, which is
removed afterwards. The default does not apply to such a write, and the destination authorizes it like any other short retention.
"""

from __future__ import annotations

import uuid
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from objstore.importer.bucket_settings import read_setting
from objstore.importer.context import Context
from objstore.importer.records import ItemError
from objstore.importer.remote import RemoteBucket
from objstore.model.merge import Provenance, Stamps
from objstore.model.names import VersionId
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import content_md5
from objstore.s3.objects.merge import VERSION_ID_HEADER, merge_headers
from objstore.s3.objects.merge_batch import EntryKind, MergeEntry
from objstore.s3.objects.object_lock import MODE_HEADER, UNTIL_HEADER
from objstore.s3.syntax.xml import document

__all__ = ["PLACEHOLDER", "RetentionGuard"]

PLACEHOLDER: Final = "GOVERNANCE/0"
"""As it appears in `Attributes.lock`."""
_HEADERS: Final = {MODE_HEADER: "GOVERNANCE", UNTIL_HEADER: "1970-01-01T00:00:00Z"}
_CACHED_MS: Final = 1000


class RetentionGuard:
    """Guards the writes of one pass to one bucket. `merge` sends an entry of MergeVersions."""

    def __init__(
        self, context: Context, bucket: RemoteBucket, merge: Callable[[MergeEntry], Awaitable[None]]
    ) -> None:
        self._context, self._bucket, self._merge = context, bucket, merge
        self._read_at = 0
        self._has_default: bool | None = None

    async def headers(self, key: bytes, others: dict[str, str]) -> dict[str, str]:
        """Return the headers to add to the `others` of a write. Raises `ItemError` if it would get the default."""
        if MODE_HEADER in others:
            return {}
        if await self._is_readable() and self._has_default and await self._may(key, others):
            reason = "its default retention does not apply to imported versions, which keep the source's locks"
            if not self._context.options.is_in_place:  # There, the default is the source's own.
                self._context.report.warn_once(self._bucket.name, reason)
            return _HEADERS
        await self.require_no_default()
        return {}

    async def remove_placeholder(self, key: bytes, written: dict[str, str]) -> None:
        """Without a governance bypass, this cannot remove a retention that a client has set meanwhile."""
        if written.get(UNTIL_HEADER) != _HEADERS[UNTIL_HEADER]:
            return
        body, query = (
            document("Retention", ""),
            {"retention": "", "versionId": written[VERSION_ID_HEADER]},
        )
        put = partial(self._bucket.client.request, "PUT", self._bucket.name, key, query=query)
        await self._context.retry(partial(put, headers=content_md5(body), body=body))

    async def require_no_default(self, *, is_cached: bool = True) -> None:
        """Precedes the commit of a write that has no placeholder, because a bucket can get a default during a pass."""
        if not await self._is_readable(is_cached=is_cached):
            if self._bucket.versioning not in ("", "Suspended"):
                raise ItemError(
                    "it is not copied, because the destination may have a default retention that would lock it; "
                    "allow s3:GetBucketObjectLockConfiguration for the destination's keys"
                )
        elif self._has_default:
            raise ItemError(
                "it is not copied, because the destination's default retention would lock it; run again with keys "
                "that have s3:PutObjectRetention for any mode and period, or import into another bucket"
            )

    async def _is_readable(self, *, is_cached: bool = True) -> bool:
        now = self._context.clock.now()
        if not (is_cached and 0 <= now - self._read_at < _CACHED_MS):
            found = await read_setting(self._bucket, "object-lock")
            self._read_at, self._has_default = now, None if found is None else bool(found.body)
        return self._has_default is not None

    async def _may(self, key: bytes, others: dict[str, str]) -> bool:
        """Return whether the placeholder and its removal are permitted."""
        now = self._context.clock.now()
        headers = others | merge_headers(Provenance(VersionId(str(uuid.uuid4())), now))
        write = MergeEntry(EntryKind.UPDATE, key.decode(), headers | _HEADERS)
        removal = MergeEntry(EntryKind.UPDATE, key.decode(), headers, stamps=Stamps(retention=now))
        return await self._is_permitted(write) and await self._is_permitted(removal)

    async def _is_permitted(self, update: MergeEntry) -> bool:
        """An update of a missing version is authorized, but changes nothing."""
        try:
            await self._merge(update)
        except OutboundError as error:
            if error.code not in ("NoSuchVersion", "AccessDenied"):
                raise
            return error.code == "NoSuchVersion"
        return True
