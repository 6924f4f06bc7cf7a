"""The rewrap job: wraps the data keys of all versions and open uploads under the current version of their master key.

A run visits the buckets in order of name. In each it visits the uploads first, so that an upload which completes meanwhile is
not missed. The position is saved in the control store after every page. `RewrapKey` is conditional, so overlapping runs are safe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from objstore.cluster.control.keys import REWRAP_KEY
from objstore.cluster.control.store import ControlStore, Item
from objstore.encryption.key_ring import version_of
from objstore.encryption.key_service import KeyService
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.jobs.version_walk import version_page
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import RewrapKey
from objstore.model.encryption import Encryption, EncryptionMode, WrappedKey
from objstore.model.errors import (
    Corrupt,
    KmsKeyNotFound,
    MasterKeyUnavailable,
    NoSuchBucket,
    OperationAborted,
)
from objstore.model.instant import Clock, Instant
from objstore.model.key_ids import key_name
from objstore.model.names import ObjectKey, UploadId, VersionId
from objstore.model.objects import BucketRecord
from objstore.model.plural import counted
from objstore.model.versioned import RecordCodec
from objstore.observability.metrics import Gauge
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry

__all__ = ["RewrapJob", "RewrapRun", "last_rewrap", "start_rewrap"]

PAGE_ITEMS: Final = 500
_CONCURRENCY: Final = 16

_log = structlog.get_logger("objstore.keys")


class Position(msgspec.Struct, frozen=True, array_like=True):
    """The last item that a run has visited."""

    bucket: str = ""
    is_bucket_done: bool = True
    in_versions: bool = False
    key: bytes = b""
    marker: str | None = None


class RewrapRun(msgspec.Struct, frozen=True, array_like=True):
    """The progress of the current or last run."""

    is_running: bool = False
    position: Position = Position()
    rewrapped: int = 0
    failed: int = 0
    error: str = ""
    """The cause of the last failure."""
    ended: Instant = Instant(0)


class _Entry(NamedTuple):
    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None = None
    encryption: Encryption | None = None
    """Known from the listing for an upload only."""


_RUN: Final = RecordCodec(RewrapRun, version=1)


async def start_rewrap(control: ControlStore) -> None:
    """Request a run. One that is in progress starts again from the beginning."""
    await control.put(REWRAP_KEY, _RUN.encode(RewrapRun(is_running=True)))


async def last_rewrap(control: ControlStore) -> RewrapRun:
    item = await _item(control)
    return RewrapRun() if item is None else _RUN.decode(item.value)


async def _item(control: ControlStore) -> Item | None:
    """A listing reads only the mirror, whereas `get` asks etcd for a missing item."""
    return next(iter(await control.list(REWRAP_KEY, limit=1)), None)


class RewrapJob(Job):
    """An outage of Vault or of a partition pauses the run. A key that cannot be unwrapped is counted, logged and skipped."""

    name = "rewrap"
    scope = Scope.COORDINATOR
    interval_s = 2.0

    def __init__(
        self,
        control: ControlStore,
        registry: BucketRegistry,
        catalog: Catalog,
        keys: KeyService,
        ids: Ids,
        clock: Clock,
    ) -> None:
        super().__init__()
        self._control = control
        self._registry = registry
        self._catalog = catalog
        self._keys = keys
        self._ids = ids
        self._clock = clock
        self._counts = {"rewrapped": 0, "failed": 0}
        self._targets: dict[str, WrappedKey] = {}
        """By key ID, a sample of what `wrap` returns. It is taken again for every page."""

    async def work(self) -> JobState:
        item = await _item(self._control)
        if item is None or not (run := _RUN.decode(item.value)).is_running:
            return JobState.IDLE
        started_s = self._clock.monotonic_s()
        run = await self._advance(run)
        is_saved = await self._control.put(
            REWRAP_KEY, _RUN.encode(run), expected_revision=item.revision
        )
        if is_saved and not run.is_running:
            _log.info("rewrap_ended", rewrapped=run.rewrapped, failed=run.failed)
        await self.throttle(self._clock.monotonic_s() - started_s)
        return JobState.BUSY

    async def status(self) -> JobStatus | None:
        run = await last_rewrap(self._control)
        if not (run.is_running or run.ended):
            return None
        skipped = f"{counted(run.failed, 'data key')} could not be rewrapped: {run.error}"
        return JobStatus(
            is_running=run.is_running,
            done=run.rewrapped,
            ended=run.ended,
            error=skipped if run.failed else "",
        )

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_rewrap_keys",
            "Data keys that the rewrap job on this node has processed since the start.",
            lambda: self._counts,
            label="outcome",
        )

    async def _advance(self, run: RewrapRun) -> RewrapRun:
        position = run.position
        if position.is_bucket_done:
            following = await self._registry.list(prefix="", after=position.bucket, limit=1)
            if not following:
                return replace(run, is_running=False, ended=self._clock.now())
            position = Position(following[0].name, is_bucket_done=False)
        bucket = await self._registry.find(position.bucket)
        with suppress(NoSuchBucket):
            if bucket is not None:
                entries, position = await self._page(bucket, position)
                return await self._process(replace(run, position=position), bucket, entries)
        return replace(run, position=Position(position.bucket))

    async def _page(self, bucket: BucketRecord, at: Position) -> tuple[list[_Entry], Position]:
        if not at.in_versions:
            upload_id = None if at.marker is None else UploadId(at.marker)
            page = await self._catalog.list_uploads(
                bucket, prefix=b"", delimiter=b"", after=(at.key, upload_id), limit=PAGE_ITEMS
            )
            entries = [_Entry(one.key, None, one.upload_id, one.encryption) for one in page.uploads]
            if page.is_truncated and page.last_marker is not None:
                return entries, replace(at, key=page.last_marker[0], marker=page.last_marker[1])
            return entries, replace(at, in_versions=True, key=b"", marker=None)
        version_id = None if at.marker is None else VersionId(at.marker)
        listed, following = await version_page(
            self._catalog, bucket, (at.key, version_id), PAGE_ITEMS
        )
        entries = [_Entry(one.key, one.version_id) for one in listed]
        if following is None:
            return entries, Position(at.bucket)
        return entries, replace(at, key=following[0], marker=following[1])

    async def _process(
        self, run: RewrapRun, bucket: BucketRecord, entries: Sequence[_Entry]
    ) -> RewrapRun:
        self._targets.clear()
        for start in range(0, len(entries), _CONCURRENCY):
            batch = entries[start : start + _CONCURRENCY]
            results = await asyncio.gather(
                *(self._rewrap(bucket, entry) for entry in batch), return_exceptions=True
            )
            for entry, result in zip(batch, results, strict=True):
                if isinstance(result, MasterKeyUnavailable | KmsKeyNotFound | Corrupt):
                    name = f"{bucket.name}/{entry.key.decode(errors='replace')}"
                    _log.error("rewrap_failed", object=name, cause=str(result))
                    self._counts["failed"] += 1
                    run = replace(run, failed=run.failed + 1, error=str(result))
                elif isinstance(result, BaseException):
                    raise result
                elif result:
                    self._counts["rewrapped"] += 1
                    run = replace(run, rewrapped=run.rewrapped + 1)
        return run

    async def _rewrap(self, bucket: BucketRecord, entry: _Entry) -> bool:
        """Return whether the entry had an outdated key, and has a current one now."""
        old = entry.encryption
        if entry.upload_id is None:
            version = (await self._catalog.find(bucket, entry.key, entry.version_id)).version
            old = None if version is None else version.encryption
        if old is None or old.mode is EncryptionMode.CUSTOMER:
            return False
        key_id = "" if old.mode is EncryptionMode.S3 else old.key.key_id
        if key_id not in self._targets:
            self._targets[key_id] = await self._keys.check(key_id)
        if _master_version(old.key) == _master_version(self._targets[key_id]):
            return False
        command = RewrapKey(
            op_id=self._ids.op(),
            at=self._clock.now(),
            bucket_id=bucket.bucket_id,
            key=entry.key,
            version_id=entry.version_id,
            upload_id=entry.upload_id,
            expected=old.key,
            encryption=replace(old, key=await self._keys.rewrap(old.key, key_id, old.context)),
        )
        try:
            await self._catalog.submit(bucket, entry.key, command)
        except OperationAborted:  # A client replaced, deleted or completed it.
            return False
        return True


def _master_version(wrapped: WrappedKey) -> tuple[str | None, bytes | int]:
    return key_name(wrapped.key_id), version_of(wrapped.ciphertext) or wrapped.version
