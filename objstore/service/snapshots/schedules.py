"""Snapshot schedules: their periods, their retention, and their record in the control store.

The name of a scheduled snapshot is derived from its period. Two coordinators therefore cannot take it twice, and retention
recognizes its own snapshots. Clients cannot create such names.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from datetime import UTC, datetime
from typing import Final, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from objstore.cluster.control.store import ControlStore, Item
from objstore.model.buckets.snapshots import SCHEDULED_NAME, Snapshot
from objstore.model.errors import InvalidArgument, OperationAborted
from objstore.model.instant import MS_PER_DAY, MS_PER_SECOND, Instant
from objstore.model.limits import SNAPSHOTS_MAX
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.service.registry import BucketRegistry
from objstore.service.snapshots.registry import items_prefix

__all__ = ["Schedule", "Schedules", "check_schedules", "schedules_in"]

_SCHEDULES_MAX: Final = 10
_FIRST_MONDAY: Final = 4 * MS_PER_DAY
_TIME: Final = "%Y-%m-%dT%H:%MZ"
_ITEM: Final = "schedules"
_TRIES_MAX: Final = 16


class Schedule(Struct, frozen=True, array_like=True):
    """Takes one snapshot in each period, and keeps the newest ones."""

    name: str
    every_s: int
    """A multiple of 60."""
    keep: int
    taken: Instant = Instant(0)
    """The start of the last period that got its snapshot."""
    error: str = ""
    """Why the last attempt failed."""

    @property
    def every_ms(self) -> int:
        return self.every_s * MS_PER_SECOND

    def period(self, now: Instant) -> Instant:
        """Return the start of the current period. Days start at midnight UTC, and weeks on Monday."""
        return Instant(now - (now - _FIRST_MONDAY) % self.every_ms)

    def is_due(self, now: Instant) -> bool:
        """`taken` can be one period ahead after a change of the coordinator. A later one comes from a wrong clock."""
        return not 0 <= self.taken - self.period(now) <= self.every_ms

    def snapshot_name(self, now: Instant) -> str:
        start = datetime.fromtimestamp(self.period(now) // MS_PER_SECOND, UTC)
        return f"{self.name}@{start.strftime(_TIME)}"

    def expired(self, snapshots: Sequence[Snapshot], now: Instant) -> list[Snapshot]:
        """Return this schedule's snapshots that are neither among its newest `keep` nor of the last `keep` periods.

        The first condition protects them while no snapshots are taken, and the second while a wrong clock causes extra ones.
        """
        own = [
            (snapshot, found[2])
            for snapshot in snapshots
            if (found := SCHEDULED_NAME.fullmatch(snapshot.name)) and found[1] == self.name
        ]
        oldest_kept = self.period(now) - (self.keep - 1) * self.every_ms
        return [
            snapshot
            for snapshot, start in own[: -self.keep]
            if datetime.fromisoformat(start).timestamp() * MS_PER_SECOND < oldest_kept
        ]


_ByName: TypeAlias = dict[str, Schedule]
_CODEC: Final = RecordCodec(tuple[Schedule, ...], version=3)


def schedules_in(items: Sequence[Item]) -> tuple[Schedule, ...]:
    """Return the schedules among the items below a bucket's `items_prefix`."""
    item = next((item for item in items if item.key.endswith(_ITEM)), None)
    return () if item is None else _CODEC.decode(item.value)


def check_schedules(schedules: Collection[Schedule]) -> None:
    """Raise `InvalidArgument` unless one bucket can have all of them."""
    if len(schedules) > _SCHEDULES_MAX:
        raise InvalidArgument(f"A bucket can have up to {_SCHEDULES_MAX} schedules.")
    if sum(one.keep + 1 for one in schedules) > SNAPSHOTS_MAX:
        raise InvalidArgument(
            f"A bucket can have up to {SNAPSHOTS_MAX:,} snapshots, and each schedule needs room for one more "
            "than it keeps. Keep fewer."
        )


class Schedules:
    """Stores all schedules of a bucket in one item, which is deleted with the bucket. Its callers authorize the request."""

    def __init__(self, control: ControlStore, buckets: BucketRegistry) -> None:
        self._control = control
        self._buckets = buckets

    async def read(self, bucket: BucketRecord) -> tuple[Schedule, ...]:
        return schedules_in(await self._control.list(items_prefix(bucket)))

    async def put(self, bucket: BucketRecord, new: Schedule) -> Schedule:
        """Add or replace a schedule, and return it with its state. Raises `InvalidArgument` or `UpgradeIncomplete`."""

        def change(schedules: _ByName) -> None:
            old = schedules.get(new.name, new)
            schedules[new.name] = replace(old, keep=new.keep) if old.every_s == new.every_s else new
            check_schedules(schedules.values())

        if not bucket.has_snapshots:
            change({})  # Only a valid schedule may raise the feature level.
            await self._buckets.update(bucket, has_snapshots=True)
        return (await self._change(bucket, change))[1][new.name]

    async def remove(self, bucket: BucketRecord, name: str) -> bool:
        """Return whether the schedule existed. Its snapshots stay."""
        old, _ = await self._change(bucket, lambda schedules: schedules.pop(name, None))
        return name in old

    async def record(self, bucket: BucketRecord, old: Schedule, new: Schedule) -> None:
        """Save the outcome of an attempt, unless the schedule has changed since."""

        def change(schedules: _ByName) -> None:
            if schedules.get(old.name) == old:
                schedules[old.name] = new

        await self._change(bucket, change)

    async def _change(
        self, bucket: BucketRecord, change: Callable[[_ByName], object]
    ) -> tuple[_ByName, _ByName]:
        """Return the schedules before and after the change."""
        key = items_prefix(bucket) + _ITEM
        for _ in range(_TRIES_MAX):
            item = await self._control.get(key)
            old = {one.name: one for one in schedules_in([item] if item else [])}
            change(new := dict(old))
            if new == old:
                return old, new
            value = _CODEC.encode(tuple(new[name] for name in sorted(new)))
            revision = 0 if item is None else item.revision
            if await self._control.put(key, value, expected_revision=revision) is not None:
                return old, new
        raise OperationAborted(bucket_name=bucket.name)
