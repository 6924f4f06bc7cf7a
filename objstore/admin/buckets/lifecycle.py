"""The admin API operation for the lifecycle dry run."""

from __future__ import annotations

import base64
from typing import Annotated, Final

import msgspec
import xxhash
from msgspec.structs import replace

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal, find_bucket
from objstore.metadata.catalog import Catalog
from objstore.model.errors import CorruptRecord, NoSuchLifecycleConfiguration, UnknownFormat
from objstore.model.instant import MS_PER_DAY, MS_PER_SECOND, Instant
from objstore.model.lifecycle.forecast import Effect, Event, Period
from objstore.model.lifecycle.rules import Lifecycle
from objstore.model.limits import BODY_XML_BYTES_MAX
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, Versioning
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.lifecycle import LIFECYCLE, parse_minimum_size
from objstore.s3.configurations.lifecycle_parser import parse_lifecycle, parse_time
from objstore.s3.syntax import xml
from objstore.s3.syntax.dates import iso_date
from objstore.service.bucket_replication.status import BucketReplicationService
from objstore.service.buckets.lifecycle import LifecycleService
from objstore.service.buckets.lifecycle_preview import Position, PreviewScan, Scope
from objstore.service.registry import BucketRegistry

__all__ = ["LifecyclePreviews"]

_YEARS_AHEAD_MAX: Final = 100
_CURSOR_CODEC: Final[RecordCodec[tuple[bytes, Position]]] = RecordCodec(
    tuple[bytes, Position], version=1
)


class LifecyclePreviewRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of a dry run. Only `after` may differ between its pages."""

    bucket: str
    rules: str | None = None
    """A LifecycleConfiguration XML document. Null for the saved rules."""
    minimum_size: str | None = None
    """With `rules`: the value of `x-amz-transition-default-minimum-object-size`."""
    prefix: str = ""
    """Examine only the keys with this prefix."""
    at: str | None = None
    """Include the actions until this ISO 8601 date or time. Null for now."""
    samples: Annotated[int, msgspec.Meta(ge=0, le=1000)] = 5
    """The maximum number of samples in each result."""
    after: str = ""
    """The `next` value of the previous page."""


class LifecycleSample(msgspec.Struct, frozen=True):
    """An affected version or upload. Both IDs are null for a delete marker that does not exist yet."""

    key: str
    version_id: str | None
    upload_id: str | None
    size: int
    due: str


class LifecycleResult(msgspec.Struct):
    """The total of one action of one rule."""

    rule_id: str
    action: Effect
    storage_class: str
    """The target of a transition; otherwise empty."""
    count: int
    bytes: int
    samples: list[LifecycleSample]


class LifecyclePreview(msgspec.Struct, frozen=True):
    """One page of a dry run. All numbers cover only this page."""

    at: str
    scanned: int
    """Number of versions and uploads examined."""
    includes_uploads: bool
    """False if the caller may not list multipart uploads."""
    results: list[LifecycleResult]
    next: str | None
    """Send as `after` to get the next page. Null on the last page."""


class LifecyclePreviews:
    """Serves dry runs."""

    def __init__(
        self,
        registry: BucketRegistry,
        catalog: Catalog,
        lifecycle: LifecycleService,
        replication: BucketReplicationService,
    ) -> None:
        self._registry = registry
        self._catalog = catalog
        self._lifecycle = lifecycle
        self._replication = replication

    def operation(self) -> Operation:
        return Operation(
            method="POST",
            path="lifecycle-preview",
            summary="Report what lifecycle rules would delete or transition, without changing anything.",
            serve=self._preview,
        )

    async def _preview(
        self, principal: AdminPrincipal, request: LifecyclePreviewRequest
    ) -> LifecyclePreview:
        scope = await self._scope(principal, request)
        subject = (scope.bucket.bucket_id, scope.versioning, scope.lifecycle, scope.prefix)
        digest = xxhash.xxh3_64_digest(msgspec.msgpack.encode(subject))
        position = _position(request, principal.now, digest)
        totals = _Totals(request.samples)
        scan = PreviewScan(self._catalog, scope, position, totals.add)
        is_complete = await scan.run()
        cursor = base64.urlsafe_b64encode(_CURSOR_CODEC.encode((digest, position))).decode()
        return LifecyclePreview(
            iso_date(position.period.end),
            scan.scanned,
            scope.includes_uploads,
            list(totals.results.values()),
            None if is_complete else cursor,
        )

    async def _scope(self, principal: AdminPrincipal, request: LifecyclePreviewRequest) -> Scope:
        """Authorize the request. Unsaved rules need the permission to save them, because a tag filter reveals tags."""
        bucket = await find_bucket(self._registry, request.bucket)
        verb = "Get" if request.rules is None else "Put"
        principal.require(f"{verb}BucketLifecycleConfiguration", bucket)
        versioning = await self._catalog.versioning(bucket)
        query = {"prefix": request.prefix}
        listing = "ListObjectsV2" if versioning is Versioning.UNSET else "ListObjectVersions"
        principal.require(listing, bucket, query=query)
        lifecycle = await self._rules(bucket, request)
        includes_uploads = True
        if any(rule.abort_upload_days for rule in lifecycle.rules):
            try:
                principal.require("ListMultipartUploads", bucket, query=query)
            except ConsoleError:
                includes_uploads = False
        replication = self._replication if bucket.has_configuration("replication") else None
        return Scope(
            bucket, versioning, lifecycle, request.prefix.encode(), includes_uploads, replication
        )

    async def _rules(self, bucket: BucketRecord, request: LifecyclePreviewRequest) -> Lifecycle:
        if request.rules is None:
            saved = await self._lifecycle.saved(bucket)
            if saved is None:
                raise NoSuchLifecycleConfiguration(bucket_name=bucket.name)
            return saved
        root = xml.decode(request.rules.encode(), root=LIFECYCLE.root, bytes_max=BODY_XML_BYTES_MAX)
        minimum_size = parse_minimum_size(request.minimum_size)
        return self._lifecycle.with_settings(
            replace(parse_lifecycle(root), minimum_size=minimum_size)
        )


class _Totals:
    def __init__(self, samples_max: int) -> None:
        self._samples_max = samples_max
        self.results: dict[tuple[str, Effect, str], LifecycleResult] = {}

    def add(self, key: ObjectKey, event: Event) -> None:
        group = (event.rule_id, event.effect, event.storage_class)
        result = self.results.get(group)
        if result is None:
            result = self.results[group] = LifecycleResult(*group, 0, 0, [])
        result.count += 1
        result.bytes += event.size
        if len(result.samples) < self._samples_max:
            name = event.version_id or None
            version, upload = (None, name) if event.effect == "abort_upload" else (name, None)
            shown = key.decode("utf-8", "replace")
            result.samples.append(
                LifecycleSample(shown, version, upload, event.size, iso_date(event.at))
            )


def _period(now: Instant, text: str | None) -> Period:
    """Return the period until a date. It lasts to the end of that second, which includes the consequences of its actions."""
    at = parse_time(text) if text else now
    if at is None:
        message = "`at` must be an ISO 8601 date or time, such as 2030-01-31."
        raise ConsoleError(400, "InvalidParameter", message)
    if not now - now % MS_PER_DAY <= at <= now + _YEARS_AHEAD_MAX * 366 * MS_PER_DAY:
        message = f"`at` must be between today and {_YEARS_AHEAD_MAX} years from now (UTC)."
        raise ConsoleError(400, "InvalidParameter", message)
    return Period(now, Instant(max(at, now) + MS_PER_SECOND - 1))


def _position(request: LifecyclePreviewRequest, now: Instant, digest: bytes) -> Position:
    if not request.after:
        return Position(_period(now, request.at))
    try:
        found, position = _CURSOR_CODEC.decode(base64.urlsafe_b64decode(request.after))
    except (ValueError, CorruptRecord, UnknownFormat):
        message = "`after` is not the `next` value of a dry run."
        raise ConsoleError(400, "InvalidParameter", message) from None
    if found != digest:
        message = "The rules or the bucket changed during the dry run. Start it again."
        raise ConsoleError(409, "PreviewOutdated", message)
    return position
