"""The fast path of `restore` and `rollback`: it undoes writes of objects in the open node, from bucket snapshots.

Tests must not notice those snapshots, which would for example prevent DeleteBucket. Any request whose effect they cannot undo
therefore deletes them first. The next restore then replaces the directories.
"""

from __future__ import annotations

import asyncio
from secrets import token_hex
from typing import TYPE_CHECKING, Final

import structlog

from objstore.jobs.buckets.pitr import RestoreJob, RestoreParts
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, Identity, Usage, Versioning
from objstore.service.pitr.records import Requester, RestoreRun
from objstore.service.pitr.writer import Destination
from objstore.service.ports import Call
from objstore.service.snapshots.registry import view_of

if TYPE_CHECKING:
    from objstore.server.node import Node
    from objstore.testing.process.controlled_clock import ControlledClock
    from objstore.testing.process.faults import RequestInfo

__all__ = ["FastRollback"]

_NAME: Final = "objstore-test-kit"
_KEYS_MAX: Final = 1000
"""For one bucket. With more changed keys, replacing the directories is usually faster."""
_OBJECT_WRITES: Final = frozenset(
    {
        *("PutObject", "PostObject", "CopyObject", "RenameObject", "DeleteObject", "DeleteObjects"),
        *("CreateMultipartUpload", "UploadPart", "UploadPartCopy"),
        *("CompleteMultipartUpload", "AbortMultipartUpload"),
    }
)

_log = structlog.get_logger("objstore.testing")


class FastRollback:
    """Tracks the changes since one saved state of the test server. Only `track` may run concurrently with requests."""

    def __init__(self, clock: ControlledClock, *, may_have_snapshots: bool) -> None:
        """A restarted server may have the bucket snapshots of its earlier process."""
        self._clock = clock
        self._number: int | None = None
        self._state: dict[str, tuple[BucketRecord, Usage]] = {}
        self._snapshots: dict[str, int] = {}
        self._written: dict[str, set[str | None]] = {}
        """The keys of the writes to each bucket. None stands for keys that are not in the path of their request."""
        self._discarding = asyncio.Lock()
        self.is_active = may_have_snapshots

    async def prepare(self, node: Node, number: int) -> None:
        """Begin to track changes. The node has the content of the saved state with this number."""
        parts, self.is_active = _parts(node), True
        self._snapshots, self._written = {}, {}
        try:
            for bucket, usage in (await _state(parts)).values():
                if not usage.uploads and await _is_plain(parts, bucket):
                    self._snapshots[bucket.name] = await parts.writer.snapshots.create(
                        bucket, _NAME
                    )
            self._state, self._number = await _state(parts), number
        except ObjstoreError:
            await self.discard(node)

    async def track(self, node: Node, request: RequestInfo) -> None:
        """Call this before a request that can change something, or that would show the bucket snapshots."""
        name = request.bucket
        if self._number is None or name is None:
            await self.discard(node)
        elif name in self._snapshots and request.operation in _OBJECT_WRITES:
            key = None if request.operation == "RenameObject" else request.key
            self._written.setdefault(name, set()).add(key)
        elif name in self._state:
            await self.discard(node)

    async def discard(self, node: Node) -> None:
        """Delete the bucket snapshots."""
        self._number = None
        async with self._discarding:
            if not self.is_active:
                return
            parts = _parts(node)
            async for bucket in parts.registry.scan():
                for snapshot in await parts.writer.snapshots.list(bucket):
                    if snapshot.name == _NAME:
                        await parts.writer.snapshots.delete(bucket, snapshot.id)
            self.is_active = False

    def forget(self) -> None:
        """Call this when the directories are replaced."""
        self._number, self.is_active = None, False

    async def roll_back(self, node: Node, number: int) -> bool:
        """Return False if the directories have to be replaced after all."""
        if number != self._number:
            return False
        parts = _parts(node)
        try:
            while self._written:
                name, keys = self._written.popitem()
                if not await self._undo(parts, self._state[name][0], keys):
                    return False
            # This finds new buckets, open uploads, and the work of background jobs.
            return await _state(parts) == self._state
        except ObjstoreError as error:
            _log.info("rollback_replaces_directories", cause=repr(error))
            return False

    async def _undo(
        self, parts: RestoreParts, bucket: BucketRecord, named: set[str | None]
    ) -> bool:
        """The bucket gets a new snapshot, so that the next rollback does not visit the same keys again."""
        view = view_of(bucket, self._snapshots[bucket.name])
        keys = [key.encode(errors="surrogateescape") for key in named if key is not None]
        if None in named:  # This listing scans all rows of the bucket.
            page = await parts.catalog.list_changed(
                view, prefix=b"", after=b"", limit=_KEYS_MAX + 1
            )
            keys = [row[0] for row in page.rows]
        if len(keys) > _KEYS_MAX:
            return False
        pending = (self._undo_key(parts, view, ObjectKey(key)) for key in keys)
        for error in filter(None, await asyncio.gather(*pending, return_exceptions=True)):
            raise error
        await parts.writer.snapshots.delete(bucket, view.snapshot)
        self._snapshots[bucket.name] = await parts.writer.snapshots.create(bucket, _NAME)
        return True

    async def _undo_key(self, parts: RestoreParts, view: BucketRecord, key: ObjectKey) -> None:
        """The copy keeps its date, because the key is deleted first and this task's clock is set back."""
        bucket, epoch = view_of(view, 0), Instant(0)
        source = (await parts.catalog.find(view, key)).version
        current = (await parts.catalog.find(bucket, key, with_data=False)).version
        run = RestoreRun(
            *(token_hex(), bucket.name, bucket.bucket_id, b"", epoch, epoch, Requester("", "")),
            is_dry_run=False,
            is_exact=False,
        )
        owner = Identity("", "", bucket.owner, bucket.owner_account)
        call = Call(owner, self._clock.now(), bucket=bucket, is_from_server=True)
        to = Destination(run, call, key, current, _nothing, _nothing)
        if current is not None:
            await parts.writer.delete(to)
        if source is not None:
            self._clock.observe_signature(
                Instant(source.last_modified - self._clock.advanced_ms), is_request_only=True
            )
            await parts.writer.copy(to._replace(current=None), source)


def _parts(node: Node) -> RestoreParts:
    return next(job.parts for job in node.jobs if isinstance(job, RestoreJob))


async def _state(parts: RestoreParts) -> dict[str, tuple[BucketRecord, Usage]]:
    return {one.name: (one, await parts.catalog.usage(one)) async for one in parts.registry.scan()}


async def _is_plain(parts: RestoreParts, bucket: BucketRecord) -> bool:
    """Return whether writing an object again adds no version or event, and no quota counts the snapshot."""
    if bucket.settings_revision or bucket.quota or parts.capacity.quota_of(bucket.owner):
        return False
    return await parts.registry.versioning.get(bucket, parts.clock.now()) is Versioning.UNSET


async def _nothing() -> None:
    return
