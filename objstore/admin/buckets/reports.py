"""The admin API operations for the status of access logs and inventory reports, and for starting a report."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

import msgspec

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal
from objstore.model.instant import Instant
from objstore.s3.syntax.dates import iso_date
from objstore.service.registry import BucketRegistry
from objstore.service.reports.access_log import AccessLogTargets
from objstore.service.reports.inventory import InventoryService, InventoryState

__all__ = ["ReportsApi"]


class ReportsRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The source bucket."""

    bucket: str


class InventoryRunRequest(ReportsRequest, frozen=True, forbid_unknown_fields=True):
    """The inventory configuration whose report is to start."""

    id: str


class AccessLogStatus(msgspec.Struct, frozen=True):
    """The delivery of a bucket's access log. `error` is empty unless the last delivery failed."""

    enabled: bool
    target_bucket: str = ""
    target_prefix: str = ""
    error: str = ""
    failing_since: str | None = None


class InventoryReport(msgspec.Struct, frozen=True):
    """A complete report."""

    started: str
    finished: str
    rows: int
    files: int
    bytes: int
    manifest_bucket: str
    manifest_key: str


class InventoryStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The reports of one inventory configuration."""

    id: str
    state: Literal["disabled", "scheduled", "running", "failing"]
    destination_bucket: str
    format: str
    frequency: str
    next_run: str | None
    """The time of the next report or retry."""
    rows: int
    """Rows that the running report has delivered."""
    error: str
    last: InventoryReport | None


class InventoryStatuses(msgspec.Struct, frozen=True):
    """All inventory configurations of a bucket."""

    inventories: list[InventoryStatus]


class ReportsApi:
    """Each operation needs the permission of the corresponding S3 operation on the source bucket."""

    def __init__(
        self, registry: BucketRegistry, logs: AccessLogTargets, inventories: InventoryService
    ) -> None:
        self._registry = registry
        self._logs = logs
        self._inventories = inventories

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="access-log",
            summary="Get the target of a bucket's access log, and the cause if its delivery fails.",
            serve=self._access_log,
        )
        yield Operation(
            method="GET",
            path="inventories",
            summary="List the inventory configurations of a bucket with the status of their reports.",
            serve=self._list,
        )
        yield Operation(
            method="POST",
            path="inventories/run",
            summary="Start an inventory report now, or retry a failing one.",
            serve=self._run,
        )

    async def _access_log(
        self, principal: AdminPrincipal, request: ReportsRequest
    ) -> AccessLogStatus:
        bucket = await principal.bucket_for(self._registry, request.bucket, "GetBucketLogging")
        logging, failure = await self._logs.saved(bucket), await self._logs.failure(bucket)
        if logging is None:
            return AccessLogStatus(enabled=False)
        error, since = ("", None) if failure is None else (failure.cause, iso_date(failure.since))
        return AccessLogStatus(True, logging.target_bucket, logging.target_prefix, error, since)

    async def _list(self, principal: AdminPrincipal, request: ReportsRequest) -> InventoryStatuses:
        bucket = await principal.bucket_for(
            self._registry, request.bucket, "ListBucketInventoryConfigurations"
        )
        return InventoryStatuses(
            [_status(state, principal.now) for state in await self._inventories.states(bucket)]
        )

    async def _run(
        self, principal: AdminPrincipal, request: InventoryRunRequest
    ) -> InventoryStatus:
        bucket = await principal.bucket_for(
            self._registry, request.bucket, "PutBucketInventoryConfiguration"
        )
        state = await self._inventories.run_now(bucket, request.id, principal.now)
        if not state.inventory.is_enabled:
            message = "The inventory configuration is disabled. Enable it to get a report."
            raise ConsoleError(409, "InventoryDisabled", message)
        return _status(state, principal.now)


def _status(state: InventoryState, now: Instant) -> InventoryStatus:
    inventory, last = state.inventory, None
    if state.last is not None:
        started, finished, *rest = msgspec.structs.astuple(state.last)
        last = InventoryReport(iso_date(started), iso_date(finished), *rest)
    is_running = state.run is not None or state.due <= now
    status = InventoryStatus(
        id=inventory.id,
        state="failing" if state.error else "running" if is_running else "scheduled",
        destination_bucket=inventory.bucket,
        format=inventory.format,
        frequency=inventory.frequency,
        next_run=None if is_running and not state.error else iso_date(state.due),
        rows=0 if state.run is None else state.run.rows,
        error=state.error,
        last=last,
    )
    if inventory.is_enabled:
        return status
    return msgspec.structs.replace(status, state="disabled", next_run=None)
