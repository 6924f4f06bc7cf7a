"""The change log job: runs the consumers of the logs that this node leads, saves their cursors, and trims the logs.

Commits wake the consumers directly (`objstore.metadata.commit_signals`). A slow poll finds the logs after a start or a leader
change, and the changes that have grown too old.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from objstore.jobs.activity import combine
from objstore.jobs.events.change_consumer import ChangeConsumer, ConsumerTask, TaskContext
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.jobs.pauses import Pauses
from objstore.metadata.catalog import Catalog
from objstore.metadata.commit_signals import Submitted, listeners_of
from objstore.metadata.state_machine.changes import TRIMMED_ROWS_MAX
from objstore.metadata.state_machine.commands import AdvanceLog, ApplySettings
from objstore.model.buckets.replication import CONSUMER_KIND
from objstore.model.changes import LogPage
from objstore.model.errors import DriveUnavailable, NoSuchBucket, ObjstoreError
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import BucketId, PartitionId
from objstore.model.objects import BucketRecord
from objstore.observability.metrics import Gauge
from objstore.runtime.tasks import wait_for_event
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry

__all__ = ["ChangeLogJob", "ChangeLogParts"]

_IDLE_POLL_S: Final = 8.0
_ACTIVE_POLL_S: Final = 3.0
"""The poll interval once this node has seen a log."""
_SAVE_S: Final = 1.0
_REFRESH_GAP_S: Final = 0.02
_MIRROR_WAITS_S: Final = (0.01, 0.02, 0.05, 0.1, 0.3, 1.0)
_PAUSE_KINDS: Final = {"notify": "notifications", CONSUMER_KIND: "replication"}
"""By consumer kind."""

_Place = tuple[BucketId, PartitionId]


class ChangeLogParts(NamedTuple):
    """The dependencies and limits of the job."""

    catalog: Catalog
    registry: BucketRegistry
    ids: Ids
    clock: Clock
    trusted_now: Callable[[], Instant]
    end_feed: Callable[[BucketRecord], Awaitable[None]]
    """Disables a temporary feed whose time is over."""
    age_s: int
    bytes_max: int
    """For one bucket. Its partitions get equal shares."""
    pauses: Pauses


@dataclass
class _LedLog:
    page: LogPage
    """As of the last poll."""
    consumers: dict[str, tuple[ConsumerTask, asyncio.Task[None]]] = field(default_factory=dict)
    upkeep: asyncio.Task[None] | None = None


class ChangeLogJob(Job):
    """`work` runs until it is cancelled or a poll fails, because it owns the tasks of the consumers."""

    name = "changes"
    scope = Scope.PARTITION_LEADER
    is_continuous = True

    def __init__(self, parts: ChangeLogParts, consumers: Sequence[ChangeConsumer]) -> None:
        super().__init__()
        self._parts = parts
        self._consumers = {consumer.kind: consumer for consumer in consumers}
        self._logs: dict[_Place, _LedLog] = {}
        self._probed: set[_Place] = set()
        """Bucket partitions whose commits have already caused an early poll."""
        self._poll_now = asyncio.Event()
        self._poll_s = _IDLE_POLL_S
        self._timer: asyncio.TimerHandle | None = None
        self._lost: Counter[str] = Counter()
        self._error = ""
        self._context = TaskContext(parts.catalog, self._bucket, self._poll_soon, self._count_loss)

    async def work(self) -> JobState:
        listeners = listeners_of(asyncio.get_running_loop())
        listeners.append(self._on_commits)
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._poll_now.clear()
                    await self._poll(group)
                    await asyncio.sleep(_REFRESH_GAP_S)
                    if not await wait_for_event(self._poll_now, self._poll_s):
                        self._probed.clear()
        finally:
            listeners.remove(self._on_commits)
            self._logs.clear()
            closing = (consumer.close() for consumer in self._consumers.values())
            await asyncio.gather(*closing, return_exceptions=True)

    async def status(self) -> JobStatus | None:
        """Read the stored cursors, because no task follows those of a paused consumer or a stopped store."""
        paused, pages = await self._parts.pauses.current(), await self._parts.catalog.change_logs()
        parts: dict[str, JobStatus] = {
            kind: JobStatus(is_paused=True) for kind in _PAUSE_KINDS.values() if kind in paused
        }
        found = JobStatus(left=0, error=self._error, parts=parts)
        for page in pages:
            bucket = await self._parts.registry.find_by_id(page.bucket_id)
            for name, cursor in page.state.cursors.items():
                kind, _, target = name.partition(":")
                if bucket is None or kind not in self._consumers:
                    continue
                title, left = _PAUSE_KINDS.get(kind, kind), max(0, page.end - cursor.position)
                part = JobStatus(is_running=left > 0, left=left, error=cursor.error)
                part = await self._consumers[kind].status(bucket, target, cursor, part)
                if part.is_running or part.error:
                    if part.is_paused or title in paused:
                        part = replace(part, is_running=False, is_paused=True)
                    parts = {f"{title} of {bucket.name} to {target}": part}
                    found = combine(found, replace(part, is_paused=False, parts=parts))
        return found if pages or found.parts or found.error else None

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_change_backlog",
            "Changes that consumers have not handled yet, in the partitions that this node leads.",
            self._backlog,
            label="kind",
        )
        yield Gauge(
            "objstore_change_lag_seconds",
            "Age of the oldest change that a consumer has not handled yet.",
            self._lag,
            label="kind",
        )
        yield Gauge(
            "objstore_change_lost",
            "Changes that left the log before a consumer handled them, since the start.",
            lambda: {kind: self._lost[kind] for kind in self._consumers},
            label="kind",
        )
        yield Gauge(
            "objstore_change_log_bytes",
            "Size of the change logs in the partitions that this node leads.",
            lambda: sum(log.page.size_bytes for log in self._logs.values()),
        )
        for consumer in self._consumers.values():
            yield from consumer.gauges()

    def _tasks(self) -> Iterator[tuple[_LedLog, ConsumerTask]]:
        return ((log, task) for log in self._logs.values() for task, _ in log.consumers.values())

    def _backlog(self) -> dict[str, int]:
        found = dict.fromkeys(self._consumers, 0)
        for log, task in self._tasks():
            found[task.consumer.kind] += max(0, log.page.end - task.cursor.position)
        return found

    def _lag(self) -> dict[str, float]:
        found, now = dict.fromkeys(self._consumers, 0.0), self._parts.clock.now()
        for _, task in self._tasks():
            lag_s = (now - (task.pending_since or now)) / MS_PER_SECOND
            found[task.consumer.kind] = max(found[task.consumer.kind], lag_s)
        return found

    def _count_loss(self, kind: str, count: int) -> None:
        self._lost[kind] += count

    # --- polls

    def _on_commits(self, batch: Sequence[Submitted]) -> None:
        """Wake the consumers of the changed logs. Poll early for new settings, and for a write to a log that is not known yet."""
        changed: set[_Place] = set()
        for submitted in batch:
            command = submitted.command
            place = (command.bucket_id, submitted.partition)
            if type(command) is ApplySettings:
                self._poll_now.set()
            if place in self._logs:
                if type(command) is not AdvanceLog:
                    changed.add(place)
            elif getattr(command, "actor", None) is not None and place not in self._probed:
                self._probed.add(place)
                self._poll_now.set()
        for place in changed:
            for task, _ in self._logs[place].consumers.values():
                task.wake.set()

    def _poll_soon(self) -> None:
        def fire() -> None:
            self._timer = None
            self._poll_now.set()

        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_SAVE_S, fire)

    async def _poll(self, group: asyncio.TaskGroup) -> None:
        try:
            await self._parts.pauses.current()
            pages = await self._parts.catalog.change_logs()
        except ObjstoreError as error:
            self._error = str(error)
            return
        self._error = ""
        found = {(page.bucket_id, page.partition): page for page in pages}
        for place in self._logs.keys() - found.keys():
            for _, running in self._logs.pop(place).consumers.values():
                running.cancel()
        self._probed -= found.keys()
        for place, page in found.items():
            self._poll_s = _ACTIVE_POLL_S
            log = self._logs.setdefault(place, _LedLog(page))
            if page.state.trimmed - log.page.state.trimmed >= TRIMMED_ROWS_MAX:
                self._poll_soon()
            log.page = page
            self._assign(log, group)
            if log.upkeep is None or log.upkeep.done():
                log.upkeep = group.create_task(self._keep(log))
            else:
                self._poll_soon()  # Cursors may have moved since that save began.

    def _assign(self, log: _LedLog, group: asyncio.TaskGroup) -> None:
        """Make the running tasks match the stored cursors."""
        cursors = log.page.state.cursors
        for name, (task, running) in list(log.consumers.items()):
            stored = cursors.get(name)
            # A cursor that is ahead was moved by another leader in the meantime.
            if (
                stored is None
                or running.done()
                or stored.revision != task.cursor.revision
                or stored.position > task.cursor.position
            ):
                running.cancel()
                del log.consumers[name]
            elif task.cursor.position < log.page.end:
                task.wake.set()
        for name in cursors.keys() - log.consumers.keys():
            consumer = self._consumers.get(name.partition(":")[0])
            if consumer and _PAUSE_KINDS.get(consumer.kind) not in self._parts.pauses.paused:
                task = ConsumerTask(consumer, name, log.page, self._context)
                log.consumers[name] = (task, group.create_task(task.run()))

    # --- cursors and trimming

    async def _keep(self, log: _LedLog) -> None:
        """Save the cursors that moved, trim, and end a temporary feed. The next poll repeats whatever fails."""
        parts, page = self._parts, log.page
        tasks = {name: task for name, (task, _) in log.consumers.items()}
        moved = {name: task.cursor for name, task in tasks.items() if task.cursor != task.saved}
        now, feed = parts.trusted_now(), page.state.feed
        try:
            bucket = await self._bucket(page.bucket_id, 0)
            bytes_max = parts.bytes_max // bucket.spread
            if moved or self._is_trim_due(page, now, bytes_max):
                command = AdvanceLog(
                    op_id=parts.ids.op(),
                    at=parts.clock.now(),
                    bucket_id=page.bucket_id,
                    cursors=moved,
                    now=now,
                    age_s=self._age_s(now),
                    bytes_max=bytes_max,
                )
                await parts.catalog.submit_to(page.partition, command)
                for name, cursor in moved.items():
                    tasks[name].saved = cursor
            if feed is not None and 0 < feed.until < parts.clock.now():
                await parts.end_feed(bucket)
        except NoSuchBucket:
            return
        except (ObjstoreError, TimeoutError) as error:
            self._error = f"the change log cannot be updated: {error}"

    def _age_s(self, now: Instant) -> int:
        """Return the age limit. It is lifted during a pause, and afterwards for as long as a new change could wait."""
        age_s = self._parts.age_s
        is_held = self._parts.pauses.holds_changes(Instant(now - age_s * MS_PER_SECOND))
        return max(age_s, now // MS_PER_SECOND) if is_held else age_s

    def _is_trim_due(self, page: LogPage, now: Instant, bytes_max: int) -> bool:
        state = page.state
        if not page.size_bytes:
            return False
        age_s = (now - page.oldest) / MS_PER_SECOND
        is_handled = all(cursor.position > state.trimmed for cursor in state.cursors.values())
        is_in_feed = state.feed is not None and age_s <= state.feed.retention_s
        is_unneeded = not is_in_feed and (is_handled or age_s > self._age_s(now))
        return is_unneeded or page.size_bytes > bytes_max

    async def _bucket(self, bucket_id: BucketId, revision: int) -> BucketRecord:
        """Wait briefly for this node's copy of the control store to reach a settings revision."""
        for wait_s in _MIRROR_WAITS_S:
            if (record := await self._parts.registry.find_by_id(bucket_id)) is None:
                raise NoSuchBucket
            if record.settings_revision >= revision:
                return record
            await asyncio.sleep(wait_s)
        raise DriveUnavailable(
            "the control store has older bucket settings than the catalog; if this lasts, save the configuration again"
        )
