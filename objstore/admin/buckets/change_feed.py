"""The admin API operations of the change feed."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Annotated, Final

import msgspec

from objstore.admin.operation import Operation
from objstore.admin.permissions import require
from objstore.admin.principal import AdminPrincipal, find_bucket
from objstore.admin.redaction import delivery_error
from objstore.metadata.catalog import Catalog
from objstore.model.changes import Cause, Change, FeedSettings
from objstore.model.instant import MS_PER_SECOND
from objstore.model.objects import BucketRecord
from objstore.s3.syntax.dates import iso_date
from objstore.service.events.change_feed import ChangeFeed
from objstore.service.events.change_log import consumer_statuses, log_ends
from objstore.service.registry import BucketRegistry

__all__ = ["ChangeFeedApi"]

_MANAGE: Final = "objstore:ManageChangeFeed"
_RETENTION_S_MAX: Final = 365 * 24 * 3600


class ChangesRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of one poll."""

    bucket: str
    token: str = ""
    """From the previous response. Without it, the response has no changes and a token for the present."""
    prefix: str = ""
    versions: bool = False
    """Include version IDs and the changes of noncurrent versions."""
    wait: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0
    """Seconds to wait for the first change."""
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 1000


class FeedChange(msgspec.Struct, frozen=True):
    """One change of an object version."""

    time: str
    cause: Cause
    key: str
    version_id: str | None
    """Null unless `versions` was requested."""
    size: int
    etag: str
    is_current: bool
    is_delete_marker: bool


class Changes(msgspec.Struct, frozen=True):
    """Changes in commit order for each key."""

    changes: list[FeedChange]
    token: str
    """Continues after these changes. It equals the request's token if the reader has caught up."""
    gap: bool
    """True if changes are missing. List the bucket again, then continue from `token`."""


class FeedBucket(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The bucket of a feed."""

    bucket: str


class FeedRetention(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The setting of a permanent feed."""

    bucket: str
    retention_seconds: Annotated[int, msgspec.Meta(ge=1, le=_RETENTION_S_MAX)]


class LogConsumer(msgspec.Struct, frozen=True):
    """The progress of a notification target or replication destination."""

    name: str
    backlog: int
    lag_seconds: float
    lost: int
    error: str


class FeedStatus(msgspec.Struct, frozen=True):
    """The feed setting of a bucket, and the state of its change log."""

    enabled: bool
    retention_seconds: int | None
    expires: str | None
    """When a temporary feed ends, unless it is read again. Null for a permanent one."""
    size_bytes: int
    consumers: list[LogConsumer]


class ChangeFeedApi:
    """Serves the feed to callers who may list the keys, and its setting to administrators."""

    def __init__(self, registry: BucketRegistry, catalog: Catalog, feed: ChangeFeed) -> None:
        self._registry = registry
        self._catalog = catalog
        self._feed = feed

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="buckets/{bucket}/changes",
            summary="Get the changes of a bucket after a token, optionally waiting for the first one.",
            serve=self._changes,
            is_long=True,
        )
        for method, summary, serve in (
            ("GET", "Get the change feed setting and the change log's status.", self._get),
            ("PUT", "Enable the change feed permanently.", self._put),
            ("DELETE", "Disable the change feed.", self._delete),
        ):
            yield Operation(
                method=method,
                path="buckets/{bucket}/change-feed",
                summary=summary,
                serve=serve,
                action="" if method == "GET" else _MANAGE,
            )

    async def _changes(self, principal: AdminPrincipal, request: ChangesRequest) -> Changes:
        bucket = await find_bucket(self._registry, request.bucket)
        listing = "ListObjectVersions" if request.versions else "ListObjectsV2"
        principal.require(listing, bucket, query={"prefix": request.prefix})
        prefix, token, now_s = (
            request.prefix.encode(),
            request.token,
            asyncio.get_running_loop().time,
        )
        until_s = now_s() + request.wait
        while True:
            page = await self._feed.read(
                bucket, token, limit=request.limit, wait_s=until_s - now_s()
            )
            shown = [
                _shown(change, with_version=request.versions)
                for change in page.changes
                if change.key.startswith(prefix) and (change.is_current or request.versions)
            ]
            if shown or not page.changes or now_s() >= until_s:
                return Changes(shown, page.token, page.has_gap)
            token = page.token
            await asyncio.sleep(0)

    async def _get(self, principal: AdminPrincipal, request: FeedBucket) -> FeedStatus:
        bucket = await find_bucket(self._registry, request.bucket)
        if not principal.may("s3:GetBucketNotification", bucket):
            require(principal, _MANAGE)
        return await self._status(principal, bucket)

    async def _put(self, principal: AdminPrincipal, request: FeedRetention) -> FeedStatus:
        bucket = await find_bucket(self._registry, request.bucket)
        await self._feed.configure(bucket, FeedSettings(request.retention_seconds))
        return await self._status(principal, bucket)

    async def _delete(self, principal: AdminPrincipal, request: FeedBucket) -> FeedStatus:
        bucket = await find_bucket(self._registry, request.bucket)
        await self._feed.configure(bucket, None)
        return await self._status(principal, bucket)

    async def _status(self, principal: AdminPrincipal, bucket: BucketRecord) -> FeedStatus:
        settings, now = await self._feed.settings(bucket), principal.now
        consumers = [
            LogConsumer(
                name,
                status.backlog,
                max(0, now - (status.oldest or now)) / MS_PER_SECOND,
                status.lost,
                delivery_error(principal, bucket, status.error),
            )
            for name, status in (await consumer_statuses(self._catalog, bucket)).items()
        ]
        return FeedStatus(
            settings is not None,
            settings.retention_s if settings else None,
            iso_date(settings.until) if settings and settings.until else None,
            sum(page.size_bytes for page in await log_ends(self._catalog, bucket)),
            consumers,
        )


def _shown(change: Change, *, with_version: bool) -> FeedChange:
    return FeedChange(
        iso_date(change.at),
        change.cause,
        change.key.decode("utf-8", "replace"),
        change.version_id if with_version else None,
        change.size,
        change.etag,
        change.is_current,
        change.is_delete_marker,
    )
