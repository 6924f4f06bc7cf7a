"""The snapshot job: frees the data of deleted snapshots, runs snapshot schedules, and measures snapshots.

It visits a bucket when a schedule is due or the bucket's snapshot items in the control store change. It also visits each bucket
that has ever had a snapshot once a minute, which repairs interrupted changes and updates the gauges.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, NamedTuple

import structlog
from msgspec.structs import replace

from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.store import ControlStore, Item
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.jobs.pauses import Pauses
from objstore.metadata.catalog import Catalog
from objstore.model.errors import NoSuchBucket, ObjstoreError, SnapshotAlreadyExists
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import BucketId
from objstore.model.objects import BucketRecord
from objstore.model.trusted_time import ReadTrustedTime
from objstore.observability.metrics import Gauge
from objstore.runtime.tasks import until_tick
from objstore.service.pitr.records import RestoreRecords
from objstore.service.registry import BucketRegistry
from objstore.service.reports.delivery import cause_of
from objstore.service.snapshots.registry import SnapshotRegistry, items_prefix
from objstore.service.snapshots.schedules import Schedule, Schedules, schedules_in

__all__ = ["SnapshotJob", "SnapshotParts"]

_VISIT_S: Final = 60.0
_RETRY_S: Final = 10.0
_STEP_S: Final = 1.0

_log = structlog.get_logger("objstore.worker")


class SnapshotParts(NamedTuple):
    """The dependencies of the job."""

    control: ControlStore
    buckets: BucketRegistry
    catalog: Catalog
    snapshots: SnapshotRegistry
    pauses: Pauses
    clock: Clock
    trusted_time: ReadTrustedTime


@dataclass
class _Visit:
    """What the last visit of a bucket found."""

    bucket: str
    items: Sequence[Item] = ()
    next_s: float = 0.0
    snapshots: int = 0
    retained_bytes: int = 0
    failing: int = 0
    is_busy: bool = False
    error: str = ""


class SnapshotJob(Job):
    """A bucket or schedule that fails does not delay the others."""

    name = "snapshots"
    scope = Scope.COORDINATOR

    def __init__(self, parts: SnapshotParts) -> None:
        super().__init__()
        self._parts = parts
        self._schedules = Schedules(parts.control, parts.buckets)
        self._cache = ControlCache[list[tuple[BucketRecord, Sequence[Item]]]](parts.control)
        self._visits: dict[BucketId, _Visit] = {}

    async def work(self) -> JobState:
        monotonic_s, visits = self._parts.clock.monotonic_s, {}
        with self._until_cancelled():
            started_s = monotonic_s()
            for bucket, items in await self._buckets():
                visit = visits[bucket.bucket_id] = self._visits.get(bucket.bucket_id) or _Visit(
                    bucket.name
                )
                if visit.items != items or monotonic_s() >= visit.next_s:
                    await self._try_visit(bucket, items, visit)
            self._visits = visits
            if not any(one.is_busy for one in visits.values()):
                return JobState.IDLE
            await self.throttle(min(monotonic_s() - started_s, self.interval_s))
            return JobState.BUSY

    async def wait_for_work(self) -> None:
        with self._until_cancelled():
            await self.pause(until_tick(self.interval_s))

    async def status(self) -> JobStatus | None:
        if not (visits := self._visits.values()):
            return None
        busy = (one for one in visits if one.is_busy or one.error)
        parts = {one.bucket: JobStatus(is_running=one.is_busy, error=one.error) for one in busy}
        error = next((one.error for one in visits if one.error), "")
        return JobStatus(is_running=any(one.is_busy for one in visits), error=error, parts=parts)

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_snapshots",
            "Snapshots of all buckets. The coordinator counts them once a minute.",
            lambda: sum(one.snapshots for one in self._visits.values()),
        )
        yield Gauge(
            "objstore_snapshot_retained_bytes",
            "The size of the overwritten and deleted objects that snapshots keep, without redundancy.",
            lambda: sum(one.retained_bytes for one in self._visits.values()),
        )
        yield Gauge(
            "objstore_snapshot_schedules_failing",
            "Snapshot schedules whose last attempt failed. Only the coordinator counts them.",
            lambda: sum(one.failing for one in self._visits.values()),
        )

    @contextmanager
    def _until_cancelled(self) -> Iterator[None]:
        """Stop reporting when another node takes over."""
        try:
            yield
        except asyncio.CancelledError:
            self._visits = {}
            raise

    async def _buckets(self) -> list[tuple[BucketRecord, Sequence[Item]]]:
        cached = self._cache.entries()
        if "" not in cached:
            cached[""] = [
                (bucket, await self._parts.control.list(items_prefix(bucket)))
                async for bucket in self._parts.buckets.scan()
                if bucket.has_snapshots
            ]
        return cached[""]

    async def _try_visit(self, bucket: BucketRecord, items: Sequence[Item], visit: _Visit) -> None:
        visit.items, wait_s = items, _RETRY_S
        try:
            wait_s = await self._visit(bucket, visit)
        except NoSuchBucket:
            visit.is_busy, visit.error = False, ""
        except ObjstoreError as error:
            visit.is_busy, visit.error = False, f"bucket {bucket.name}: {cause_of(error)}"
            _log.warning("snapshot_job_failed", bucket=bucket.name, cause=str(error))
        visit.next_s = self._parts.clock.monotonic_s() + wait_s

    async def _visit(self, bucket: BucketRecord, visit: _Visit) -> float:
        """Return the seconds until the next visit."""
        parts, wait_s = self._parts, _VISIT_S
        is_left = await parts.snapshots.release(bucket, _STEP_S)
        now = (await parts.trusted_time()).earliest
        is_paused = "lifecycle" in await parts.pauses.current()
        schedules = () if is_paused else schedules_in(visit.items)
        errors = [await self._take(bucket, one, now) for one in schedules]
        visit.failing = sum(map(bool, errors))
        visit.error = next(filter(None, errors), "")
        snapshots = await parts.snapshots.list(bucket)
        expired = [snapshot for one in schedules for snapshot in one.expired(snapshots, now)]
        if expired:
            in_use = await RestoreRecords(parts.control).snapshots_in_use(bucket)
            expired = [snapshot for snapshot in expired if snapshot.id not in in_use]
        if expired:
            await parts.snapshots.delete(bucket, expired[0].id)
        visit.snapshots = len(snapshots)
        visit.retained_bytes = (await parts.catalog.usage(bucket)).snapshot_bytes
        visit.is_busy = is_left or bool(expired)
        for one in schedules:
            wait_s = min(wait_s, (one.period(now) + one.every_ms - now) / MS_PER_SECOND)
        return 0.0 if visit.is_busy else wait_s

    async def _take(self, bucket: BucketRecord, schedule: Schedule, now: Instant) -> str:
        """Take the snapshot of the current period if it is due. Return the cause of a failure."""
        if not schedule.is_due(now):
            return ""
        outcome = replace(schedule, taken=schedule.period(now), error="")
        try:
            await self._parts.snapshots.create(
                bucket, schedule.snapshot_name(now), is_scheduled=True
            )
        except SnapshotAlreadyExists:
            pass  # Another coordinator took it, or the last attempt was not recorded.
        except ObjstoreError as error:
            outcome = replace(schedule, error=cause_of(error))
            _log.warning(
                "snapshot_schedule_failed", bucket=bucket.name, name=schedule.name, cause=str(error)
            )
        await self._schedules.record(bucket, schedule, outcome)
        return outcome.error and f"bucket {bucket.name}, schedule {schedule.name}: {outcome.error}"
