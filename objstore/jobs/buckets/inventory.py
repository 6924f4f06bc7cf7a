"""The inventory job: writes the reports that are due, one data file of each in turn.

Progress is saved after every file, so a restart or a new coordinator repeats at most one. Data files have random names and the
manifest lists only saved ones, so two coordinators that overlap cannot corrupt a report.
"""

from __future__ import annotations

import asyncio
import hashlib
import io
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import structlog
from msgspec.structs import replace

from objstore.cluster.control.store import ControlStore, Item
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.metadata.catalog import Catalog
from objstore.model.errors import HistoryForgotten, ObjstoreError
from objstore.model.instant import MS_PER_DAY, MS_PER_SECOND, Clock, Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord
from objstore.observability.metrics import Gauge
from objstore.service.buckets.lifecycle import LifecycleService
from objstore.service.registry import BucketRegistry
from objstore.service.reports.delivery import Delivery, cause_of
from objstore.service.reports.inventory import (
    CODEC,
    INVENTORIES,
    DataFile,
    InventoryState,
    Report,
    Run,
    require_format,
    route_of,
)
from objstore.service.reports.inventory_files import manifests, open_data_file
from objstore.service.reports.inventory_rows import InventoryRows, ReadReplicationStatus

__all__ = ["InventoryJob", "InventorySources"]

FILE_ROWS_MAX: Final = 500_000
_FILE_BYTES_MAX: Final = 16 * 1024 * 1024
_RETRY_S_MIN: Final = 5
_RETRY_S_MAX: Final = 3600
_POLL_S_MAX: Final = 60.0
_WEEK_MS: Final = 7 * MS_PER_DAY
_FIRST_SUNDAY: Final = 3 * MS_PER_DAY

_log = structlog.get_logger("objstore.worker")


class InventorySources(NamedTuple):
    """The dependencies of the job."""

    control: ControlStore
    registry: BucketRegistry
    catalog: Catalog
    lifecycle: LifecycleService
    delivery: Delivery
    clock: Clock
    replication_status: ReadReplicationStatus


class InventoryJob(Job):
    """Wakes when a configuration changes or a report is due. A failing report does not delay the others."""

    name = "inventory"
    scope = Scope.COORDINATOR

    def __init__(self, sources: InventorySources) -> None:
        super().__init__()
        self._sources = sources
        self._control, self._clock = sources.control, sources.clock
        self._revision = 0
        self._wait_s = _POLL_S_MAX
        self._states: Counter[str] = Counter()
        self._error = ""
        self._done = 0
        self._rows = 0

    async def work(self) -> JobState:
        try:
            return await self._work()
        except asyncio.CancelledError:
            self._forget()
            raise

    async def wait_for_work(self) -> None:
        changes = self._control.watch(INVENTORIES, after_revision=self._revision)
        try:
            with suppress(TimeoutError, HistoryForgotten):
                async with asyncio.timeout(self._wait_s):
                    async for _ in changes:
                        return
        except asyncio.CancelledError:
            self._forget()
            raise

    async def status(self) -> JobStatus | None:
        parts, items = {}, await self._control.list(INVENTORIES)
        for one in (CODEC.decode(item.value) for item in items):
            if one.inventory.is_enabled and (one.error or one.due <= self._clock.now()):
                part = JobStatus(
                    is_running=not one.error, done=one.run.rows if one.run else 0, error=one.error
                )
                parts[f"{one.bucket}/{one.inventory.id}"] = part
        due = sum(part.is_running for part in parts.values())
        status = JobStatus(
            is_running=due > 0, left=due, done=self._done, error=self._error, parts=parts
        )
        return status if items else None

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_inventory_reports",
            "Enabled inventory configurations by the state of their next report. Only the coordinator counts them.",
            lambda: {state: self._states[state] for state in ("scheduled", "due", "failing")},
            label="state",
        )
        yield Gauge(
            "objstore_inventory_rows",
            "Inventory rows that this node read since the start.",
            lambda: self._rows,
        )

    def _forget(self) -> None:
        """Stop reporting when another node takes over."""
        self._states, self._error = Counter(), ""

    async def _work(self) -> JobState:
        self._revision = await self._control.revision()
        due = await self._due()
        for item, state, bucket in due:
            try:
                state = await self._step(bucket, state)  # noqa: PLW2901 - its successor
            except Exception as error:  # noqa: BLE001 - shown with the configuration and retried
                state = self._failed(state, error)  # noqa: PLW2901 - its successor
            await self._control.put(item.key, CODEC.encode(state), expected_revision=item.revision)
        return JobState.BUSY if due else JobState.IDLE

    async def _due(self) -> list[tuple[Item, InventoryState, BucketRecord]]:
        """Return the reports that are due, and delete the configurations of deleted buckets."""
        due, error, now = [], "", self._clock.now()
        states: Counter[str] = Counter()
        self._wait_s = _POLL_S_MAX
        for item in await self._control.list(INVENTORIES):
            state = CODEC.decode(item.value)
            if self.subject not in {"", f"{state.bucket}/{state.inventory.id}"}:
                continue
            bucket = await self._sources.registry.find(state.bucket)
            if bucket is None or bucket.bucket_id != state.bucket_id:
                await self._control.delete(item.key, expected_revision=item.revision)
            elif state.inventory.is_enabled:
                # A later time was computed while the clock was ahead.
                is_due = not now < state.due <= now + _WEEK_MS
                states["failing" if state.error else "due" if is_due else "scheduled"] += 1
                if state.error:
                    error = f"bucket {bucket.name}, inventory {state.inventory.id}: {state.error}"
                if is_due:
                    due.append((item, state, bucket))
                else:
                    self._wait_s = min(self._wait_s, (state.due - now) / MS_PER_SECOND)
        self._states, self._error = states, error
        return due

    async def _step(self, bucket: BucketRecord, state: InventoryState) -> InventoryState:
        """Deliver the next data file, or else the manifests."""
        inventory, now = state.inventory, self._clock.now()
        require_format(inventory.format)
        route, folder = route_of(bucket, inventory), f"{inventory.folder(bucket.name)}data/"
        destination = await self._sources.delivery.destination(route, f"{folder}*")
        run = state.run or Run(now)
        state = replace(state, due=now, error="", failures=0)
        if run.after is not None:
            return replace(state, run=await self._write_file(bucket, state, run))
        for file in run.files:
            key = ObjectKey(f"{folder}{file.name}".encode())
            found = (await self._sources.catalog.find(destination, key, with_data=False)).version
            if found is None or found.is_delete_marker:  # It was deleted during a long outage.
                return replace(state, run=None)
        documents = manifests(bucket.name, inventory, run)
        for document in documents:
            await self._sources.delivery.deliver(route, *document)
        self._done += 1
        size, manifest = sum(file.size for file in run.files), documents[0][0]
        last = Report(run.started, now, run.rows, len(run.files), size, inventory.bucket, manifest)
        period = _WEEK_MS if inventory.frequency == "Weekly" else MS_PER_DAY
        due = Instant(now + period - (now - _FIRST_SUNDAY) % period)
        return replace(state, run=None, last=last, due=due)

    async def _write_file(self, bucket: BucketRecord, state: InventoryState, run: Run) -> Run:
        sources, inventory, monotonic_s = self._sources, state.inventory, self._clock.monotonic_s
        lifecycle = await sources.lifecycle.saved(bucket)
        rows = InventoryRows(
            sources.catalog, bucket, inventory, lifecycle, sources.replication_status
        )
        buffer, after, count = io.BytesIO(), run.after, 0
        writer = await asyncio.to_thread(open_data_file, inventory, buffer)
        while after is not None and count < FILE_ROWS_MAX and buffer.tell() < _FILE_BYTES_MAX:
            started_s = monotonic_s()
            columns, after = await rows.page(after)
            await asyncio.to_thread(writer.write, columns)
            count += len(columns[0])
            self._rows += len(columns[0])
            await self.throttle(monotonic_s() - started_s)
        await asyncio.to_thread(writer.close)
        if not count:
            return replace(run, after=None)
        data, name = buffer.getvalue(), f"{uuid.uuid4()}.{writer.suffix}"
        key = f"{inventory.folder(bucket.name)}data/{name}"
        await sources.delivery.deliver(route_of(bucket, inventory), key, data, writer.content_type)
        md5 = await asyncio.to_thread(hashlib.md5, data, usedforsecurity=False)
        file = DataFile(name, len(data), md5.digest())
        return Run(run.started, after, run.rows + count, (*run.files, file))

    def _failed(self, state: InventoryState, error: Exception) -> InventoryState:
        retry_s = min(_RETRY_S_MAX, _RETRY_S_MIN << min(state.failures, 16))
        _log.warning(
            "inventory_failed",
            bucket=state.bucket,
            id=state.inventory.id,
            cause=str(error),
            retry_s=retry_s,
            exc_info=None if isinstance(error, ObjstoreError) else error,
        )
        due = Instant(self._clock.now() + retry_s * MS_PER_SECOND)
        return replace(state, due=due, error=cause_of(error), failures=state.failures + 1)
