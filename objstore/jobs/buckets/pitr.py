"""The restore job, which advances all running restores to a time or a snapshot, and the job that measures restore windows.

A restore makes three passes over its keys. The first adds up the copies, and ends the restore if they exceed a quota or the free
space. The second copies, and the third deletes. A dry run makes the same passes without writing.

A restore saves its position after each step of about 1 second. Repeating a step is harmless: a key that already has its old
content is not written again, and every commit is conditional. That also makes two overlapping coordinators safe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

import structlog

from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.keys import RUNNING_RESTORES
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.metadata.catalog import Catalog
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY, is_warehouse
from objstore.model.charges import charge_of
from objstore.model.encryption import EncryptionMode
from objstore.model.errors import (
    ConditionalRequestConflict,
    Denied,
    ExpiredToken,
    HistoryForgotten,
    InvalidToken,
    NoSuchBucket,
    NoSuchSnapshot,
    ObjstoreError,
    PreconditionFailed,
    Unavailable,
)
from objstore.model.features import TABLE_ROLLBACKS
from objstore.model.instant import Clock
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.observability.metrics import Gauge
from objstore.s3.configurations.lifecycle import LIFECYCLE
from objstore.s3.errors import error_code
from objstore.service.access.identities import Identities
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.object_data.encryption import DataKeys
from objstore.service.pitr.capacity import RestoreCapacity
from objstore.service.pitr.history import HistoryScan, KeyHistory
from objstore.service.pitr.keys import (
    KeyChange,
    KeyRestorer,
    is_overwritten,
    is_untouched,
    needs_deletion,
)
from objstore.service.pitr.losses import LossCheck
from objstore.service.pitr.master_keys import MasterKeyCheck
from objstore.service.pitr.permissions import RestorePermissions
from objstore.service.pitr.records import (
    Phase,
    Plan,
    Progress,
    RestoreRecords,
    RestoreRun,
    RestoreState,
)
from objstore.service.pitr.snapshots import SnapshotKeepers, SnapshotScan, has_nothing_to_undo
from objstore.service.pitr.window import RestoreWindows, has_window
from objstore.service.pitr.writer import RestoreWriter
from objstore.service.registry import BucketRegistry
from objstore.service.snapshots.registry import view_of

__all__ = ["RestoreJob", "RestoreParts", "RestoreWindowGauges"]

STEP_S: Final = 1.0
_RETRY_S_MAX: Final = 5.0
_CONCURRENCY: Final = 16
_CHANGED: Final = "A client changed the key during the restore, so it was left as it is."
_UNCOVERED: Final = (
    "The restore window no longer covers the time. The remaining keys were left as they are."
)
_SNAPSHOT_GONE: Final = "The snapshot or the undo snapshot of this restore was deleted. The remaining keys were left as they are."

_log = structlog.get_logger("objstore.restore")


class _Ended(Exception):
    """Ends a restore before its last key."""

    def __init__(self, state: RestoreState, cause: str = "") -> None:
        super().__init__(cause)
        self.state = state


@dataclass(frozen=True, kw_only=True)
class RestoreParts:
    """The dependencies of the restore job."""

    control: ControlStore
    registry: BucketRegistry
    catalog: Catalog
    identities: Identities
    data_keys: DataKeys
    configurations: ConfigurationService
    capacity: RestoreCapacity
    master_keys: MasterKeyCheck
    windows: RestoreWindows
    writer: RestoreWriter
    clock: Clock


class RestoreJob(Job):
    """An outage pauses a restore and is shown as its error. Any other failure of a key is recorded, and the restore continues."""

    name = "restore"
    scope = Scope.COORDINATOR

    def __init__(self, parts: RestoreParts) -> None:
        super().__init__()
        self.parts = parts
        self._records = RestoreRecords(parts.control)
        self._revision = 0
        self._running = 0
        self._keys = dict.fromkeys(("changed", "skipped", "failed"), 0)

    async def work(self) -> JobState:
        self._revision = await self.parts.control.revision()
        runs = [run for run, _ in await self._records.running(self.subject)]
        self._running = len(runs)
        errors = []
        for run in runs:
            try:
                await self._step(run)
            except Exception as error:  # noqa: BLE001 - one restore must not stall the others
                errors.append(error)
        if errors and len(errors) == len(runs):
            raise errors[0]
        return JobState.BUSY if runs else JobState.IDLE

    async def wait_for_work(self) -> None:
        try:
            async for _ in self.parts.control.watch(
                RUNNING_RESTORES, after_revision=self._revision
            ):
                return
        except HistoryForgotten:
            await self.pause(STEP_S)

    async def pause(self, seconds: float) -> None:
        """Limit the runner's backoff, because new restores and cancellations wait for it too."""
        await super().pause(min(seconds, _RETRY_S_MAX))

    async def status(self) -> JobStatus | None:
        parts = {}
        for run, _ in await self._records.running():
            kind = "table rollback" if run.rollback else "dry run" if run.is_dry_run else "restore"
            done = run.progress.restored + run.progress.deleted
            part = JobStatus(is_running=True, done=done, error=run.error)
            parts[f"{kind} {run.id} of {run.bucket}"] = part
        done = sum(part.done or 0 for part in parts.values())
        return JobStatus(is_running=True, done=done, parts=parts) if parts else None

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_restores_running",
            "Point-in-time restores that were unfinished at the last step of this node's restore job.",
            lambda: self._running,
        )
        yield Gauge(
            "objstore_restore_keys",
            "Keys that point-in-time restores on this node have changed, skipped or failed on since the start.",
            lambda: self._keys,
            label="outcome",
        )

    async def _step(self, run: RestoreRun) -> None:
        parts, cursor = self.parts, run.cursor
        bucket = await parts.registry.find(run.bucket)
        if bucket is None or bucket.bucket_id != run.bucket_id:
            await self._records.archive(run, None)
            return
        if run.state is RestoreState.RUNNING:
            try:
                run.error = ""
                await self._advance(run, bucket)
            except _Ended as end:
                run.state, run.error, run.ended = end.state, str(end), parts.clock.now()
            except Unavailable as error:
                run.error = _message(error)
                await self._records.save(run, cursor)
                raise
            except ObjstoreError as error:
                run.error = _SNAPSHOT_GONE if isinstance(error, NoSuchSnapshot) else _message(error)
                run.state, run.ended = RestoreState.FAILED, parts.clock.now()
            if not await self._records.save(run, cursor) or run.state is RestoreState.RUNNING:
                return
            _log.info("restore_ended", id=run.id, bucket=run.bucket, state=run.state.value)
        snapshots: set[int] = set()
        with suppress(NoSuchBucket):
            await parts.writer.clean_up(run, bucket)
            snapshots = {one.id for one in await parts.writer.snapshots.list(bucket)}
        await self._records.archive(run, bucket, snapshots)

    async def _advance(self, run: RestoreRun, bucket: BucketRecord) -> None:
        """Process keys for one step. The requester's permissions are read again for each step."""
        parts = self.parts
        deadline_s = parts.clock.monotonic_s() + STEP_S
        if run.plan is None:
            run.plan, run.progress = Plan(), Progress()
        plan = run.plan

        async def checkpoint() -> None:
            found = await self._records.running(run.id)
            if not found or found[0][0].is_cancel_requested:
                raise _Ended(RestoreState.CANCELLED)

        await checkpoint()
        permissions = self._permissions(run, bucket)
        scan = _scan(parts.catalog, run, bucket)
        last = await self._last_key(run, bucket)
        while True:
            page, is_last = await scan.page(plan.position)
            is_last |= bool(run.keys and page) and page[-1].key >= run.keys[-1]
            page = [one for one in page if one.key != last and run.covers(one.key)]
            await self._require_coverage(run, bucket)
            restorer = await self._restorer(run, bucket, permissions, checkpoint)
            for batch in _batches(run, plan, page):
                await self._process(restorer, plan, batch)
                if batch[-1] is not page[-1] and parts.clock.monotonic_s() > deadline_s:
                    return
                await checkpoint()
            if is_last and last:
                position, (page, _) = plan.position, await scan.page(last[:-1])
                await self._require_coverage(run, bucket)
                await self._process(restorer, plan, [one for one in page if one.key == last])
                plan.position = position
            if is_last:
                await self._end_pass(run, plan, bucket)
                return  # The next pass relies on this one, so its result is saved first.
            if parts.clock.monotonic_s() > deadline_s:
                return

    async def _last_key(self, run: RestoreRun, bucket: BucketRecord) -> bytes:
        """The catalog object of a warehouse follows its files, unless an older release could take over and miss it."""
        is_last = is_warehouse(bucket) and not (run.prefix or run.keys)
        is_last = is_last and await FeatureGate(self.parts.control).is_supported(TABLE_ROLLBACKS)
        return ICEBERG_CATALOG_KEY if is_last else b""

    async def _end_pass(self, run: RestoreRun, plan: Plan, bucket: BucketRecord) -> None:
        if run.snapshot and plan.has_failed_copy:  # The parts of a deleted snapshot look damaged.
            view = view_of(bucket, run.snapshot)
            await self.parts.catalog.list_current(
                view, prefix=b"", delimiter=b"", after=b"", limit=1
            )
        if plan.phase is Phase.CHECK:
            plan.is_serial = await self.parts.capacity.require_quota(bucket, plan.demand)
            await self.parts.capacity.require_space(plan.demand)
            plan.phase, plan.position = Phase.COPY, b""
        elif plan.phase is Phase.COPY and plan.deletions:
            plan.phase, plan.position = Phase.DELETE, b""
        else:
            if run.snapshot:
                # A new key is no longer listed once a client or an earlier attempt has deleted it.
                run.progress.deleted += max(plan.deletions, 0)
            else:
                run.progress.skipped += max(plan.deletions, 0)
            if await has_nothing_to_undo(self.parts.catalog, bucket, run):
                run.undo_snapshot = 0  # The clean-up deletes it by name, once this is saved.
            raise _Ended(RestoreState.DONE)

    async def _restorer(
        self,
        run: RestoreRun,
        bucket: BucketRecord,
        permissions: RestorePermissions,
        checkpoint: Callable[[], Awaitable[None]],
    ) -> KeyRestorer:
        parts = self.parts
        may_remove = (
            run.is_exact or run.allows_data_loss or await parts.windows.keeps(bucket, run.started)
        )
        lifecycle = await parts.configurations.read(bucket, LIFECYCLE)
        keepers = await SnapshotKeepers(
            parts.catalog, bucket, has_undo=run.needs_undo_snapshot
        ).load()
        return KeyRestorer(
            run=run,
            bucket=bucket,
            catalog=parts.catalog,
            writer=parts.writer,
            permissions=permissions,
            losses=LossCheck(parts.catalog, bucket, lifecycle, parts.clock, keepers, may_remove),
            master_keys=parts.master_keys,
            checkpoint=checkpoint,
        )

    def _permissions(self, run: RestoreRun, bucket: BucketRecord) -> RestorePermissions:
        parts = self.parts
        try:
            found = RestorePermissions(
                parts.identities, parts.data_keys, run.requester, bucket, parts.clock.now()
            )
            found.to_list(run.prefix, run.snapshot)
        except (Denied, InvalidToken, ExpiredToken) as error:
            cause = f"The requester has lost access: {_message(error)} Start the restore again."
            raise _Ended(RestoreState.FAILED, cause) from error
        return found

    async def _require_coverage(self, run: RestoreRun, bucket: BucketRecord) -> None:
        """Call this after reading a page: a version that expired before the read would look like a key that did not exist."""
        if run.is_exact and not await self.parts.windows.is_complete(bucket, run.at):
            raise _Ended(RestoreState.FAILED, _UNCOVERED)

    async def _process(
        self, restorer: KeyRestorer, plan: Plan, batch: Sequence[KeyHistory]
    ) -> None:
        """Process keys concurrently, and record the outcomes in order up to the first one that has to be repeated."""
        run = restorer.run
        work = partial(_measure, restorer) if plan.phase is Phase.CHECK else restorer.restore
        touched = [history for history in batch if _needs_work(run, plan, history)]
        results = await asyncio.gather(*map(work, touched), return_exceptions=True)
        outcomes = {history.key: result for history, result in zip(touched, results, strict=True)}
        interruption = next(filter(_is_interruption, results), None)
        for history in batch:
            outcome = outcomes.get(history.key)
            if _is_interruption(outcome):
                if isinstance(interruption, _Ended):
                    continue
                break
            plan.position = history.key
            if isinstance(outcome, _Copy):
                self.parts.capacity.add(plan.demand, **outcome._asdict())
            elif plan.phase is Phase.COPY and _is_deleted_last(history):
                plan.deletions += not run.rollback
            elif plan.phase is Phase.COPY:
                plan.has_failed_copy |= self._record(run, history.key, outcome)
                # The newer files of a warehouse must stay if its catalog still refers to them.
                is_kept = isinstance(outcome, Exception) and history.key == ICEBERG_CATALOG_KEY
                plan.has_failed_copy |= is_kept
                run.progress.has_unknown_history |= history.is_damaged
            elif plan.phase is Phase.DELETE and history.key in outcomes:
                plan.deletions -= 1
                self._record(run, history.key, outcome)
        if isinstance(interruption, BaseException):
            raise interruption
        await asyncio.sleep(0)

    def _record(self, run: RestoreRun, key: bytes, outcome: object) -> bool:
        """Count the outcome of a key, and return whether it is a failure."""
        progress, is_real = run.progress, not run.is_dry_run
        if outcome is None:
            progress.unchanged += 1
        elif isinstance(outcome, KeyChange):
            source = outcome.source
            progress.add_change(key, None if source is None else source.size)
            encryption = None if source is None else source.encryption
            if encryption is not None and encryption.mode is EncryptionMode.CUSTOMER:
                progress.customer_encrypted += 1
            self._keys["changed"] += is_real
        elif isinstance(outcome, PreconditionFailed | ConditionalRequestConflict):
            progress.skipped += 1
            progress.add_failure(key, "ChangedDuringRestore", _CHANGED)
            self._keys["skipped"] += is_real
        elif isinstance(outcome, ObjstoreError):
            progress.failed += 1
            code = outcome.detail.get("restore_code") or error_code(outcome).code
            progress.add_failure(key, str(code), _message(outcome))
            self._keys["failed"] += is_real
            name = key.decode(errors="replace")
            _log.warning("restore_key_failed", id=run.id, key=name, cause=str(outcome))
            return True
        return False


class _Copy(NamedTuple):
    source: ObjectVersion
    replaced: ObjectVersion | None
    is_linked: bool
    is_kept: bool
    is_counted: bool


def _scan(catalog: Catalog, run: RestoreRun, bucket: BucketRecord) -> HistoryScan | SnapshotScan:
    if run.snapshot:
        return SnapshotScan(catalog, bucket, run)
    # The record of the bucket can be stale. `_require_coverage` checks the window of an exact restore.
    windowed = run.is_exact or has_window(bucket)
    return HistoryScan(catalog, bucket, run.prefix, run.at, run.started, has_window=windowed)


async def _measure(restorer: KeyRestorer, history: KeyHistory) -> _Copy | None:
    """Return the copy that a key needs. The check pass ignores a key's failure, which the copy pass then reports."""
    change = await restorer.check(history)
    if change is None or change.source is None or change.to is None:
        return None
    is_linked = await restorer.writer.can_link(restorer.bucket, change.source)
    replaced = await restorer.losses.replaced(history.key)
    charge = await restorer.writer.predict_charge(change.to, change.source, can_link=is_linked)
    is_kept = replaced is not None and (
        restorer.losses.snapshots.may_keep(replaced)
        or (charge is not None and charge.key == charge_of(replaced).key)
        or await restorer.writer.is_shared(restorer.bucket, replaced)
    )
    return _Copy(change.source, replaced, is_linked, is_kept, charge is not None)


def _is_deleted_last(history: KeyHistory) -> bool:
    """The copy pass deletes the catalog object of a warehouse, because its outcome decides whether the files may be deleted."""
    return needs_deletion(history) and history.key != ICEBERG_CATALOG_KEY


def _needs_work(run: RestoreRun, plan: Plan, history: KeyHistory) -> bool:
    if plan.phase is not Phase.DELETE:
        # A key that was written since a snapshot can have its old date and ETag, but other attributes.
        return not ((is_untouched(history) and not run.snapshot) or _is_deleted_last(history))
    # Without a window, a restored key looks new once its source version is gone. `_end_pass` counts the keys that were new.
    return _is_deleted_last(history) and (
        run.is_exact or bool(run.snapshot) or not is_overwritten(history)
    )


def _batches(
    run: RestoreRun, plan: Plan, page: Sequence[KeyHistory]
) -> Iterator[Sequence[KeyHistory]]:
    """Split a page so that each batch has a limited number of keys that need work."""
    limit = 1 if plan.is_serial and plan.phase is Phase.COPY else _CONCURRENCY
    start = touched = 0
    for end, history in enumerate(page, 1):
        touched += _needs_work(run, plan, history)
        if touched == limit or end == len(page):
            yield page[start:end]
            start, touched = end, 0


def _is_interruption(outcome: object) -> bool:
    """Return whether an outcome says nothing about its key."""
    if isinstance(outcome, ObjstoreError):
        return isinstance(outcome, Unavailable | NoSuchBucket | NoSuchSnapshot)
    return isinstance(outcome, BaseException)


def _message(error: ObjstoreError) -> str:
    """Return what an S3 client would be told. Internal causes name directories and addresses, and go only to the log."""
    row = error_code(error)
    return row.message if row.is_internal else error.message or row.message


class RestoreWindowGauges(Job):
    """Measures the space that all restore windows take. It reads the catalog only for buckets that have a window."""

    name = "restore-window"
    scope = Scope.COORDINATOR
    interval_s = 60.0

    def __init__(self, parts: RestoreParts) -> None:
        super().__init__()
        self._parts = parts
        self._buckets = ControlCache[Sequence[BucketRecord]](parts.control)
        self._totals = 0, 0

    async def work(self) -> JobState:
        cached = self._buckets.entries()
        if "" not in cached:
            cached[""] = [one async for one in self._parts.registry.scan() if has_window(one)]
        usages = []
        for bucket in cached[""]:
            with suppress(NoSuchBucket):
                usages.append(await self._parts.windows.usage(bucket))
        self._totals = sum(count for count, _ in usages), sum(size for _, size in usages)
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        try:
            await super().wait_for_work()
        except asyncio.CancelledError:  # Another node is the coordinator now.
            self._totals = 0, 0
            raise

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_restore_window_versions",
            "Overwritten and deleted versions that restore windows keep. Only the coordinator reports them.",
            lambda: self._totals[0],
        )
        yield Gauge(
            "objstore_restore_window_bytes",
            "Size of the versions that restore windows keep, without redundancy. Only the coordinator reports it.",
            lambda: self._totals[1],
        )
