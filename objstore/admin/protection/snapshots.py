"""The admin API operations for bucket snapshots: creation, deletion, differences and pinned credentials."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Annotated, Final, Literal, NamedTuple
from urllib.parse import unquote

import msgspec
from starlette.types import Scope

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.iam.sts.actions import check_not_denied
from objstore.iam.sts.sessions import Sessions
from objstore.metadata.catalog import Catalog
from objstore.model.buckets.snapshots import Pin, Snapshot
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.limits import KEY_BYTES_MAX
from objstore.model.objects import BucketRecord
from objstore.observability import audit
from objstore.s3.syntax.dates import iso_date
from objstore.service.pitr.records import RestoreRecords
from objstore.service.registry import BucketRegistry
from objstore.service.snapshots.diff import Difference, diff_page
from objstore.service.snapshots.registry import SnapshotRegistry, view_of

__all__ = ["SnapshotBucket", "SnapshotsApi"]

_HOUR_S: Final = 3600
_Key = Annotated[str, msgspec.Meta(max_length=KEY_BYTES_MAX)]


class SnapshotBucket(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of a bucket."""

    bucket: str


class NewSnapshot(SnapshotBucket, frozen=True, forbid_unknown_fields=True):
    """The parameters of a snapshot."""

    name: str = ""
    client_token: str = ""
    """A retry with the same name and token returns the first snapshot."""


class SnapshotNamed(SnapshotBucket, frozen=True, forbid_unknown_fields=True):
    """A snapshot of a bucket."""

    snapshot: str
    """Its name or ID."""


class BucketSnapshot(msgspec.Struct, frozen=True):
    """A snapshot and its size."""

    id: str
    """A string, because the number is too large for many JSON parsers."""
    name: str
    created: str
    objects: int
    bytes: int | None
    """The size of its objects. Null if the bucket had noncurrent versions."""
    retained_bytes: int
    """The size of its objects that are neither in the bucket nor in a newer snapshot."""


class BucketSnapshots(msgspec.Struct, frozen=True):
    """The snapshots of a bucket, oldest first."""

    snapshots: list[BucketSnapshot]
    retained_bytes: int
    """What snapshots add to the bucket's usage, including deleted ones whose data is not yet freed."""


class SnapshotDiffAsked(SnapshotNamed, frozen=True, forbid_unknown_fields=True):
    """The parameters of a comparison."""

    to: str | None = None
    """The name or ID of the other snapshot. Without it, the live bucket."""
    prefix: _Key = ""
    after: _Key = ""
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 1000
    """The number of keys to compare."""


class SnapshotChange(msgspec.Struct, frozen=True):
    """A key whose content or metadata differs."""

    key: str
    change: Literal["added", "changed", "deleted"]
    size_before: int | None
    size_after: int | None


class SnapshotDiff(msgspec.Struct, frozen=True):
    """A page of changes in key order. It can be empty although more follow."""

    changes: list[SnapshotChange]
    next: str | None
    """Send as `after` to get the next page. Null on the last page."""


class NewPinnedCredentials(SnapshotNamed, frozen=True, forbid_unknown_fields=True):
    """The parameters of pinned credentials."""

    duration_seconds: Annotated[int, msgspec.Meta(ge=60, le=30 * 24 * _HOUR_S)] = 12 * _HOUR_S


class PinnedCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """Temporary credentials that read one snapshot under the bucket's name, with the caller's permissions."""

    access_key_id: str
    secret_access_key: str
    session_token: str
    expires: str
    """No later than the caller's own credentials."""
    endpoint: str
    region: str
    bucket: str
    snapshot_id: str


class SnapshotsApi(NamedTuple):
    """Serves the snapshots of buckets."""

    buckets: BucketRegistry
    snapshots: SnapshotRegistry
    catalog: Catalog
    restores: RestoreRecords
    sessions: Sessions
    endpoint_of: Callable[[Scope], str]

    def operations(self) -> Iterator[Operation]:
        every, one = "buckets/{bucket}/snapshots", "buckets/{bucket}/snapshots/{snapshot}"
        yield Operation(
            method="POST",
            path=every,
            summary="Take a snapshot of a bucket.",
            serve=self._create,
        )
        yield Operation(
            method="GET",
            path=every,
            summary="List the snapshots of a bucket with their sizes.",
            serve=self._list,
        )
        yield Operation(
            method="GET",
            path=one,
            summary="Get a snapshot by its name or ID.",
            serve=self._get,
        )
        yield Operation(
            method="DELETE",
            path=one,
            summary="Delete a snapshot, and the objects that only it keeps.",
            serve=self._delete,
        )
        yield Operation(
            method="GET",
            path=f"{one}/diff",
            summary="List the keys that differ between a snapshot and another one or the live bucket.",
            serve=self._diff,
            is_long=True,
        )
        yield Operation(
            method="POST",
            path=f"{one}/credentials",
            summary="Create read-only temporary credentials that are pinned to a snapshot.",
            serve=self._pin,
        )

    async def _create(self, principal: AdminPrincipal, request: NewSnapshot) -> BucketSnapshot:
        bucket = await principal.bucket_for(self.buckets, request.bucket, "CreateBucketSnapshot")
        snapshot_id = await self.snapshots.create(bucket, request.name, token=request.client_token)
        bucket = msgspec.structs.replace(bucket, has_snapshots=True)
        return _shown(await self.snapshots.find(bucket, str(snapshot_id)))

    async def _list(self, principal: AdminPrincipal, request: SnapshotBucket) -> BucketSnapshots:
        bucket = await principal.bucket_for(self.buckets, request.bucket, "ListBucketSnapshots")
        snapshots = [*map(_shown, await self.snapshots.list(bucket))]
        return BucketSnapshots(snapshots, (await self.catalog.usage(bucket)).snapshot_bytes)

    async def _get(self, principal: AdminPrincipal, request: SnapshotNamed) -> BucketSnapshot:
        _, snapshot = await self._find(principal, request, "ListBucketSnapshots")
        return _shown(snapshot)

    async def _delete(self, principal: AdminPrincipal, request: SnapshotNamed) -> Nothing:
        bucket, snapshot = await self._find(principal, request, "DeleteBucketSnapshot")
        await self.restores.require_unused(bucket, snapshot.id)
        await self.snapshots.delete(bucket, snapshot.id)
        return Nothing()

    async def _diff(self, principal: AdminPrincipal, request: SnapshotDiffAsked) -> SnapshotDiff:
        # The listing of a snapshot needs both permissions, and that of the live bucket one of them.
        bucket = await principal.bucket_for(self.buckets, request.bucket)
        for operation in ("ListObjectsV2", "ListObjectVersions"):
            principal.require(operation, bucket, query={"prefix": request.prefix})
        first = await self.snapshots.find(bucket, unquote(request.snapshot))
        second = 0 if request.to is None else (await self.snapshots.find(bucket, request.to)).id
        differences, after = await diff_page(
            self.catalog,
            (view_of(bucket, first.id), view_of(bucket, second)),
            prefix=request.prefix.encode(),
            after=request.after.encode(),
            limit=request.limit,
        )
        return SnapshotDiff([*map(_change, differences)], None if after is None else after.decode())

    async def _pin(
        self, principal: AdminPrincipal, request: NewPinnedCredentials
    ) -> PinnedCredentials:
        bucket, snapshot = await self._find(principal, request, "ListBucketSnapshots")
        audit.note_access("sts:GetSessionToken", principal.caller.arn)
        check_not_denied(principal.to_iam(), "GetSessionToken")
        wanted = Instant(principal.now + request.duration_seconds * MS_PER_SECOND)
        credentials, expires = self.sessions.issue_pinned(
            principal.caller, Pin(bucket.name, snapshot.id), principal.now, wanted
        )
        return PinnedCredentials(
            access_key_id=credentials.access_key,
            secret_access_key=credentials.secret,
            session_token=credentials.token,
            expires=iso_date(expires),
            endpoint=self.endpoint_of(principal.scope),
            region=principal.region,
            bucket=bucket.name,
            snapshot_id=str(snapshot.id),
        )

    async def _find(
        self, principal: AdminPrincipal, request: SnapshotNamed, operation: str
    ) -> tuple[BucketRecord, Snapshot]:
        bucket = await principal.bucket_for(self.buckets, request.bucket, operation)
        return bucket, await self.snapshots.find(bucket, unquote(request.snapshot))


def _shown(one: Snapshot) -> BucketSnapshot:
    sizes = one.objects, one.size_bytes, one.retained_bytes
    return BucketSnapshot(str(one.id), one.name, iso_date(one.created), *sizes)


def _change(difference: Difference) -> SnapshotChange:
    key, before, after = difference
    return SnapshotChange(
        key.decode(),
        "added" if before is None else "deleted" if after is None else "changed",
        before,
        after,
    )
