"""The admin API operations for restores to a time or a snapshot, and for the restore window."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final, Literal

import msgspec
import xxhash

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal, client_headers, find_bucket
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.model.buckets.snapshots import created_at
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY, is_warehouse
from objstore.model.errors import ObjstoreError
from objstore.model.features import KEY_RESTORES, POINT_IN_TIME_RESTORE, required_feature
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.limits import KEY_BYTES_MAX, SNAPSHOTS_MAX
from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord, Quota, Versioning
from objstore.model.restore_window import WINDOW_S_MAX, RestoreWindow
from objstore.runtime.tasks import shielded
from objstore.s3.objects.object_lock import date_text
from objstore.service.pitr.records import (
    ONE_KEY_MARK,
    Phase,
    Requester,
    RestoreRecords,
    RestoreRun,
    RestoreState,
)
from objstore.service.pitr.window import RestoreWindows
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry
from objstore.service.snapshots.registry import SnapshotRegistry, view_of

__all__ = ["Restore", "RestoreViews", "requester_of", "require_no_conflict", "shown_restore"]

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
_CLOCK_SKEW_MS: Final = 60 * MS_PER_SECOND
_RUNNING_PER_REQUESTER: Final = 16
_SHOW_SNAPSHOTS: Final = ("s3:ListBucket", "s3:ListBucketSnapshots")
"""The bucket listing also shows the size of the snapshots to a caller with `s3:ListBucket`."""


class RestoreBucket(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of a bucket."""

    bucket: str


class RestoreNamed(RestoreBucket, frozen=True, forbid_unknown_fields=True):
    """The name of a restore."""

    id: str


class NewRestore(RestoreBucket, frozen=True, forbid_unknown_fields=True):
    """The parameters of a restore."""

    at: str = ""
    """An ISO 8601 time with a time zone, such as 2030-01-31T09:30:00Z."""
    snapshot: str = ""
    """The name or ID of a snapshot, instead of `at`."""
    prefix: str = ""
    """For an undo snapshot, the default is the prefix of the restore that took it."""
    dry_run: bool = False
    allow_incomplete: bool = False
    """Use the remaining versions of a versioned bucket if no restore window covers the time."""
    allow_data_loss: bool = False
    """Also change keys where that destroys the only copy of some content. No undo snapshot is taken."""
    delete_after_failures: bool = False
    """Delete the keys that were created later even if other keys could not be restored."""
    client_token: str = ""
    """A retry with the same token and parameters returns the first restore, while the bucket still lists it."""
    key: Annotated[str, msgspec.Meta(min_length=1)] | None = None
    """Restore only this key, instead of a prefix. For an undo snapshot, the default is the key of the restore that took it."""


class RestoreChange(msgspec.Struct, frozen=True):
    """A key that a restore changed."""

    key: str
    action: Literal["restore", "delete"]
    size: int


class RestoreFailure(msgspec.Struct, frozen=True):
    """A key that a restore skipped or could not change."""

    key: str
    code: str
    message: str


class Restore(msgspec.Struct, frozen=True, kw_only=True):
    """A restore and its progress. The numbers of a dry run say what would happen."""

    id: str
    bucket: str
    prefix: str
    at: str
    snapshot: str | None
    """The ID of the snapshot that is restored. `at` is then its creation time."""
    undo_snapshot: str | None
    """The ID of the snapshot that keeps what this restore replaces. Restoring it undoes this restore."""
    dry_run: bool
    allow_data_loss: bool
    exact: bool
    """False if the restore uses only the versions that have not been deleted, or has met a damaged record."""
    requester: str
    state: RestoreState
    error: str
    """Why the restore failed, or why it is being retried."""
    started: str
    """A restore to this time undoes this one."""
    ended: str | None
    phase: Phase
    """The pass over the keys to which `position` refers."""
    position: str
    scanned: int
    restored: int
    deleted: int
    unchanged: int
    skipped: int
    """Keys that a client changed during the restore."""
    failed: int
    bytes: int
    customer_encrypted: int
    """Restored SSE-C objects. Reading them needs the key that they had."""
    changes: list[RestoreChange]
    """The first 100."""
    failures: list[RestoreFailure]
    """The first 1,000."""
    key: str | None = None
    """Set if only this key is restored. `prefix` then has the same value."""


class Restores(msgspec.Struct, frozen=True):
    """The restores of a bucket, newest first, without their lists of keys."""

    restores: list[Restore]


class NewRestoreWindow(RestoreBucket, frozen=True, forbid_unknown_fields=True):
    """The length of a restore window. 0 turns it off and deletes what it holds."""

    seconds: Annotated[int, msgspec.Meta(ge=0, le=WINDOW_S_MAX)]


class RestoreWindowStatus(msgspec.Struct, frozen=True):
    """A restore window, and the overwritten and deleted versions that it holds."""

    bucket: str
    seconds: int
    earliest: str | None
    """The earliest time to which the bucket can be restored."""
    versions: int
    bytes: int
    has_snapshots: bool | None = None
    """Whether snapshots also keep data of the bucket. Null if the caller may list neither its objects nor its snapshots."""
    only_root_extends: bool = False
    """Whether a quota applies, so that only root can set or extend the window."""


class DeletedKeysRequest(RestoreBucket, frozen=True, forbid_unknown_fields=True):
    """The parameters of a listing of deleted keys."""

    prefix: Annotated[str, msgspec.Meta(max_length=KEY_BYTES_MAX)] = ""
    after: Annotated[str, msgspec.Meta(max_length=KEY_BYTES_MAX)] = ""


class DeletedKey(msgspec.Struct, frozen=True):
    """A deleted key. A restore with this `key`, `at` and `allow_incomplete` brings back its last content."""

    key: str
    deleted: str
    at: str
    allow_incomplete: bool
    is_prefix: bool
    """Whether longer keys start with this one. A restore with it as `prefix` reverts or deletes those too."""


class DeletedKeys(msgspec.Struct, frozen=True):
    """A page of deleted keys in key order. It can be empty although more follow."""

    keys: list[DeletedKey]
    next: str | None
    """Send as `after` to get the next page. Null on the last page."""
    can_restore_key: bool = False
    """Whether a restore accepts `key`. It does not while a node runs an older release."""


class RestoreViews:
    """Serves restores and restore windows."""

    def __init__(
        self,
        control: ControlStore,
        registry: BucketRegistry,
        windows: RestoreWindows,
        snapshots: SnapshotRegistry,
        quota_of: Callable[[CanonicalId], Quota | None],
        ids: Ids,
    ) -> None:
        self._features = FeatureGate(control)
        self._records = RestoreRecords(control)
        self._registry = registry
        self._windows = windows
        self._snapshots = snapshots
        self._quota_of = quota_of
        self._ids = ids
        self._starting = asyncio.Lock()

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="POST",
            path="restores",
            summary="Start restoring a bucket, prefix or key to a point in time or a snapshot, or a dry run of that.",
            serve=self._start,
        )
        yield Operation(
            method="GET",
            path="restores",
            summary="List the running and recent restores of a bucket.",
            serve=self._list,
        )
        yield Operation(
            method="GET",
            path="restores/{id}",
            summary="Get the progress of a restore, with changed and failed keys.",
            serve=self._get,
        )
        yield Operation(
            method="DELETE",
            path="restores/{id}",
            summary="Cancel a restore. Keys that it has restored stay restored.",
            serve=self._cancel,
        )
        yield Operation(
            method="GET",
            path="deleted-keys",
            summary="List the deleted keys that a point-in-time restore can bring back.",
            serve=self._deleted,
        )
        yield Operation(
            method="GET",
            path="restore-window",
            summary="Get the restore window of a bucket and the space that it takes.",
            serve=self._get_window,
        )
        yield Operation(
            method="PUT",
            path="restore-window",
            summary="Set how long a bucket keeps overwritten and deleted objects for restores.",
            serve=self._put_window,
        )

    async def _start(self, principal: AdminPrincipal, request: NewRestore) -> Restore:
        bucket = await find_bucket(self._registry, request.bucket)
        request = await self._scoped(bucket, request)
        prefix = request.prefix.encode()
        if len(prefix) > KEY_BYTES_MAX:
            raise ConsoleError(
                400, "InvalidParameter", "The prefix or key is longer than 1,024 bytes."
            )
        _require_listing(principal, bucket, prefix)
        if prefix and is_warehouse(bucket) and (not request.key or prefix == ICEBERG_CATALOG_KEY):
            message = (
                "A warehouse is restored without a prefix, so that its catalog and its files stay consistent. For one table, run "
                f"`objstore-node warehouse rollback {bucket.name} NAMESPACE.TABLE --snapshot NAME`."
            )
            raise ConsoleError(409, "InvalidBucketState", message)
        if first := await self._repeated(principal, bucket, request):
            return shown_restore(first)
        snapshot = await self._snapshot(principal, bucket, request)
        now, requester = principal.now, requester_of(principal)
        at = created_at(snapshot) if snapshot else _parse_time(request.at, now)
        is_exact = not snapshot and await self._is_exact(bucket, request, at, now)
        restore_id, digest = self._ids.data(now).hex(), _token_digest(principal, request)
        suffix = ONE_KEY_MARK * bool(request.dry_run and request.key) + digest
        restore_id = restore_id[: len(restore_id) - len(suffix)] + suffix
        run = RestoreRun(
            *(restore_id, bucket.name, bucket.bucket_id, prefix, at, now, requester),
            is_dry_run=request.dry_run,
            is_exact=is_exact,
            allows_data_loss=request.allow_data_loss,
            deletes_after_failures=request.delete_after_failures,
            snapshot=snapshot,
            keys=(prefix,) if request.key else (),
        )
        feature = required_feature(run) or POINT_IN_TIME_RESTORE
        async with self._starting:
            if first := await self._repeated(principal, bucket, request):
                return shown_restore(first)
            await require_no_conflict(self._records, run)
            if not (run.is_dry_run and await self._features.is_supported(feature)):
                await self._features.require(feature)  # A dry run does not raise the level.
            await shielded(self._add(run, bucket))
        return shown_restore(run)

    async def _scoped(self, bucket: BucketRecord, request: NewRestore) -> NewRestore:
        """Complete the key and the prefix. An undo changes no more keys than the restore that it undoes."""
        if request.key and request.prefix:
            raise ConsoleError(400, "InvalidParameter", "Specify `key` or `prefix`, not both.")
        key, prefix = request.key, request.key or request.prefix
        if (
            request.snapshot
            and not prefix
            and (run := await self._records.undone_by(bucket, request.snapshot))
        ):
            prefix = run.prefix.decode()
            key = prefix if run.keys else None
        return msgspec.structs.replace(request, key=key, prefix=prefix)

    async def _repeated(
        self, principal: AdminPrincipal, bucket: BucketRecord, request: NewRestore
    ) -> RestoreRun | None:
        digest = _token_digest(principal, request)
        runs = await self._records.of_bucket(bucket) if digest else ()
        return next((run for run in runs if run.id.endswith(digest)), None)

    async def _add(self, run: RestoreRun, bucket: BucketRecord) -> None:
        """Take the undo snapshot and record the restore. The snapshot is deleted if the record is certainly missing."""
        if run.needs_undo_snapshot and not run.is_dry_run:
            await self._records.exists(run.id, bucket)  # Fails now if etcd is unreachable.
            run.undo_snapshot = await self._snapshots.create(bucket, run.undo_name)
        try:
            await self._records.add(run)
        except ObjstoreError:
            with suppress(ObjstoreError):
                if run.undo_snapshot and not await self._records.exists(run.id, bucket):
                    await self._snapshots.delete(bucket, run.undo_snapshot)
            raise

    async def _snapshot(
        self, principal: AdminPrincipal, bucket: BucketRecord, request: NewRestore
    ) -> int:
        """Return the ID of the snapshot to restore, or 0 for a restore to a time."""
        if bool(request.at) == bool(request.snapshot):
            raise ConsoleError(400, "InvalidParameter", "Specify either `at` or `snapshot`.")
        if request.at:
            return 0
        found = await self._snapshots.find(bucket, request.snapshot)
        _require_listing(principal, view_of(bucket, found.id), request.prefix.encode())
        if request.allow_data_loss:
            return found.id
        principal.require("CreateBucketSnapshot", bucket)
        if len(await self._snapshots.list(bucket)) >= SNAPSHOTS_MAX:
            message = "The bucket has no room for an undo snapshot. Delete a snapshot, or allow data loss."
            raise ConsoleError(400, "TooManySnapshots", message)
        return found.id

    async def _is_exact(
        self, bucket: BucketRecord, request: NewRestore, at: Instant, now: Instant
    ) -> bool:
        """Return whether the window covers a time. Raise unless the bucket's versions may take its place."""
        window = await self._windows.read(bucket)
        earliest = None if window is None else window.earliest(now)
        if earliest is not None and at >= earliest:
            return True
        versioning = await self._registry.versioning.get(bucket, now)
        message = (
            "The bucket has no restore window."
            if earliest is None
            else f"The restore window only reaches back to {date_text(earliest)}."
        )
        if versioning is Versioning.UNSET:
            message += " Without versioning, nothing else records what the bucket held."
        elif request.allow_incomplete or (versioning is Versioning.ENABLED and window is None):
            return False
        else:
            message += " To use only the versions that still exist, allow an incomplete restore."
        raise ConsoleError(409, "TimeNotCovered", message)

    async def _list(self, principal: AdminPrincipal, request: RestoreBucket) -> Restores:
        bucket, shown = await find_bucket(self._registry, request.bucket), []
        for run in await self._records.of_bucket(bucket):
            try:
                _require_listing(principal, bucket, run.prefix)
            except ConsoleError:
                continue
            shown.append(msgspec.structs.replace(shown_restore(run), changes=[], failures=[]))
        return Restores(shown)

    async def _get(self, principal: AdminPrincipal, request: RestoreNamed) -> Restore:
        bucket = await find_bucket(self._registry, request.bucket)
        return shown_restore(await self._run(principal, bucket, request.id))

    async def _cancel(self, principal: AdminPrincipal, request: RestoreNamed) -> Restore:
        bucket = await find_bucket(self._registry, request.bucket)
        run = await self._run(principal, bucket, request.id)
        if run.requester.arn != principal.caller.arn:
            principal.require("PutBucketVersioning", bucket)
        await self._records.request_cancel(run.id)
        return shown_restore(run)

    async def _run(self, principal: AdminPrincipal, bucket: BucketRecord, name: str) -> RestoreRun:
        runs = await self._records.of_bucket(bucket, name) if name.isalnum() else ()
        if not runs or runs[0].id != name:
            raise ConsoleError(404, "NoSuchRestore", "The bucket has no restore with this ID.")
        _require_listing(principal, bucket, runs[0].prefix)
        return runs[0]

    async def _deleted(self, principal: AdminPrincipal, request: DeletedKeysRequest) -> DeletedKeys:
        bucket, prefix = await find_bucket(self._registry, request.bucket), request.prefix.encode()
        _require_listing(principal, bucket, prefix)
        window, now = await self._windows.read(bucket), principal.now
        versioning = await self._registry.versioning.get(bucket, now)
        page, is_last = await self._windows.history(bucket, prefix).page(request.after.encode())
        keys = []
        for history in page:
            if deleted := history.deleted_at():
                key, at = history.key.decode(), Instant(deleted - 1)
                covered = at >= window.earliest(now) if window else versioning is Versioning.ENABLED
                if covered or versioning is not Versioning.UNSET:  # The rules of `_is_exact`.
                    times = date_text(deleted), date_text(at)
                    keys.append(DeletedKey(key, *times, not covered, history.is_prefix))
        after = None if is_last else page[-1].key.decode()
        return DeletedKeys(keys, after, await self._features.is_supported(KEY_RESTORES))

    async def _get_window(
        self, principal: AdminPrincipal, request: RestoreBucket
    ) -> RestoreWindowStatus:
        bucket = await principal.bucket_for(self._registry, request.bucket, "GetBucketVersioning")
        return await self._status(bucket, await self._windows.read(bucket), principal)

    async def _put_window(
        self, principal: AdminPrincipal, request: NewRestoreWindow
    ) -> RestoreWindowStatus:
        bucket = await principal.bucket_for(self._registry, request.bucket, "PutBucketVersioning")
        old = await self._windows.read(bucket)
        is_longer = request.seconds > (0 if old is None else old.seconds)
        if is_longer and self._has_quota(bucket) and not principal.caller.identity.is_root:
            message = "Quotas do not count the restore window, so only root can extend it here."
            raise ConsoleError(403, "AccessDenied", message)
        if old is not None and request.seconds < old.seconds:
            await self._require_no_restore(bucket)
        window = await self._windows.write(bucket, request.seconds)
        return await self._status(bucket, window, principal)

    def _has_quota(self, bucket: BucketRecord) -> bool:
        return bucket.quota is not None or self._quota_of(bucket.owner) is not None

    async def _require_no_restore(self, bucket: BucketRecord) -> None:
        """A shorter window could make a running restore fail halfway, or delete what the restore has replaced."""
        for run, _ in await self._records.running():
            uses_window = run.is_exact or not run.is_dry_run
            if run.bucket_id == bucket.bucket_id and uses_window and run.ended is None:
                message = f"Restore {run.id} uses the window. Wait for it or cancel it, then shorten the window."
                raise ConsoleError(409, "OperationAborted", message)

    async def _status(
        self, bucket: BucketRecord, window: RestoreWindow | None, principal: AdminPrincipal
    ) -> RestoreWindowStatus:
        earliest = None if window is None else window.earliest(principal.now)
        may_know = any(principal.may(one, bucket) for one in _SHOW_SNAPSHOTS)
        return RestoreWindowStatus(
            bucket.name,
            0 if window is None else window.seconds,
            None if earliest is None else date_text(earliest),
            *await self._windows.usage(bucket),
            has_snapshots=bool(await self._snapshots.list(bucket)) if may_know else None,
            only_root_extends=self._has_quota(bucket),
        )


def requester_of(principal: AdminPrincipal) -> Requester:
    scope = principal.scope
    return Requester(
        principal.caller.arn,
        principal.caller.identity.access_key,
        principal.session_token,
        principal.to_iam().origin.peer,
        scope["scheme"],
        scope.get("tls_version", ""),
        tuple(client_headers(scope)),
    )


async def require_no_conflict(records: RestoreRecords, new: RestoreRun) -> None:
    runs = [run for run, _ in await records.running() if run.ended is None]
    if sum(run.requester.arn == new.requester.arn for run in runs) >= _RUNNING_PER_REQUESTER:
        message = f"You have {_RUNNING_PER_REQUESTER} running restores. Wait for one to end."
        raise ConsoleError(409, "RestoreInProgress", message)
    for run in runs:
        if (
            run.bucket_id == new.bucket_id
            and run.overlaps(new)
            and not (run.is_dry_run or new.is_dry_run)
        ):
            message = f"Restore {run.id} is changing the same keys. Wait for it or cancel it."
            if run.is_cancel_requested:
                message = f"Restore {run.id} is being cancelled. Try again when it has ended."
            raise ConsoleError(409, "RestoreInProgress", message)


def _token_digest(principal: AdminPrincipal, request: NewRestore) -> str:
    """Return the last 16 digits of the ID of a restore with a client token, or "" without one."""
    identity = msgspec.json.encode([principal.caller.arn, request]).replace(
        b',"key":null', b""
    )  # as in 0.3.0
    return xxhash.xxh3_64_hexdigest(identity) if request.client_token else ""


def _require_listing(principal: AdminPrincipal, bucket: BucketRecord, prefix: bytes) -> None:
    principal.require("ListObjectVersions", bucket, query={"prefix": prefix.decode()})


def _parse_time(text: str, now: Instant) -> Instant:
    """A time without a zone is rejected, because a wrong guess would restore another hour."""
    try:
        at = (datetime.fromisoformat(text) - _EPOCH) // _MILLISECOND
    except (ValueError, TypeError, OverflowError):
        message = "`at` must be an ISO 8601 time with a time zone, such as 2030-01-31T09:30:00Z."
        raise ConsoleError(400, "InvalidParameter", message) from None
    if not 0 <= at <= now + _CLOCK_SKEW_MS:
        message = f"`at` must be between 1970 and now ({date_text(now)})."
        raise ConsoleError(400, "InvalidParameter", message)
    return Instant(min(at, now))


def shown_restore(run: RestoreRun) -> Restore:
    done, (phase, position) = run.progress, run.cursor
    return Restore(
        id=run.id,
        bucket=run.bucket,
        prefix=run.prefix.decode(),
        key=run.keys[0].decode() if len(run.keys) == 1 else None,
        at=date_text(run.at),
        snapshot=str(run.snapshot) if run.snapshot else None,
        undo_snapshot=str(run.undo_snapshot)
        if run.undo_snapshot and not run.has_ended_unchanged
        else None,
        dry_run=run.is_dry_run,
        allow_data_loss=run.allows_data_loss,
        exact=bool(run.is_exact or run.snapshot) and not done.has_unknown_history,
        requester=run.requester.arn,
        state=run.state,
        error=run.error,
        started=date_text(run.started),
        ended=None if run.ended is None else date_text(run.ended),
        phase=phase or (Phase.CHECK if run.ended is None else Phase.COPY),
        position=position.decode(),
        scanned=done.restored + done.deleted + done.unchanged + done.skipped + done.failed,
        restored=done.restored,
        deleted=done.deleted,
        unchanged=done.unchanged,
        skipped=done.skipped,
        failed=done.failed,
        bytes=done.size_bytes,
        customer_encrypted=done.customer_encrypted,
        changes=[
            RestoreChange(key.decode(), "delete" if size is None else "restore", size or 0)
            for key, size in done.changes
        ],
        failures=[RestoreFailure(key.decode(), code, text) for key, code, text in done.failures],
    )
