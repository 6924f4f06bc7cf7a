"""Replication for one destination and bucket partition. Each round takes new changes, due retries, and a page of a scan.

Rounds continue past queued work (`objstore.bucket_replication.key_queues`). The saved positions of the log and the scan stay
before it, so that a restart finds it again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import structlog
from msgspec import msgpack

from objstore.bucket_replication.failures import RETRY_MS_MAX
from objstore.bucket_replication.key_queues import KeyQueues
from objstore.bucket_replication.sender import SENT_CAUSES, Sender, SenderParts, Work
from objstore.bucket_replication.warehouse import WarehouseOrder
from objstore.jobs.events.change_consumer import ChangeBatch, ChangeGap, ChangeHandler
from objstore.model.buckets.replication import Replication, Scan, progress_of
from objstore.model.changes import Cause, Cursor
from objstore.model.instant import MS_PER_SECOND
from objstore.model.restore_window import RESERVED
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.service.configurations.operations import ConfigurationService

__all__ = ["Delivery", "DeliveryParts"]

_PAGE_ROWS: Final = 128
_QUEUED_MAX: Final = 8192
"""For one bucket. Its partitions get equal shares, and a scan may fill half of a share."""

_ScanPosition = tuple[bytes, int] | None
"""A key and a sequence number. For the tombstones, which come last, the key is 0xFF, object key, 0xFF, version ID."""

_log = structlog.get_logger("objstore.worker")


class DeliveryParts(NamedTuple):
    """The dependencies that all deliveries of a node share."""

    sending: SenderParts
    configurations: ConfigurationService
    slots: Mapping[str, Sequence[asyncio.Semaphore]]
    """By target."""


class Delivery(ChangeHandler):
    """Changes its progress only for work that is complete, so that it can be saved after any exception."""

    def __init__(
        self, parts: DeliveryParts, name: str, cursor: Cursor, wake: Callable[[], None]
    ) -> None:
        self._parts = parts
        self._destination = name.partition(":")[2]
        self._wake = wake
        self._progress = progress = progress_of(cursor.state)
        progress.unfinished = {number for number in progress.unfinished if number > cursor.position}
        progress.read_through = max(progress.read_through, cursor.position)
        self._started: tuple[Sender, KeyQueues, WarehouseOrder] | None = None
        self._queued_changes: list[Work] = []
        self._queued_scan: deque[tuple[Work, _ScanPosition]] = deque()
        """Each with the position of its page."""
        self._scan_position = progress.after
        self._has_pages = bool(progress.scan)

    async def deliver(self, batch: ChangeBatch) -> None:
        try:
            replication = await self._parts.configurations.read(batch.bucket, REPLICATION)
            if replication is None or self._destination not in replication.by_destination:
                batch.is_deferred = True  # The rules are paused, or the cursor is about to go.
                await self.stop()
            else:
                await self._run(batch, *self._start(batch, replication))
        finally:
            self._queued_changes = [work for work in self._queued_changes if not work.is_done]
            waiting = [work.change for work in self._queued_changes]
            waiting += [self._started[2].held] if self._started else []
            batch.unfinished = min(filter(None, waiting), key=lambda one: one.number, default=None)
            batch.state = msgpack.encode(self._progress)

    async def on_gap(self, gap: ChangeGap) -> None:
        replication = await self._parts.configurations.read(gap.bucket, REPLICATION)
        progress, end = self._progress, gap.after + gap.lost
        self._start_scan(Scan.MISSED)
        progress.unfinished = {number for number in progress.unfinished if number > end}
        progress.read_through = max(progress.read_through, end)
        tracked_after = gap.log.tracked_after
        untracked = (end if tracked_after is None else min(end, tracked_after)) - gap.after
        rules = () if replication is None else replication.rules
        if untracked > 0 and any(r.deletes and r.destination == self._destination for r in rules):
            progress.lost_deletes += untracked
            _log.error(
                "version_deletions_may_be_lost", bucket=gap.bucket.name, to=self._destination
            )
        gap.state = msgpack.encode(progress)

    async def stop(self) -> None:
        if self._started is not None:
            await self._started[1].stop()

    def _start(
        self, batch: ChangeBatch, replication: Replication
    ) -> tuple[Sender, KeyQueues, WarehouseOrder]:
        if self._started is None:
            parts, name = self._parts, self._destination
            sender = Sender(
                parts.sending, batch.partition, name, self._progress, batch.bucket, replication
            )
            slots = parts.slots[name.partition("/")[0]]
            order = WarehouseOrder(sender, self._start_scan)
            self._started = sender, KeyQueues(sender, slots, self._wake), order
        sender, queues, _ = self._started
        sender.bucket, sender.replication = batch.bucket, replication
        queues.start()
        return self._started

    async def _run(
        self, batch: ChangeBatch, sender: Sender, queues: KeyQueues, order: WarehouseOrder
    ) -> None:
        progress, queued_max = self._progress, _QUEUED_MAX // batch.bucket.spread
        self._plan_scan(sender)
        await order.plan()
        batch.is_deferred = queues.size >= queued_max
        if batch.changes and not batch.is_deferred:
            await self._send_changes(batch, queues, order)
        self._retry(queues)
        if self._has_pages and queues.size < queued_max // 2:
            await self._scan_page(sender, queues)
        self._save_scan()
        await order.publish()
        if queues.size < queued_max // 2:
            self._queued_changes += await order.release(queues)
        batch.error = queues.error or order.error
        times = [failure.retry_at for failure in progress.failures if failure.key not in queues]
        times += [progress.rescan_at] if progress.unlisted and not progress.scan else []
        if self._has_pages and queues.size < queued_max // 2:
            batch.again_s = 0
        elif times:
            wait_ms = min(times) - sender.parts.clock.now()
            batch.again_s = min(max(wait_ms, 0), RETRY_MS_MAX) / MS_PER_SECOND
        if (again_s := order.again_s(has_room=queues.size < queued_max // 2)) is not None:
            batch.again_s = again_s if batch.again_s is None else min(again_s, batch.again_s)

    async def _send_changes(
        self, batch: ChangeBatch, queues: KeyQueues, order: WarehouseOrder
    ) -> None:
        """Skip what an earlier round has finished, because plain S3 would store it once more."""
        progress, works = self._progress, []
        for change in batch.changes:
            if (
                change.cause not in SENT_CAUSES
                or order.holds(change)
                or progress.has_finished(change.number)
            ):
                continue
            name, is_delete = (change.key, change.version_id), change.cause is Cause.DELETE
            if not change.origin:
                works.append(Work(name, is_delete, change))
                progress.unfinished.add(change.number)
            elif is_delete:  # The other site may have rejected this version, so check that now.
                failed = (f for f in progress.failures if (f.key, f.version_id) == name)
                works += [Work(name, failure.is_delete) for failure in failed]
        progress.read_through = max(progress.read_through, batch.changes[-1].number)
        await queues.dispatch(works)
        self._queued_changes += [work for work in works if not work.is_done and work.change]
        batch.acknowledge(batch.changes[-1])

    def _retry(self, queues: KeyQueues) -> None:
        now = self._parts.sending.clock.now()
        works = [
            Work((failure.key, failure.version_id), failure.is_delete)
            for failure in self._progress.failures
            if not 0 < failure.retry_at - now <= RETRY_MS_MAX and failure.key not in queues
        ]
        queues.enqueue(works)

    # --- scans

    def _plan_scan(self, sender: Sender) -> None:
        """Start a scan, or start the running one over, if the rules, an operator or unlisted failures call for it."""
        progress, replication = self._progress, sender.replication
        wanted = replication.due_scan(self._destination, progress)
        is_rescan_due = progress.unlisted and progress.rescan_at <= sender.parts.clock.now()
        may_be_resumed = progress.paused_revision not in {0, sender.bucket.settings_revision}
        if may_be_resumed or (is_rescan_due and not progress.scan):
            wanted |= Scan.FAILED
        progress.existing_digest = replication.existing_digests.get(self._destination, 0)
        progress.resync = dict(replication.resyncs).get(self._destination, 0)
        if wanted:
            self._start_scan(wanted)

    def _start_scan(self, wanted: Scan) -> None:
        self._progress.start_scan(wanted)
        self._scan_position, self._has_pages = None, True
        self._queued_scan.clear()
        if self._started is not None:
            self._started[2].restart()

    async def _scan_page(self, sender: Sender, queues: KeyQueues) -> None:
        catalog, where = sender.parts.catalog, (sender.bucket.bucket_id, sender.partition)
        start, scan = self._scan_position, self._progress.scan
        end: _ScanPosition = None
        if start is not None and start[0].startswith(RESERVED):
            key, _, version_id = start[0][1:].partition(RESERVED)
            after = key, version_id.decode()
            names = await catalog.local_tombstone_names(*where, after, _PAGE_ROWS)
            works = [Work(name, is_delete=True, scan=scan) for name in names]
            if len(names) == _PAGE_ROWS:
                end = RESERVED + names[-1][0] + RESERVED + names[-1][1].encode(), 0
        else:
            rows = await catalog.local_version_names(*where, start, _PAGE_ROWS)
            keys = [start and start[0], *(row[0] for row in rows)]
            # Only the first version of a key is current, and needs a check.
            flags = [scan & ~int(Scan.CHECK) if a == b else scan for a, b in pairwise(keys)]
            works = [
                Work(row[:2], is_delete=False, scan=f)
                for row, f in zip(rows, flags, strict=True)
                if f
            ][::-1]
            end = (rows[-1][0], rows[-1][2]) if len(rows) == _PAGE_ROWS else (RESERVED, 0)
        await queues.dispatch(works)
        self._progress.scanned += sum(not work.is_delete for work in works)
        self._queued_scan = deque(entry for entry in self._queued_scan if not entry[0].is_done)
        self._queued_scan += [(work, start) for work in works if not work.is_done]
        self._scan_position, self._has_pages = end, end is not None

    def _save_scan(self) -> None:
        queued, progress = self._queued_scan, self._progress
        while queued and queued[0][0].is_done:
            queued.popleft()
        progress.after = queued[0][1] if queued else self._scan_position
        if not queued and not self._has_pages:
            progress.scan = 0
