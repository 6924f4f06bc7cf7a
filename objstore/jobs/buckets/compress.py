"""The compression job: compresses the existing versions of the buckets for which an operator has asked, one bucket at a time.

A run is an item of the control store, which the job saves every few seconds with a compare-and-set. That also tells it of a
cancellation or of another coordinator. An ended run moves to the bucket's own items, and is deleted with the bucket.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import inf
from typing import Final

import msgspec
import structlog

from objstore.cluster.control.keys import COMPRESS_RUNS
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_capacities import read_drive_counts
from objstore.encryption.cipher import DataKey
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.jobs.version_walk import Listed, Marker, version_page
from objstore.model.errors import InvalidPart, ObjstoreError, StorageFull
from objstore.model.instant import Instant
from objstore.model.limits import MIB
from objstore.model.objects import BucketRecord, ObjectVersion, Part
from objstore.model.restore_window import object_key_of
from objstore.model.stored_form import CompressionSetting
from objstore.model.versioned import RecordCodec
from objstore.replication.upload_margin import MarginReached
from objstore.runtime.tasks import gather
from objstore.service.compression.rewrite import BodyCompressor
from objstore.service.compression.savings import OBJECT_ERRORS, is_eligible
from objstore.service.compression.sharing import UncompressedOrigins
from objstore.service.object_data.encryption import DataKeys
from objstore.service.object_data.reading import slices
from objstore.service.registry import BucketRegistry, configuration_prefix

__all__ = ["CompressionJob", "CompressionRun", "CompressionRuns"]

PAGE_VERSIONS: Final = 256
SAVE_S: Final = 2.0
_GROUP_VERSIONS: Final = 16
_GROUP_BYTES: Final = 4 * MIB
_NO_SPACE: Final = (
    "a drive needs its free space for uploads; the job continues when the trash has been emptied"
)

_log = structlog.get_logger("objstore.data")


class CompressionRun(msgspec.Struct, array_like=True):
    """The progress in one bucket. After a restart, the counts lack the last few seconds."""

    bucket: str
    started: Instant = Instant(0)
    after: Marker = (b"", None)
    examined_bytes: int = 0
    saved_bytes: int = 0
    skipped: int = 0
    """Encrypted versions that the job may not or cannot compress."""
    shared: int = 0
    """Objects and parts that share their files with a bucket without compression."""
    failed: int = 0
    last_failure: str = ""
    obstacle: str = ""
    """Why the run waits, or why it has ended early."""
    ended: Instant = Instant(0)


_NO_ORIGINS: Final = UncompressedOrigins(CompressionSetting(), 0)
_RUN: Final = RecordCodec(CompressionRun, version=1)


class CompressionRuns:
    """The stored runs. Reads use `list`, because `get` asks etcd for a missing item."""

    def __init__(self, control: ControlStore) -> None:
        self._control = control

    async def start(self, bucket: BucketRecord, now: Instant) -> None:
        """A run that is in progress continues. Its obstacle is cleared, so that the caller sees only a current one."""
        key, run, revision = _keys(bucket)[0], CompressionRun(bucket.name, now), 0
        for item in await self._control.list(key):
            run, revision = _RUN.decode(item.value), item.revision
        if run.obstacle or not revision:
            run.obstacle = ""
            await self._control.put(key, _RUN.encode(run), expected_revision=revision)

    async def latest(self, bucket: BucketRecord) -> CompressionRun | None:
        for key in _keys(bucket):
            for item in await self._control.list(key, limit=1):
                return _RUN.decode(item.value)
        return None

    async def end(
        self, bucket: BucketRecord, run: CompressionRun, now: Instant, obstacle: str = ""
    ) -> None:
        running, ended = _keys(bucket)
        run.ended, run.obstacle = now, obstacle
        await self._control.put(ended, _RUN.encode(run))
        await self._control.delete(running)


def _keys(bucket: BucketRecord) -> tuple[str, str]:
    return (
        f"{COMPRESS_RUNS}{bucket.name}/{bucket.bucket_id.hex()}",
        f"{configuration_prefix(bucket)}compression-run",
    )


class _SupersededError(Exception):
    """The run was cancelled, or another node has continued it."""


class CompressionJob(Job):
    """Works at most half of the time. An outage pauses the run, and a version that cannot be read is counted and skipped."""

    name = "compression"
    scope = Scope.COORDINATOR
    interval_s = 2.0

    def __init__(
        self,
        control: ControlStore,
        registry: BucketRegistry,
        keys: DataKeys,
        compressor: BodyCompressor,
    ) -> None:
        super().__init__()
        self._control = control
        self._registry = registry
        self._keys = keys
        self._compressor = compressor
        self._catalog, self._clock = compressor.catalog, compressor.clock
        self._run, self._key, self._revision = CompressionRun(""), "", 0
        self._saved_s = 0.0
        self._origins = _NO_ORIGINS
        """Kept across the retries of a run."""

    async def work(self) -> JobState:
        items = await self._control.list(
            f"{COMPRESS_RUNS}{self.subject}/" if self.subject else COMPRESS_RUNS, limit=1
        )
        for item in items:
            self._run, self._key, self._revision = _RUN.decode(item.value), item.key, item.revision
            self._saved_s = self._clock.monotonic_s()
            self._compressor.margin.sharing = await read_drive_counts(self._control)
            with suppress(_SupersededError):
                try:
                    await self._continue()
                except ObjstoreError as error:
                    await self._save(str(error))
                    raise
        self._origins = _NO_ORIGINS
        return JobState.BUSY if items else JobState.IDLE

    async def status(self) -> JobStatus | None:
        runs = [
            _RUN.decode(item.value) for item in await self._control.list(COMPRESS_RUNS, limit=100)
        ]
        parts = {run.bucket: JobStatus(is_running=True, error=run.obstacle) for run in runs}
        return JobStatus(is_running=True, parts=parts) if parts else None

    async def _continue(self) -> None:
        run = self._run
        while (bucket := await self._registry.find(run.bucket)) and _keys(bucket)[0] == self._key:
            listed, following = await version_page(self._catalog, bucket, run.after, PAGE_VERSIONS)
            is_enabled = True
            for group in _groups(listed):
                current = await self._registry.find(run.bucket) or bucket
                setting = await self._compressor.ingest.compression.setting_of(current)
                if not (is_enabled := setting.is_enabled):
                    break
                await self._visit_group(bucket, group, setting)
            if following is None or not is_enabled:
                await self._save()
                obstacle = "" if is_enabled else "compression was switched off"
                await CompressionRuns(self._control).end(bucket, run, self._clock.now(), obstacle)
                _log.info(
                    "compression_ended",
                    bucket=run.bucket,
                    saved_bytes=run.saved_bytes,
                    failed=run.failed,
                )
                return
            run.after = following
        await self._control.delete(self._key)

    async def _visit_group(
        self, bucket: BucketRecord, group: list[Listed], setting: CompressionSetting
    ) -> None:
        run, policy = self._run, self._compressor.ingest.compression
        if (self._origins.setting, self._origins.seed) != (setting, run.started):
            origins = UncompressedOrigins(setting, run.started)
            await origins.collect(self._catalog, self._registry, policy, self._checkpoint)
            self._origins = origins
        counts = run.skipped, run.shared, run.failed
        try:
            await gather(
                [self._visit(bucket, one, setting) for one in group], cancel_on_error=False
            )
        except ObjstoreError:  # The retry counts them again.
            run.skipped, run.shared, run.failed = counts
            raise
        run.after = group[-1][:2]
        run.examined_bytes += sum(one.size for one in group)
        await self._checkpoint()

    async def _visit(
        self, bucket: BucketRecord, listed: Listed, setting: CompressionSetting
    ) -> None:
        try:
            version = (await self._catalog.find(bucket, listed.key, listed.version_id)).version
            if version is None or version.compression or not version.size:
                return
            if is_eligible(version, setting):
                await self._compress(bucket, version)
            else:
                self._run.skipped += 1
        except InvalidPart:
            pass  # A client has deleted the version.
        except MarginReached:
            raise StorageFull(_NO_SPACE) from None
        except OBJECT_ERRORS as error:
            name = object_key_of(listed.key).decode(errors="replace")
            _log.error("compression_failed", bucket=bucket.name, key=name, cause=str(error))
            self._run.failed += 1
            self._run.last_failure = f"{name}: {error}"

    async def _compress(self, bucket: BucketRecord, version: ObjectVersion) -> None:
        key, body = await self._keys.of_version(version, None), version.body
        if body.upload_id is None:
            await self._compress_body(bucket, version, None, key)
            return
        for span in slices(body, 0, version.size):
            (part,) = await self._catalog.find_parts(
                bucket, version.key, body.upload_id, [span.number]
            )
            if part.compression is None:
                await self._compress_body(bucket, version, part, key)
            await self._checkpoint()

    async def _compress_body(
        self, bucket: BucketRecord, version: ObjectVersion, part: Part | None, key: DataKey | None
    ) -> None:
        if self._origins.has((part or version).body.extent, is_encrypted=key is not None):
            self._run.shared += 1
        else:
            saved = await self._compressor.compress(bucket, version, part, key)
            self._run.saved_bytes += saved

    async def _checkpoint(self) -> None:
        if (busy_s := self._clock.monotonic_s() - self._saved_s) >= SAVE_S:
            self._saved_s = inf  # The other tasks of a group must not save at the same time.
            await self._save()
            await self.throttle(busy_s, 100 if self.subject else 50)
            self._saved_s = self._clock.monotonic_s()

    async def _save(self, obstacle: str = "") -> None:
        self._run.obstacle = obstacle
        revision = await self._control.put(
            self._key, _RUN.encode(self._run), expected_revision=self._revision
        )
        if revision is None:
            raise _SupersededError
        self._revision = revision


def _groups(listed: Sequence[Listed]) -> Iterator[list[Listed]]:
    """Small versions are compressed concurrently, so that they share commits."""
    group: list[Listed] = []
    for one in listed:
        group.append(one)
        if (
            len(group) == _GROUP_VERSIONS
            or sum(each.size for each in group) >= _GROUP_BYTES
            or one is listed[-1]
        ):
            yield group
            group = []
