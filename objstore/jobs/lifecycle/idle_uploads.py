"""The store-wide abort of multipart uploads that have received no part for a set time. It is off unless an operator enables it.

Buckets without rules have no due index, so this job lists the open uploads. The state machine checks the time of the last part.
"""

from __future__ import annotations

from typing import Final

import structlog

from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.jobs.lifecycle.due_actions import LifecycleContext
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import AbortIdleUpload
from objstore.model.errors import NoSuchBucket, ObjstoreError
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.objects import BucketRecord, Upload
from objstore.service.objects.listing import scan_uploads
from objstore.service.registry import BucketRegistry

__all__ = ["IdleUploadJob"]

_CHECKS_PER_PAUSE: Final = 256
"""Each bucket and each upload counts as one check."""
_INTERVAL_S_MAX: Final = 60.0

_log = structlog.get_logger("objstore.worker")


class IdleUploadJob(Job):
    """Aborts uploads that were idle for `idle_s`. It checks at least once a minute."""

    name = "idle-uploads"
    scope = Scope.COORDINATOR

    def __init__(
        self, registry: BucketRegistry, catalog: Catalog, context: LifecycleContext, idle_s: float
    ) -> None:
        super().__init__()
        self._registry = registry
        self._catalog = catalog
        self._context = context
        self.is_suspended = context.is_paused
        self._idle_ms = round(idle_s * MS_PER_SECOND)
        self.interval_s = max(1.0, min(_INTERVAL_S_MAX, idle_s / 2))
        self._done = 0
        self._error = ""
        self._checks = 0
        self._busy_since_s = 0.0

    async def work(self) -> JobState:
        """Check every bucket once. A bucket or an upload that fails does not keep the others from being checked."""
        errors: list[str] = []
        self._checks, self._busy_since_s = 0, self._context.clock.monotonic_s()
        async for bucket in self._registry.scan():
            try:
                await self._check(bucket, errors)
            except ObjstoreError as error:
                _note(errors, bucket, error)
            await self._count_check()
        self._error = errors[0] if errors else ""
        return JobState.IDLE

    async def status(self) -> JobStatus:
        return JobStatus(done=self._done, error=self._error)

    async def _check(self, bucket: BucketRecord, errors: list[str]) -> None:
        idle_since = Instant(self._context.trusted_now() - self._idle_ms)
        async for upload in scan_uploads(self._catalog, bucket):
            if upload.initiated <= idle_since:
                try:
                    await self._abort(bucket, upload, idle_since)
                except ObjstoreError as error:
                    _note(errors, bucket, error)
            await self._count_check()

    async def _count_check(self) -> None:
        self._checks += 1
        if self._checks % _CHECKS_PER_PAUSE == 0:
            monotonic_s = self._context.clock.monotonic_s
            await self.throttle(monotonic_s() - self._busy_since_s)
            self._busy_since_s = monotonic_s()

    async def _abort(self, bucket: BucketRecord, upload: Upload, idle_since: Instant) -> None:
        command = AbortIdleUpload(
            **self._context.header(bucket.bucket_id),
            key=upload.key,
            upload_id=upload.upload_id,
            idle_since=idle_since,
        )
        self._done += self._context.count(await self._catalog.submit(bucket, upload.key, command))


def _note(errors: list[str], bucket: BucketRecord, error: ObjstoreError) -> None:
    """Keep and log the first error of a run. A bucket that was deleted meanwhile is not an error."""
    if not errors and not isinstance(error, NoSuchBucket):
        errors.append(f"bucket {bucket.name}: {error}")
        _log.warning("idle_uploads_failed", bucket=bucket.name, cause=str(error))
