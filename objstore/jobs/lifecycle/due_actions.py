"""The lifecycle job: submits a command for each entry of the due index whose time has come.

The job decides nothing and keeps no position. An entry stays in the index until its command has been applied, so restarts, leader
changes and overlapping runners are harmless. An idle job costs one index lookup per poll, whatever the number of objects.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import structlog

from objstore.jobs.job import COUNTED_MAX, Job, JobState, JobStatus, Scope
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import (
    ApplyLifecycle,
    CommandResult,
    LifecycleApplied,
    PostponeDue,
    WalkBucket,
)
from objstore.metadata.state_machine.deferred_rewrites import DEFERRED
from objstore.metadata.state_machine.due import METADATA_LANE, VERSION, WALK
from objstore.metadata.state_machine.records import DueEntry
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.lifecycle.actions import Action
from objstore.model.names import BucketId, PartitionId
from objstore.observability.metrics import Gauge
from objstore.service.ports import Ids

__all__ = ["DueItem", "LifecycleContext", "LifecycleJob", "lifecycle_gauges"]

_IDLE_POLL_S: Final = 8.0
"""A poll of a replicated catalog takes up to 1.2 ms of CPU time, and an idle node may spend 1 second per hour."""
_ACTIVE_POLL_S: Final = 1.0
_ACTIVE_FOR_S: Final = 60.0
"""The jobs poll more often for this long after one of them found work."""
_QUIET_S: Final = 60.0

_log = structlog.get_logger("objstore.worker")


class DueItem(NamedTuple):
    """An entry of the due index, with its location."""

    partition: PartitionId
    bucket_id: BucketId
    entry: DueEntry


@dataclass
class LifecycleContext:
    """The dependencies and the counters that the lifecycle jobs of a node share."""

    ids: Ids
    clock: Clock
    trusted_now: Callable[[], Instant]
    """A time that does not follow a forward jump of the clock."""
    keeps_snapshots: Callable[[BucketId], Awaitable[bool]]
    """Returns `ApplyLifecycle.keeps_snapshots` for a bucket. Raises `UpgradeIncomplete` if it is needed but not available."""
    is_paused: Callable[[], Awaitable[bool]]
    actions: Counter[str] = field(default_factory=Counter)
    active_until_s: float = 0.0
    on_action: Callable[[BucketId, bytes, str, str], Awaitable[None]] | None = None
    """Receives the bucket, key, version or upload ID, and action of each rule that was carried out."""

    @property
    def is_active(self) -> bool:
        return self.clock.monotonic_s() < self.active_until_s

    def header(self, bucket_id: BucketId) -> dict[str, Any]:
        """Return the fields that every command has."""
        return {"op_id": self.ids.op(), "at": self.clock.now(), "bucket_id": bucket_id}

    def count(self, result: CommandResult) -> bool:
        """Count the action that a command carried out, and return whether there was one."""
        if not isinstance(result, LifecycleApplied) or not result.action:
            return False
        self.actions[result.action] += 1
        return True


class LifecycleJob(Job):
    """Expires versions, aborts uploads, changes storage classes that need no copy, and walks buckets whose rules changed."""

    name = "lifecycle"
    scope = Scope.PARTITION_LEADER
    interval_s = _IDLE_POLL_S
    lane = METADATA_LANE
    page_size = COUNTED_MAX
    """Entries of one unit of work. The bucket partitions with due entries share them equally."""
    batch_size = 64
    """Entries in flight. Their commands share a commit."""
    retry_s = 3600
    """How long an entry waits after it failed."""

    def __init__(self, catalog: Catalog, context: LifecycleContext) -> None:
        super().__init__()
        self._catalog = catalog
        self._context = context
        self.is_suspended = context.is_paused
        self._monotonic_s = context.clock.monotonic_s
        self._working = asyncio.Lock()
        self._idle_at_s = self._monotonic_s()
        self._failure = ""
        self._failure_until_s = 0.0
        self._quiet_until_s = 0.0
        self.done = 0
        self.postponed = 0
        self.backlog = 0
        self.lag_s = 0.0

    async def work(self) -> JobState:
        """Process one page of due entries. `IDLE` means that nothing is due in the partitions that this node leads."""
        async with self._working:
            now = self._context.trusted_now()
            items = await self._due(now)
            self._measure(items, now)
            if not items:
                return JobState.IDLE
            if len(items) > self.page_size:
                items = await self._due(now, self.page_size)
            await self._process_all(items)
            self._context.active_until_s = self._monotonic_s() + _ACTIVE_FOR_S
            return JobState.BUSY

    async def wait_for_work(self) -> None:
        was_active = self._context.is_active
        step_s = min(self.interval_s, _ACTIVE_POLL_S if was_active else _IDLE_POLL_S)
        for _ in range(round(self.interval_s / step_s)):
            await self.pause(step_s)
            if was_active or self._context.is_active:
                return

    async def status(self) -> JobStatus:
        left = len(await self._due(self._context.trusted_now()))
        error = self._failure if self._monotonic_s() < self._failure_until_s else ""
        return JobStatus(is_running=left > 0, left=left, done=self.done, error=error)

    async def next_due(self, until: Instant) -> Instant:
        """Return the time of the earliest entry, or `until` if there is none before it."""
        return min((item.entry.at for item in await self._due(until, 1)), default=until)

    async def process(self, item: DueItem) -> CommandResult:
        return await self._evaluate(item)

    async def _evaluate(self, item: DueItem, *, has_failed_rewrite: bool = False) -> CommandResult:
        context, entry = self._context, item.entry
        fields = {**context.header(item.bucket_id), "now": context.trusted_now()}
        if entry.kind == WALK:
            return await self._catalog.submit_to(item.partition, WalkBucket(**fields))
        command = ApplyLifecycle(
            **fields,
            key=entry.key,
            entry_kind=entry.kind,
            entry_id=entry.id,
            marker_id=context.ids.version(),
            has_failed_rewrite=has_failed_rewrite,
            keeps_snapshots=await self._keeps_snapshots(item),
        )
        return await self._catalog.submit_to(item.partition, command)

    async def _keeps_snapshots(self, item: DueItem) -> bool:
        check, kind = self._context.keeps_snapshots, item.entry.kind
        return kind == DEFERRED or (kind == VERSION and await check(item.bucket_id))

    def is_failure_of_entry(self, error: Exception) -> bool:
        """Return whether an error postpones its entry. An unavailable partition does not: the entry is retried at once."""
        return not isinstance(error, Unavailable)

    async def _due(self, now: Instant, limit: int = COUNTED_MAX) -> list[DueItem]:
        found = await self._catalog.due(lane=self.lane, until=now, limit=limit)
        return [DueItem(*item) for item in found]

    def _measure(self, items: Sequence[DueItem], now: Instant) -> None:
        now_s = self._monotonic_s()
        if not items:
            self._idle_at_s = now_s
        # An entry can be overdue from the start, for example under a date in the past.
        oldest = min((item.entry.at for item in items), default=now)
        self.lag_s = min((now - oldest) / MS_PER_SECOND, now_s - self._idle_at_s)
        self.backlog = len(items)

    async def _process_all(self, items: Sequence[DueItem]) -> None:
        """Skip a partition after its first failure, and raise that failure only if no other entry made progress."""
        failures: dict[PartitionId, BaseException] = {}
        has_progress = False
        for batch in self._batches(items):
            started_s = self._monotonic_s()
            wanted = [item for item in batch if item.partition not in failures]
            outcomes = await asyncio.gather(*map(self._attempt, wanted), return_exceptions=True)
            for item, error in zip(wanted, outcomes, strict=True):
                if error is None:
                    has_progress = True
                else:
                    failures[item.partition] = error
            await self.throttle(self._monotonic_s() - started_s)
        if failures and not has_progress:
            raise next(iter(failures.values()))

    def _batches(self, items: Sequence[DueItem]) -> Iterator[Sequence[DueItem]]:
        """Yield the steps of walks last and one at a time, because each visits hundreds of rows."""
        rows = [item for item in items if item.entry.kind != WALK]
        for start in range(0, len(rows), self.batch_size):
            yield rows[start : start + self.batch_size]
        yield from ([item] for item in items if item.entry.kind == WALK)

    async def _attempt(self, item: DueItem) -> None:
        try:
            result = await self.process(item)
        except Exception as error:
            if not self.is_failure_of_entry(error):
                raise
            await self._postpone(item, error)
        else:
            self.done += self._context.count(result)
            on_action, entry = self._context.on_action, item.entry
            if on_action is not None and isinstance(result, LifecycleApplied) and result.action:
                await on_action(item.bucket_id, entry.key, entry.id, result.action)

    async def _postpone(self, item: DueItem, error: Exception) -> None:
        context, entry = self._context, item.entry
        command = PostponeDue(
            **context.header(item.bucket_id),
            key=entry.key,
            entry_kind=entry.kind,
            entry_id=entry.id,
            sequence=entry.sequence,
            until=Instant(context.trusted_now() + self.retry_s * MS_PER_SECOND),
        )
        await self._catalog.submit_to(item.partition, command)
        is_expected = isinstance(error, ObjstoreError)
        cause = str(error) if is_expected else repr(error)
        self.postponed += 1
        self._failure = (
            f"{cause} (retried in {self.retry_s // 60} minutes; see lifecycle_postponed in the log)"
        )
        self._failure_until_s = self._monotonic_s() + self.retry_s + self.interval_s
        if isinstance(error, Unavailable):  # It may affect every object.
            if self._monotonic_s() < self._quiet_until_s:
                return
            self._quiet_until_s = self._monotonic_s() + _QUIET_S
        _log.warning(
            "lifecycle_postponed",
            bucket_id=item.bucket_id.hex(),
            key=entry.key.decode("utf-8", "replace"),
            id=entry.id,
            cause=cause,
            exc_info=None if is_expected else error,
        )


def lifecycle_gauges(context: LifecycleContext, jobs: Sequence[LifecycleJob]) -> Iterator[Gauge]:
    yield Gauge(
        "objstore_lifecycle_actions",
        "Lifecycle actions that this node carried out since the start.",
        lambda: {action.value: context.actions[action.value] for action in Action},
        label="action",
    )
    yield Gauge(
        "objstore_lifecycle_backlog",
        "Versions and uploads that were due at the job's last poll, counted up to 1,000.",
        lambda: {job.name: job.backlog for job in jobs},
        label="name",
    )
    yield Gauge(
        "objstore_lifecycle_lag_seconds",
        "How long the oldest due version or upload had waited at the job's last poll.",
        lambda: {job.name: job.lag_s for job in jobs},
        label="name",
    )
    yield Gauge(
        "objstore_lifecycle_postponed",
        "Lifecycle actions that failed and were postponed since the start.",
        lambda: {job.name: job.postponed for job in jobs},
        label="name",
    )
