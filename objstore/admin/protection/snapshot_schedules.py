"""The admin API operations for snapshot schedules."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Final, Literal

import msgspec

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.protection.snapshots import SnapshotBucket
from objstore.cluster.control.store import ControlStore
from objstore.jobs.pauses import Pauses
from objstore.model.buckets.snapshots import check_schedule_name
from objstore.model.instant import Instant
from objstore.model.limits import SNAPSHOTS_MAX
from objstore.s3.syntax.dates import iso_date
from objstore.service.registry import BucketRegistry
from objstore.service.snapshots.schedules import Schedule, Schedules

__all__ = ["SnapshotSchedulesApi"]

_YEAR_S: Final = 366 * 86400
_TO_CHANGE: Final = ("CreateBucketSnapshot", "DeleteBucketSnapshot")


class SnapshotScheduleNamed(SnapshotBucket, frozen=True, forbid_unknown_fields=True):
    """A schedule of a bucket."""

    name: str


class NewSnapshotSchedule(SnapshotScheduleNamed, frozen=True, forbid_unknown_fields=True):
    """The period and the retention of a schedule."""

    every_seconds: Annotated[int, msgspec.Meta(ge=60, le=_YEAR_S, multiple_of=60)]
    keep: Annotated[int, msgspec.Meta(ge=1, lt=SNAPSHOTS_MAX)]
    """The number of its newest snapshots that the schedule keeps."""


class SnapshotSchedule(msgspec.Struct, frozen=True):
    """A schedule and its state."""

    name: str
    every_seconds: int
    keep: int
    state: Literal["active", "failing", "paused"]
    """`paused` in a restored backup, until its lifecycle jobs are resumed."""
    next_run: str
    """The present time if a snapshot is due."""
    error: str


class SnapshotSchedules(msgspec.Struct, frozen=True):
    """The schedules of a bucket, by name."""

    schedules: list[SnapshotSchedule]


class SnapshotSchedulesApi:
    """Serves the snapshot schedules of buckets."""

    def __init__(self, control: ControlStore, buckets: BucketRegistry) -> None:
        self._buckets = buckets
        self._schedules = Schedules(control, buckets)
        self._pauses = Pauses(control)

    def operations(self) -> Iterator[Operation]:
        path = "buckets/{bucket}/snapshot-schedules"
        yield Operation(
            method="GET",
            path=path,
            summary="List the snapshot schedules of a bucket.",
            serve=self._list,
        )
        yield Operation(
            method="PUT",
            path=f"{path}/{{name}}",
            summary="Add or replace a snapshot schedule.",
            serve=self._put,
        )
        yield Operation(
            method="DELETE",
            path=f"{path}/{{name}}",
            summary="Remove a snapshot schedule. Its snapshots stay.",
            serve=self._remove,
        )

    async def _list(self, principal: AdminPrincipal, request: SnapshotBucket) -> SnapshotSchedules:
        bucket = await principal.bucket_for(self._buckets, request.bucket, "ListBucketSnapshots")
        schedules = await self._schedules.read(bucket)
        return SnapshotSchedules([await self._shown(one, principal.now) for one in schedules])

    async def _put(
        self, principal: AdminPrincipal, request: NewSnapshotSchedule
    ) -> SnapshotSchedule:
        bucket = await principal.bucket_for(self._buckets, request.bucket, *_TO_CHANGE)
        check_schedule_name(request.name)
        schedule = Schedule(request.name, request.every_seconds, request.keep)
        return await self._shown(await self._schedules.put(bucket, schedule), principal.now)

    async def _remove(self, principal: AdminPrincipal, request: SnapshotScheduleNamed) -> Nothing:
        bucket = await principal.bucket_for(self._buckets, request.bucket, *_TO_CHANGE)
        if not await self._schedules.remove(bucket, request.name):
            raise ConsoleError(404, "NoSuchSchedule", "The bucket has no schedule with this name.")
        return Nothing()

    async def _shown(self, one: Schedule, now: Instant) -> SnapshotSchedule:
        await self._pauses.refresh()
        is_paused = "lifecycle" in self._pauses.paused
        next_run = now if one.is_due(now) else Instant(one.taken + one.every_ms)
        return SnapshotSchedule(
            one.name,
            one.every_s,
            one.keep,
            "paused" if is_paused else "failing" if one.error else "active",
            iso_date(next_run),
            one.error,
        )
