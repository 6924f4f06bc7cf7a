"""Server access logs: the check of a configuration's target, and the buffer that collects and delivers a process's records.

Records are grouped by source bucket and configuration, so those from before a change still go to their old target. A failed
delivery stays in the buffer and is retried. When the buffer is full, its largest group is dropped, so a failing target does not
cost other buckets their records. The cause of a failure is kept in the control store, where every node can read it.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import structlog
from msgspec import Struct
from msgspec.structs import replace

from objstore.cluster.control.store import ControlStore
from objstore.model.errors import (
    CrossLocationLoggingProhibited,
    InvalidTargetBucketForLogging,
    ObjstoreError,
)
from objstore.model.instant import MS_PER_DAY, Clock, Instant
from objstore.model.names import BucketId
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.observability.metrics import Metrics
from objstore.runtime.tasks import supervised, wait_for_event
from objstore.s3.configurations.access_logging import ACCESS_LOGGING, AccessLogging
from objstore.s3.configurations.kind import Configuration
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.ports import Call, SetConfiguration
from objstore.service.registry import BucketRegistry, configuration_prefix
from objstore.service.reports.delivery import (
    LOGGING_SERVICE,
    Delivery,
    DeliveryAuthorizer,
    Route,
    cause_of,
)

__all__ = ["AccessLogBuffer", "AccessLogTargets", "DeliveryFailure"]

BUFFER_BYTES_MAX: Final = 32 * 1024 * 1024
OBJECT_BYTES: Final = 2 * 1024 * 1024
"""A group of this size is delivered before the flush interval ends."""
_CONCURRENT_DELIVERIES: Final = 16
_DELIVERY_TIMEOUT_S: Final = 30.0
_SHUTDOWN_S: Final = 4.0
"""Less than the time that a worker gets to exit."""

_log = structlog.get_logger("objstore.access-log")


class DeliveryFailure(Struct, frozen=True, array_like=True):
    """Why the access log of a bucket is not being delivered."""

    cause: str
    since: Instant


_FAILURE: Final = RecordCodec(DeliveryFailure, version=1)


class AccessLogTargets:
    """Checks and reads logging configurations, and keeps the delivery status of each bucket."""

    def __init__(
        self,
        registry: BucketRegistry,
        control: ControlStore,
        configurations: ConfigurationService,
        authorizer: DeliveryAuthorizer,
    ) -> None:
        self._registry = registry
        self._control = control
        self._configurations = configurations
        self._authorizer = authorizer

    def checking(self, handler: SetConfiguration) -> SetConfiguration:
        """Wrap the generic Put of bucket configurations so that it accepts only a permitted target."""

        async def put(call: Call, request: Configuration) -> Any:
            if request.kind is not ACCESS_LOGGING:
                return await handler(call, request)
            if request.value is not None:
                request = replace(request, value=await self._checked(call, request.value))
            await handler(call, request)
            return await self.report(call.bucket, None)

        return put

    async def saved(self, bucket: BucketRecord) -> AccessLogging | None:
        return await self._configurations.read(bucket, ACCESS_LOGGING)

    async def current(self, source: BucketRecord) -> AccessLogging | None:
        """Return the present configuration of a bucket that may have been changed or deleted since it was read."""
        found = await self._registry.find(source.name)
        is_same = found is not None and found.bucket_id == source.bucket_id
        return await self.saved(found) if found is not None and is_same else None

    async def failure(self, bucket: BucketRecord) -> DeliveryFailure | None:
        item = await self._control.get(_failure_key(bucket))
        return None if item is None else _FAILURE.decode(item.value)

    async def report(self, bucket: BucketRecord, failure: DeliveryFailure | None) -> None:
        """Record the outcome of a delivery. This writes only if it differs from the previous one."""
        known = await self.failure(bucket)
        if failure is None:
            if known is not None:
                await self._control.delete(_failure_key(bucket))
        elif known is None or known.cause != failure.cause:
            failure = replace(failure, since=(known or failure).since)
            await self._control.put(_failure_key(bucket), _FAILURE.encode(failure))

    async def _checked(self, call: Call, value: AccessLogging) -> AccessLogging:
        source, name = call.bucket, value.target_bucket
        target = await self._registry.find(name)
        if target is None:
            raise InvalidTargetBucketForLogging(target_bucket=name)
        if target.owner != source.owner:
            message = "The target bucket must have the same owner as the bucket to be logged."
            raise InvalidTargetBucketForLogging(message, target_bucket=name)
        if target.region != source.region:
            raise CrossLocationLoggingProhibited(
                source_bucket_location=source.region, target_bucket_location=target.region
            )
        key = value.object_key(source, call.now, _unique())
        value = replace(value, author=await call.permission.as_writer(target, key.encode()))
        await self._authorizer.authorize(_route(source, value), target, key, call.now)
        return value


class _GroupKey(NamedTuple):
    bucket_id: BucketId
    logging: AccessLogging
    day: int
    """The start of the records' day if objects are partitioned by event time; otherwise 0."""


@dataclass(slots=True)
class _Group:
    source: BucketRecord
    data: bytearray = field(default_factory=bytearray)
    count: int = 0
    has_failed: bool = False


class AccessLogBuffer:
    """The records of one process. It has no timer while it is empty."""

    def __init__(
        self,
        targets: AccessLogTargets,
        delivery: Delivery,
        clock: Clock,
        metrics: Metrics,
        flush_s: float,
    ) -> None:
        self._targets = targets
        self._delivery = delivery
        self._clock = clock
        self._flush_s = flush_s
        self._groups: dict[_GroupKey, _Group] = {}
        self._bytes = 0
        """Includes the groups that are being delivered."""
        self._wake = asyncio.Event()
        self._is_closing = False
        self._records = metrics.counter(
            "objstore_access_log_records",
            "Access log records. The backlog is the accepted ones minus the delivered and the dropped ones.",
            label="state",
            values=("accepted", "delivered", "dropped"),
        )
        self._deliveries = metrics.counter(
            "objstore_access_log_deliveries",
            "Attempts to write an access log object.",
            label="outcome",
            values=("success", "failure"),
        )

    def add(self, source: BucketRecord, logging: AccessLogging, at: Instant, line: str) -> None:
        """Buffer one record, which is ASCII and ends with a newline."""
        day = at - at % MS_PER_DAY if logging.date_source == "EventTime" else 0
        key = _GroupKey(source.bucket_id, logging, day)
        group = self._groups.get(key)
        if group is None:
            group = self._groups[key] = _Group(source)
            self._wake.set()
        group.data += line.encode("ascii")
        group.count += 1
        self._bytes += len(line)
        self._records["accepted"] += 1
        if _is_ready(group):
            self._wake.set()
        if self._bytes > BUFFER_BYTES_MAX:
            largest = max(self._groups, key=lambda one: len(self._groups[one].data))
            self._drop(self._groups.pop(largest), "the buffer is full")

    @asynccontextmanager
    async def delivering(self) -> AsyncIterator[None]:
        """Deliver records during the block, and the remaining ones when it ends."""
        closed = asyncio.Event()

        async def run() -> None:
            await self._run()
            await self._flush(list(self._groups))
            closed.set()

        try:
            async with supervised().add(run, name="access log", may_return=True):
                try:
                    yield
                finally:
                    self._is_closing = True
                    self._wake.set()
                    await wait_for_event(closed, _SHUTDOWN_S)
        finally:
            while self._groups:
                self._drop(self._groups.popitem()[1], "the server is stopping")

    async def _run(self) -> None:
        now_s, due_s = asyncio.get_running_loop().time, None
        while not self._is_closing:
            if due_s is None and self._groups:
                due_s = now_s() + self._flush_s
            with suppress(TimeoutError):
                async with asyncio.timeout_at(due_s):
                    await self._wake.wait()
            self._wake.clear()
            if due_s is not None and now_s() >= due_s:
                due_s = None
                await self._flush(list(self._groups))
            else:
                await self._flush([key for key, group in self._groups.items() if _is_ready(group)])

    async def _flush(self, keys: list[_GroupKey]) -> None:
        async def deliver() -> None:
            while keys:
                if (group := self._groups.pop(key := keys.pop(), None)) is not None:
                    await self._deliver(key, group)

        async with asyncio.TaskGroup() as tasks:
            for _ in range(min(len(keys), _CONCURRENT_DELIVERIES)):
                tasks.create_task(deliver())

    async def _deliver(self, key: _GroupKey, group: _Group) -> None:
        source, logging, now = group.source, key.logging, self._clock.now()
        name = logging.object_key(source, Instant(key.day or now), _unique())
        failure = None
        try:
            async with asyncio.timeout(_DELIVERY_TIMEOUT_S):
                route = _route(source, logging)
                await self._delivery.deliver(route, name, bytes(group.data), "text/plain")
        except asyncio.CancelledError:
            self._keep(key, group)
            raise
        except Exception as error:  # noqa: BLE001 - a log must never stop the server
            failure = DeliveryFailure(cause_of(error), now)
            if not group.has_failed:
                _log.warning("access_log_failed", bucket=source.name, cause=repr(error))
            self._keep(key, group)
        else:
            self._bytes -= len(group.data)
            self._records["delivered"] += group.count
        self._deliveries["success" if failure is None else "failure"] += 1
        with suppress(ObjstoreError):  # The next delivery reports again.
            current = await self._targets.current(source)
            if current == logging:
                await self._targets.report(source, failure)
            elif failure is not None:
                self._redirect(key, current)

    def _keep(self, key: _GroupKey, group: _Group) -> None:
        """Put a group back for a retry, in front of the records that arrived meanwhile."""
        group.has_failed = True
        if (later := self._groups.get(key)) is not None:
            group.data += later.data
            group.count += later.count
        self._groups[key] = group

    def _redirect(self, key: _GroupKey, current: AccessLogging | None) -> None:
        """Move the records of a former target that fails to the present one."""
        if (group := self._groups.pop(key, None)) is None:
            return
        if current is None:
            self._drop(group, "the target fails and logging is disabled")
        else:
            day = key.day if current.date_source == "EventTime" else 0
            self._keep(_GroupKey(key.bucket_id, current, day), group)

    def _drop(self, group: _Group, reason: str) -> None:
        self._bytes -= len(group.data)
        self._records["dropped"] += group.count
        _log.warning(
            "access_log_dropped", bucket=group.source.name, records=group.count, reason=reason
        )


def _is_ready(group: _Group) -> bool:
    return len(group.data) >= OBJECT_BYTES and not group.has_failed


def _route(source: BucketRecord, logging: AccessLogging) -> Route:
    return Route(LOGGING_SERVICE, source, logging.target_bucket, logging.author)


def _failure_key(bucket: BucketRecord) -> str:
    return f"{configuration_prefix(bucket)}logging-failure"


def _unique() -> str:
    return os.urandom(8).hex().upper()
