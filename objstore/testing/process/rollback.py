"""The fast path of `restore` and `rollback`: it undoes writes of objects in the open node, from bucket snapshots.

Tests must not notice those snapshots, which would for example prevent DeleteBucket. Any request whose effect they cannot undo
therefore deletes them first. The next restore then replaces the directories.
"""

from __future__ import annotations

import asyncio
from secrets import token_hex
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from objstore.jobs.buckets.pitr import RestoreJob, RestoreParts
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, Identity, ObjectVersion, Usage, Versioning
from objstore.service.pitr.records import Requester, RestoreRun
from objstore.service.pitr.writer import Destination
from objstore.service.ports import Call
from objstore.service.snapshots.registry import view_of

if TYPE_CHECKING:
    from objstore.server.node import Node
    from objstore.testing.process.controlled_clock import ControlledClock
    from objstore.testing.process.faults import RequestInfo

__all__ = ["FastRollback"]

_SNAPSHOT_NAME: Final = "objstore-test-kit"
"""The name of the bucket snapshots that this module takes, which distinguishes them from those of a test."""
_KEYS_MAX: Final = 1000
"""The most changed keys that are undone in one bucket. With more, replacing the directories is usually faster."""
_OBJECT_WRITES: Final = frozenset(
    {
        "PutObject",
        "PostObject",
        "CopyObject",
        "RenameObject",
        "DeleteObject",
        "DeleteObjects",
        "CreateMultipartUpload",
        "UploadPart",
        "UploadPartCopy",
        "CompleteMultipartUpload",
        "AbortMultipartUpload",
    }
)
"""The operations that keep the fast path available, because they change only objects and uploads."""

_log = structlog.get_logger("objstore.testing")


class _BucketState(NamedTuple):
    """What must be equal in a bucket before the changes and after their rollback."""

    bucket: BucketRecord
    usage: Usage


class FastRollback:
    """Tracks the changes since one saved state of the test server. Only `track` may run concurrently with requests."""

    def __init__(self, clock: ControlledClock, *, may_have_snapshots: bool) -> None:
        """Pass `may_have_snapshots` for a restarted server, whose earlier process may have left bucket snapshots to delete."""
        self._clock = clock
        self._saved_state_number: int | None = None
        """The saved state to which `roll_back` can return, or None if the fast path is unavailable."""
        self._saved_buckets: dict[str, _BucketState] = {}
        """All buckets of the saved state, by name."""
        self._snapshot_ids: dict[str, int] = {}
        """The bucket snapshots by bucket name. A bucket whose writes cannot be undone has none."""
        self._written_keys: dict[str, set[str | None]] = {}
        """The keys of the writes to each bucket. None stands for keys that are not in the path of their request."""
        self._discard_lock = asyncio.Lock()
        self.is_active = may_have_snapshots
        """Whether the node may have bucket snapshots of this class, so that requests must be passed to `track`."""

    async def prepare(self, node: Node, number: int) -> None:
        """Take the bucket snapshots, and begin to track changes. The node must have the content of the saved state `number`.

        If that fails, the fast path stays unavailable.
        """
        parts = _restore_parts(node)
        self.is_active = True
        self._snapshot_ids = {}
        self._written_keys = {}
        try:
            states = await _read_bucket_states(parts)
            for bucket, usage in states.values():
                if not usage.uploads and await _can_undo_writes(parts, bucket):
                    await self._take_snapshot(parts, bucket)
            # Read the states again, so that they include any effect of the snapshots.
            self._saved_buckets = await _read_bucket_states(parts)
            self._saved_state_number = number
        except ObjstoreError:
            await self.discard(node)

    async def _take_snapshot(self, parts: RestoreParts, bucket: BucketRecord) -> None:
        """Take the bucket snapshot to which the next rollback returns this bucket."""
        self._snapshot_ids[bucket.name] = await parts.writer.snapshots.create(
            bucket, _SNAPSHOT_NAME
        )

    async def track(self, node: Node, request: RequestInfo) -> None:
        """Record the key that a request writes, or give up the fast path if its effect cannot be undone.

        Call this before each request that can change something, or that would show the bucket snapshots. Requests for a bucket
        that is newer than the saved state are ignored, because `roll_back` notices if such a bucket still exists.
        """
        bucket_name = request.bucket
        if self._saved_state_number is None or bucket_name is None:
            await self.discard(node)
        elif bucket_name in self._snapshot_ids and request.operation in _OBJECT_WRITES:
            # A rename also changes its source, which is not in the path.
            key = None if request.operation == "RenameObject" else request.key
            self._written_keys.setdefault(bucket_name, set()).add(key)
        elif bucket_name in self._saved_buckets:
            await self.discard(node)

    async def discard(self, node: Node) -> None:
        """Give up the fast path until the next `prepare`, and delete its bucket snapshots."""
        self._saved_state_number = None
        async with self._discard_lock:
            if not self.is_active:
                return
            parts = _restore_parts(node)
            async for bucket in parts.registry.scan():
                for snapshot in await parts.writer.snapshots.list(bucket):
                    if snapshot.name == _SNAPSHOT_NAME:
                        await parts.writer.snapshots.delete(bucket, snapshot.id)
            self.is_active = False

    def forget(self) -> None:
        """Give up the fast path without deleting its bucket snapshots. Call this before the directories are replaced."""
        self._saved_state_number = None
        self.is_active = False

    async def roll_back(self, node: Node, number: int) -> bool:
        """Undo the tracked writes, and return whether the node then has the content of the saved state `number`.

        After False, the caller must replace the directories.
        """
        if number != self._saved_state_number:
            return False
        parts = _restore_parts(node)
        try:
            while self._written_keys:
                bucket_name, keys = self._written_keys.popitem()
                bucket = self._saved_buckets[bucket_name].bucket
                if not await self._undo_bucket(parts, bucket, keys):
                    return False
            # This finds new buckets, open uploads, and the work of background jobs.
            return await _read_bucket_states(parts) == self._saved_buckets
        except ObjstoreError as error:
            _log.info("rollback_replaces_directories", cause=repr(error))
            return False

    async def _undo_bucket(
        self, parts: RestoreParts, bucket: BucketRecord, written_keys: set[str | None]
    ) -> bool:
        """Return the written keys of a bucket to their state in its snapshot. Return False if there are too many of them.

        None among the keys means that some are unknown, so the catalog is searched for all changed keys.
        """
        snapshot_view = view_of(bucket, self._snapshot_ids[bucket.name])
        keys = [key.encode(errors="surrogateescape") for key in written_keys if key is not None]
        if None in written_keys:  # This listing scans all rows of the bucket.
            page = await parts.catalog.list_changed(
                snapshot_view, prefix=b"", after=b"", limit=_KEYS_MAX + 1
            )
            keys = [key for key, *_ in page.rows]
        if len(keys) > _KEYS_MAX:
            return False
        # Let every key finish before a failure is raised, so that no write is in flight afterwards.
        undos = [self._undo_key(parts, snapshot_view, ObjectKey(key)) for key in keys]
        for error in await asyncio.gather(*undos, return_exceptions=True):
            if error is not None:
                raise error
        # With a new snapshot, the next rollback does not visit the same keys again.
        await parts.writer.snapshots.delete(bucket, snapshot_view.snapshot)
        await self._take_snapshot(parts, bucket)
        return True

    async def _undo_key(
        self, parts: RestoreParts, snapshot_view: BucketRecord, key: ObjectKey
    ) -> None:
        """Return one key to its state in the snapshot: delete the current object, and copy back the saved one if there is one.

        The copy gets the saved modification time, because no newer object exists then and this task's clock is set back.
        """
        live_bucket = view_of(snapshot_view, 0)  # Snapshot ID 0 stands for the current content.
        saved = await parts.catalog.find(snapshot_view, key)
        current = await parts.catalog.find(live_bucket, key, with_data=False)
        destination = _destination(live_bucket, key, current.version, self._clock.now())
        if current.version is not None:
            await parts.writer.delete(destination)
        if saved.version is not None:
            # Set the time of this task alone to the saved modification time. The clock adds its advance to it again.
            written_at = Instant(saved.version.last_modified - self._clock.advanced_ms)
            self._clock.observe_signature(written_at, is_request_only=True)
            await parts.writer.copy(destination._replace(current=None), saved.version)


def _destination(
    bucket: BucketRecord, key: ObjectKey, current: ObjectVersion | None, now: Instant
) -> Destination:
    """Return the argument with which the restore job's writer changes a key on behalf of the bucket's owner.

    The writer expects a point-in-time restore, so it gets a placeholder run that is never stored or cancelled.
    """
    run = RestoreRun(
        id=token_hex(),
        bucket=bucket.name,
        bucket_id=bucket.bucket_id,
        prefix=b"",
        at=Instant(0),
        started=Instant(0),
        requester=Requester(arn="", access_key=""),
        is_dry_run=False,
        is_exact=False,
    )
    owner = Identity(
        name="", access_key="", canonical_id=bucket.owner, account_id=bucket.owner_account
    )
    call = Call(owner, now, bucket=bucket, is_from_server=True)
    return Destination(
        run=run,
        call=call,
        key=key,
        current=current,
        checkpoint=_do_nothing,
        before_commit=_do_nothing,
    )


def _restore_parts(node: Node) -> RestoreParts:
    """Return the catalog, bucket registry and writer of the node's point-in-time restore job, which the rollback borrows."""
    return next(job.parts for job in node.jobs if isinstance(job, RestoreJob))


async def _read_bucket_states(parts: RestoreParts) -> dict[str, _BucketState]:
    """Return the record and the usage of every bucket, by name."""
    states: dict[str, _BucketState] = {}
    async for bucket in parts.registry.scan():
        usage = await parts.catalog.usage(bucket)
        states[bucket.name] = _BucketState(bucket, usage)
    return states


async def _can_undo_writes(parts: RestoreParts, bucket: BucketRecord) -> bool:
    """Return whether a rollback of this bucket would be invisible to a test.

    Versioning or a configuration could make it add versions or events, and a quota would count its snapshot.
    """
    if bucket.settings_revision or bucket.quota or parts.capacity.quota_of(bucket.owner):
        return False
    versioning = await parts.registry.versioning.get(bucket, parts.clock.now())
    return versioning is Versioning.UNSET


async def _do_nothing() -> None:
    """Stand in for the checks of a point-in-time restore, which a rollback does not need."""
    return
