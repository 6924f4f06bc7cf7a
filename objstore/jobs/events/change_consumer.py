"""The base class of change log consumers, and the task that feeds one of them from one bucket partition.

Delivery is at least once and in order. The position advances in memory after each batch, and `objstore.jobs.events.change_log`
saves it about once a second. After a restart or a leader change, the changes since then are delivered again.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

import structlog
from msgspec.structs import replace

from objstore.jobs.job import JobStatus
from objstore.metadata.catalog import Catalog
from objstore.model.changes import Change, Cursor, LogPage, LogState
from objstore.model.errors import Corrupt, NoSuchBucket, NotLeader, ObjstoreError
from objstore.model.instant import Instant
from objstore.model.names import BucketId, PartitionId
from objstore.model.objects import BucketRecord
from objstore.observability.metrics import Gauge
from objstore.outbound.errors import OutboundError
from objstore.runtime.tasks import wait_for_event

__all__ = [
    "ChangeBatch",
    "ChangeConsumer",
    "ChangeGap",
    "ChangeHandler",
    "ConsumerTask",
    "TaskContext",
]

_LINGER_S: Final = 0.05
"""Under load, a task reads once in this interval, so that changes are delivered in batches."""
_BACKOFF_S_FIRST: Final = 0.25
_ERROR_CHARS_MAX: Final = 500

_log = structlog.get_logger("objstore.worker")


@dataclass
class ChangeBatch:
    """Consecutive changes of one bucket partition."""

    bucket: BucketRecord
    """At least as new as the settings that the partition has."""
    partition: PartitionId
    consumer: str
    changes: Sequence[Change]
    state: bytes = b""
    """The consumer's own data, empty for a new cursor. It is saved with the cursor, also if the delivery fails."""
    again_s: float | None = None
    """Set it to be called again after this delay, even without new changes."""
    acknowledged: int = 0
    is_deferred: bool = False
    """Set it to get the same changes again in the next call."""
    unfinished: Change | None = None
    """The oldest change of any batch that the handler still works on in the background. The cursor stays before it."""
    error: str = ""
    """Why that background work is waiting."""

    def acknowledge(self, change: Change) -> None:
        """Keep the progress up to and including this change, even if the delivery then fails."""
        self.acknowledged = max(self.acknowledged, change.number)


@dataclass
class ChangeGap:
    """Changes that were trimmed or damaged before the consumer handled them."""

    bucket: BucketRecord
    partition: PartitionId
    consumer: str
    log: LogState
    after: int
    lost: int
    state: bytes = b""
    """As in `ChangeBatch`. It is saved together with the position after the gap."""


class ChangeHandler(ABC):
    """Receives the changes of a cursor, one call at a time."""

    @abstractmethod
    async def deliver(self, batch: ChangeBatch) -> None:
        """Return once the changes are handled. After an exception, the unacknowledged ones come again."""

    async def on_gap(self, gap: ChangeGap) -> None:  # noqa: B027 - optional
        """React to lost changes. It is retried until it returns."""


class ChangeConsumer:
    """Handles the changes for all cursors whose name starts with `kind` and a colon.

    Calls for different partitions and cursors run concurrently, and can be cancelled at any point.
    """

    kind: str
    batch_size = 500
    linger_s = _LINGER_S
    backoff_s_max = 15.0
    has_own_work = False
    """Whether `deliver` is also called without changes: when this node takes over a cursor, after a gap, and on new settings."""

    def follow(
        self, name: str, cursor: Cursor, wake: Callable[[], None]
    ) -> AbstractAsyncContextManager[ChangeHandler]:
        """Provide the handler of one cursor while this node follows it. `wake` causes a call of its `deliver`.

        A consumer that keeps nothing in memory for a cursor can be its own handler.
        """
        del name, cursor, wake
        if not isinstance(self, ChangeHandler):
            raise NotImplementedError
        return nullcontext(self)

    async def close(self) -> None:
        """Release connections after the last delivery has ended. A restart of the job may deliver again afterwards."""

    async def status(
        self, _bucket: BucketRecord, _to: str, _at: Cursor, backlog: JobStatus, /
    ) -> JobStatus:
        """Add the consumer's own work to the backlog of a cursor."""
        return backlog

    def gauges(self) -> Iterable[Gauge]:
        return ()


class TaskContext(NamedTuple):
    """What the change log job gives its tasks."""

    catalog: Catalog
    find_bucket: Callable[[BucketId, int], Awaitable[BucketRecord]]
    """Returns a bucket record that has at least the given settings revision."""
    on_progress: Callable[[], None]
    on_loss: Callable[[str, int], None]


class ConsumerTask:
    """Follows one cursor. It has its own backoff, so a failing consumer delays no other."""

    def __init__(
        self, consumer: ChangeConsumer, name: str, log: LogPage, context: TaskContext
    ) -> None:
        self.consumer = consumer
        self.cursor: Cursor = log.state.cursors[name]
        self.saved = self.cursor
        self.pending_since = Instant(0)
        """The time of the oldest change that is not delivered; 0 if none is known."""
        self.wake = asyncio.Event()
        self._read_through = self.cursor.position
        """It is ahead of the cursor while the handler has unfinished changes."""
        self._is_call_wanted = False
        self._name = name
        self._bucket_id = log.bucket_id
        self._partition = log.partition
        self._context = context
        self._revision = log.state.revision
        self._again_s: float | None = 0.0 if consumer.has_own_work else None

    async def run(self) -> None:
        """Deliver until cancelled."""
        async with self.consumer.follow(self._name, self.cursor, self._request_call) as handler:
            await self._feed(handler)

    def _request_call(self) -> None:
        self._is_call_wanted = True
        self.wake.set()

    async def _feed(self, handler: ChangeHandler) -> None:
        loop = asyncio.get_running_loop()
        backoff_s = _BACKOFF_S_FIRST
        while True:
            self.wake.clear()
            started_s = loop.time()
            try:
                has_more = await self._step(handler)
            except Exception as error:  # noqa: BLE001 - consumers call client libraries
                self._fail(error)
                await asyncio.sleep(backoff_s)
                backoff_s = min(2 * backoff_s, self.consumer.backoff_s_max)
                continue
            backoff_s = _BACKOFF_S_FIRST
            if has_more or self._again_s == 0:
                await asyncio.sleep(0)
                continue
            await wait_for_event(self.wake, self._again_s)
            # All tasks linger until the same tick, and their reads share one turn of the read thread.
            linger_s = self.consumer.linger_s
            await asyncio.sleep(max(0, (started_s // linger_s + 1) * linger_s - loop.time()))

    async def _step(self, handler: ChangeHandler) -> bool:
        """Handle one batch or one gap, and return whether more changes are waiting."""
        page, damaged = await self._read()
        stored = page.state.cursors.get(self._name)
        if (
            stored is None
            or stored.revision != self.cursor.revision
            or stored.position > self.cursor.position
        ):
            self._again_s = None
            return False  # The job is about to cancel this task.
        if self.consumer.has_own_work and page.state.revision != self._revision:
            self._revision, self._again_s = page.state.revision, 0.0
        if self._is_call_wanted:
            self._is_call_wanted, self._again_s = False, 0.0
        lost = max(0, page.state.trimmed - self._read_through) or damaged
        is_idle = self._again_s is None and self.cursor.position == self._read_through
        if is_idle and not (lost or page.changes):
            self._update(error="")
            return False
        if self.cursor.position == self._read_through:
            self.pending_since = page.changes[0].at if page.changes else Instant(0)
        bucket = await self._context.find_bucket(self._bucket_id, page.state.revision)
        where, state = (bucket, self._partition, self._name), self.cursor.state
        if lost:
            await self._skip(
                handler, ChangeGap(*where, page.state, self._read_through, lost, state)
            )
            return True
        batch = ChangeBatch(*where, page.changes, state)
        await self._deliver(handler, batch)
        return self._read_through < page.end and not batch.is_deferred

    async def _read(self) -> tuple[LogPage, int]:
        """Return the next page, and 1 if its first change is damaged in every replica."""
        where = (self._bucket_id, self._partition, self._read_through)
        for limit in (self.consumer.batch_size, 1):
            with suppress(Corrupt):
                return await self._context.catalog.local_changes(*where, limit), 0
        return await self._context.catalog.local_changes(*where, 0), 1

    async def _deliver(self, handler: ChangeHandler, batch: ChangeBatch) -> None:
        try:
            await handler.deliver(batch)
            if batch.changes and not batch.is_deferred:
                batch.acknowledge(batch.changes[-1])
        except Exception:
            if self.consumer.has_own_work:
                self._again_s = 0.0
            raise
        finally:
            position = self._read_through = max(self._read_through, batch.acknowledged)
            if batch.unfinished is not None:
                position, self.pending_since = batch.unfinished.number - 1, batch.unfinished.at
            self._update(position=max(self.cursor.position, position), state=batch.state)
        self._update(error=_storable(batch.error))
        self._again_s = batch.again_s
        if batch.unfinished is None and not batch.is_deferred:
            self.pending_since = Instant(0)

    async def _skip(self, handler: ChangeHandler, gap: ChangeGap) -> None:
        await handler.on_gap(gap)
        _log.error("changes_lost", bucket=gap.bucket.name, consumer=self._name, count=gap.lost)
        self._context.on_loss(self.consumer.kind, gap.lost)
        self._read_through += gap.lost
        self._update(position=self._read_through, lost=self.cursor.lost + gap.lost, state=gap.state)
        if self.consumer.has_own_work:
            self._again_s = 0.0

    def _fail(self, error: Exception) -> None:
        if isinstance(error, NotLeader | NoSuchBucket):  # The job is about to cancel this task.
            return
        is_expected = isinstance(error, ObjstoreError | OutboundError | OSError)
        cause = _storable(str(error) or type(error).__name__)
        if not self.cursor.error:
            _log.warning(
                "change_delivery_failed",
                bucket_id=self._bucket_id.hex(),
                consumer=self._name,
                cause=cause,
                exc_info=None if is_expected else error,
            )
        self._update(error=cause)

    def _update(self, **fields: object) -> None:
        cursor = replace(self.cursor, **fields)
        if cursor != self.cursor:
            self.cursor = cursor
            self._context.on_progress()


def _storable(cause: str) -> str:
    return cause[:_ERROR_CHARS_MAX].encode(errors="replace").decode()
